package h2

const (
	// defaultWindow is HTTP/2's initial flow-control window, for a connection and for a stream.
	defaultWindow = 65535
	// minDividedWindow is the smallest connection window that is divided. Half of a smaller one would slow down large responses to distant clients.
	minDividedWindow = 4 << 20
)

// credit divides the connection's flow-control window between the server, which keeps its own matching count, and the taken streams.
//
// Neither side ever has more than half of the window. So a side that has used up its share knows that the client has received at least half of the
// window, and no client waits for more than that before it sends a WINDOW_UPDATE.
type credit struct {
	server, taken int64
	whole         int64 // the window when no data is in flight
}

// grant adds the increment of a WINDOW_UPDATE, and returns the server's share of it.
func (c *credit) grant(n int64) int64 {
	left := c.server + c.taken + n
	c.whole = max(c.whole, left)
	part := n
	if c.whole >= minDividedWindow {
		part = min(max(left/2-c.server, 0), n)
	}
	c.server += part
	c.taken += n - part
	return part
}

// divided reports whether the window is divided, so that streams can be taken.
func (c *credit) divided() bool { return c.whole >= minDividedWindow && c.server <= (c.whole+1)/2 }
