package recovery

// predatesData reports whether 0.3 or earlier has written the cluster backup. Those releases backed up neither local volumes nor images, and
// wrote no manifest. Such a backup may still have one: after an upgrade, the leader adds what it can to the last backup.
func (c *Contents) predatesData() bool { return !c.Head.WithData }

// neverSaved is the reason why such a backup lacks a kind of data.
func (c *Contents) neverSaved(what string) string {
	return "version " + c.Head.Version + " did not back up " + what
}
