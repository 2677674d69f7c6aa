package runner

import "shoal/peer/wire/backupplan"

// recordsAllFiles is false for the report of a backup by 0.4, which recorded neither the manifest nor the blobs. The next backup replaces it.
//
// No migration can complete such a report from the records. Nor may one delete it: the runner would then write that backup's manifest again.
func recordsAllFiles(report backupplan.Report) bool { return report.Manifest.Name != "" }
