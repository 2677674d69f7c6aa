// Package releases tests the release API from its client to the store, in one process and without privileges. It has no code of its own.
package releases
