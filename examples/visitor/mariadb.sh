set -e
data=/var/lib/mysql
server="mariadbd --no-defaults --skip-grant-tables --skip-name-resolve --innodb-log-file-size=8M"

# A new data directory survives a power cut only after a clean shutdown and a sync.
if [ ! -d $data/site ]; then
    $server --bootstrap <<SQL
CREATE DATABASE site;
CREATE TABLE site.notes (id BIGINT PRIMARY KEY);
CREATE TABLE site.starts (unix_micro BIGINT);
SQL
    busybox sync -f $data
fi

# The server runs this just before it accepts connections.
echo 'INSERT INTO site.starts VALUES (UNIX_TIMESTAMP(NOW(6)) * 1000000);' >/tmp/start.sql
exec $server --init-file=/tmp/start.sql
