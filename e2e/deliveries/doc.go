// Package deliveries tests the path of a mounted directory's files in one process: Git, the plan, the node's merge, exports and imports, on a
// real file system that can be full.
package deliveries
