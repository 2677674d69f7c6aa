package bootstrap

import (
	"errors"

	"shoal/peer/daemon/config"
	"shoal/peer/host/datadir"
)

// isWitness decides whether this peer is a witness, and records that for later starts: a peer keeps the role that it joined with.
func isWitness(c config.Config, start Start) (bool, error) {
	was, err := c.Dir().Has(datadir.Witness)
	switch {
	case err != nil:
		return false, err
	case c.Folder != "" && (c.Witness || start == Resuming && was):
		return false, errors.New("a witness applies nothing: start it without --auto-deploy-dir")
	case start == Resuming && c.Witness && !was:
		return false, errors.New("this peer joined with a node and cannot become a witness: start it without --witness, or run `peer leave` first")
	case start == Founding && c.Witness:
		return false, errors.New("a witness cannot create a cluster: name a peer of the cluster to join")
	case start == Joining && c.Witness:
		return true, c.Dir().Set(datadir.Witness)
	case start == Joining && was:
		return false, c.Dir().Clear(datadir.Witness) // left by a failed attempt to join
	}
	return was, nil
}

// mayBeWitness reports whether this peer may be a witness, whose host need not be able to run pods.
func mayBeWitness(c config.Config) bool {
	was, _ := c.Dir().Has(datadir.Witness)
	return c.Witness || was
}
