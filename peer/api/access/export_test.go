package access

// Recheck runs the periodic check of the open requests now.
func (c *Control) Recheck() { c.open.recheck() }
