package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"shoal/peer/daemon/config"
	"shoal/peer/host/datadir"
	"shoal/peer/host/preflight"
	"shoal/peer/pki"
)

// Start is the way a peer begins. Nobody chooses it: it follows from the data
// directory and from whether addresses were given.
type Start string

// The three ways to begin.
const (
	Founding Start = "found"  // nothing in the data directory, no address
	Joining  Start = "join"   // nothing in the data directory, an address
	Resuming Start = "resume" // an identity in the data directory
)

// Check checks the flags, the host and the data directory, in this order, so that a typing error is told to any user and missing root before
// missing kernel features. Call it on what WithDefaults returned.
func Check(c config.Config) error {
	if err := c.ValidateFlags(); err != nil {
		return Final{err}
	}
	if c.Machine.Simulated() {
		return os.MkdirAll(c.DataDir, 0o700)
	}
	if !mayBeWitness(c) {
		if err := preflight.Check(); err != nil {
			return Final{err}
		}
	}
	return c.Dir().Make()
}

// howToStart reads the data directory and decides, or refuses what contradicts it. The identity is returned when the peer resumes. Nothing is
// changed.
func howToStart(ctx context.Context, c config.Config, now time.Time) (Start, *pki.Peer, error) {
	if removed, err := c.Dir().Has(datadir.Removed); err != nil || removed {
		return "", nil, errors.Join(err, errRemoved(c))
	}
	self, err := pki.Load(c.DataDir, now)
	if err == nil {
		if err := checkMachine(c, thisMachine(c)); err != nil {
			return "", nil, err
		}
		return Resuming, self, checkResume(ctx, c, self)
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return "", nil, err
	}
	if restoring, _ := c.Dir().Has(datadir.Restoring); restoring {
		return "", nil, fmt.Errorf("a restore into %s was interrupted: run `peer restore` again, or remove the directory", c.DataDir)
	}
	if c.Dir().HoldsStore() {
		return "", nil, fmt.Errorf("%s holds a store but no identity: restore the directory %s from a backup, or choose another --data-dir; nothing was changed",
			c.DataDir, filepath.Join(c.DataDir, "identity"))
	}
	if len(c.Addresses) == 0 {
		if c.Token != "" {
			return "", nil, errors.New("a token was given but no address: name any peer of the cluster to join, `peer join ADDRESS --token …`")
		}
		if left, err := c.Dir().Has(datadir.Left); err != nil || left {
			return "", nil, errors.Join(err,
				fmt.Errorf("this host's peer has left its cluster: to join a cluster, name one of its peers, `peer join ADDRESS --token …`, or "+
					"remove %s to create a new cluster", c.Dir().Path(datadir.Left)))
		}
		return Founding, nil, nil
	}
	if c.Voters != 0 {
		return "", nil, errVotersOfAnother
	}
	if _, err := pki.ParseToken(c.Token); err != nil {
		return "", nil, err
	}
	return Joining, nil, nil
}

// errVotersOfAnother refuses the choice of the founder to everybody else.
var errVotersOfAnother = errors.New("--voters applies only when a cluster is created, and this peer's cluster already exists: start without the " +
	"flag, and run `peer set voters` on any peer to change the number")

// checkResume refuses flags that would make this peer another one, or a member
// of another cluster, than its data directory says.
func checkResume(ctx context.Context, c config.Config, self *pki.Peer) error {
	if c.NameGiven() && c.Name != self.Name {
		return fmt.Errorf("%s belongs to the peer %q: start it without --name %s, or choose another --data-dir", c.DataDir, self.Name, c.Name)
	}
	for flag, pair := range map[string][2]string{
		"--cluster-cidr": {c.ClusterCIDR, self.Cluster().ClusterCIDR.String()},
		"--service-cidr": {c.ServiceCIDR, self.Cluster().ServiceCIDR.String()},
	} {
		given, held := pair[0], pair[1]
		given, _, _ = strings.Cut(given, ",") // the second range is a setting by now
		if given != "" && given != held {
			return fmt.Errorf("the cluster was created with %s %s, which cannot be changed to %s: start without the flag", flag, held, given)
		}
	}
	if err := checkDomain(c, self); err != nil {
		return err
	}
	if c.Voters != 0 && !self.Founder && !self.Guest() { // a founder that was made a guest still has its flags
		return errVotersOfAnother
	}
	if c.Token != "" {
		token, err := pki.ParseToken(c.Token)
		if err != nil {
			return err
		}
		if foreign := self.CheckToken(token); foreign != nil && token.ID != c.Dir().UsedToken() {
			for _, address := range c.Addresses {
				// After its keys were stolen, a cluster has a CA that only a new token proves.
				if self.Guest() && self.ProvesCluster(ctx, c.Machine.Network().Dial, address, token) {
					return nil
				}
				if _, err := self.Returned(ctx, c.Machine.Network().Dial, address, token); err == nil {
					return nil
				}
			}
			return foreign
		}
	}
	if self.Guest() {
		return nil // it knows its peers by ID, also after their CA was replaced
	}
	return checkSeeds(ctx, c, self)
}

// checkDomain refuses a --cluster-domain that is not the cluster's.
func checkDomain(c config.Config, self *pki.Peer) error {
	if held := self.Cluster().Domain(); c.ClusterDomain != "" && c.ClusterDomain != held {
		return fmt.Errorf("the cluster was created with --cluster-domain %s, which cannot be changed to %s: start without the flag",
			held, c.ClusterDomain)
	}
	return nil
}

// checkSeeds asks all given addresses at once whether they belong to the
// peer's cluster, so that dead ones cost one timeout and not one each.
func checkSeeds(ctx context.Context, c config.Config, self *pki.Peer) error {
	problems := make([]error, len(c.Addresses))
	var all sync.WaitGroup
	for i, address := range c.Addresses {
		all.Go(func() { problems[i] = self.CheckAddress(ctx, c.Machine.Network().Dial, address) })
	}
	all.Wait()
	for _, problem := range problems {
		if problem != nil {
			return problem
		}
	}
	return nil
}
