// Package volumes tests the volume controller, the volume agent and migrations on the real API server and store, without privileges. It has no
// code of its own.
package volumes
