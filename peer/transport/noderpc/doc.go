// Package noderpc is the RPC between peers and nodes: HTTP with JSON bodies over mutual TLS.
//
// [Client] sends requests and [Handler] serves them. Each file defines one path with its request and response:
//
//	/claims       capacity reservations for pods         reserve.go
//	/usage        resource usage of the node and pods    usage.go
//	/dial-back    a connection to the caller             peer/network/dialback
//	/quarantined  quarantined replicas                   quarantine.go
//	/lease        lease renewals                         package heartbeat
//	/explain      a leader's scheduling decision         package peer
//
// Two versions talk to each other during a rolling upgrade: unknown fields are ignored, and a missing field must mean what it meant before the field
// existed.
package noderpc
