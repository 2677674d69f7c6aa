package delivery

import "slices"

// databaseMarkers are files by which PostgreSQL, MySQL, MariaDB, MongoDB, LevelDB, RocksDB and Redis mark their directories.
var databaseMarkers = []string{"PG_VERSION", "ibdata1", "aria_log_control", "WiredTiger", "CURRENT", "appendonly.aof.manifest"}

// MarksDatabase reports whether the name of a file shows that its directory is a database.
func MarksDatabase(base string) bool { return slices.Contains(databaseMarkers, base) }
