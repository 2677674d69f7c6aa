// Package e2e tests whole clusters: real peers in network namespaces of one machine (sim/lab), real containers, unmodified kubectl. A file has one
// topic; `go test ./e2e -run TestOnePeer` runs one test. They need root.
package e2e
