package heartbeat

import (
	"context"
	"time"
)

// NoNode is the Node of a witness, which renews only so that its clock counts for the median.
type NoNode struct{}

var _ Node = NoNode{}

// Fence implements Node.
func (NoNode) Fence(context.Context) {}

// Unfence implements Node.
func (NoNode) Unfence(context.Context) {}

// Revoked implements Node.
func (NoNode) Revoked() {}

// Renewed implements Node.
func (NoNode) Renewed(time.Time) error { return nil }

// Returned implements Node.
func (NoNode) Returned(context.Context, time.Time) error { return nil }
