package bootstrap

import (
	"context"
	"encoding/json"
	"errors"
	"net/netip"
	"os"

	"shoal/internal/atomicfile"
	"shoal/peer/host/hostaddr"
	"shoal/peer/pki"
)

// awaitAddress finds this host's address. A host that has just booted may not have one yet.
func (e *Entry) awaitAddress(ctx context.Context) error {
	return e.retrier.until(ctx, func() (err error) {
		e.Address, e.chosen, err = e.findAddress()
		if errors.Is(err, hostaddr.ErrNone) {
			return pki.RetryableError{Err: err}
		}
		return err
	})
}

// findAddress returns the --advertise address, or else the address of the last start, or else the host's default address.
func (e *Entry) findAddress() (netip.Addr, hostaddr.Choice, error) {
	if e.Config.Advertise != "" {
		return netip.MustParseAddr(e.Config.Advertise), hostaddr.Choice{}, nil
	}
	if e.Self != nil {
		return e.keepAddress(e.lastChoice())
	}
	pods, services, err := e.Config.Ranges()
	if err != nil {
		return netip.Addr{}, hostaddr.Choice{}, err
	}
	return hostaddr.Keep(hostaddr.Choice{}, pods, services)
}

func (e *Entry) keepAddress(last hostaddr.Choice) (netip.Addr, hostaddr.Choice, error) {
	return hostaddr.Keep(last, e.Self.Cluster().ClusterCIDR, e.Self.Cluster().ServiceCIDR)
}

// lastChoice returns the address that the last start chose. If the file is missing or damaged, the certificate has that address.
func (e *Entry) lastChoice() (last hostaddr.Choice) {
	if text, err := os.ReadFile(e.Config.Dir().Address()); err == nil && json.Unmarshal(text, &last) == nil {
		return last
	}
	for _, address := range e.Self.Addresses() {
		if address.IsGlobalUnicast() && !e.Self.Cluster().ServiceCIDR.Contains(address) {
			return hostaddr.Choice{Address: address}
		}
	}
	return hostaddr.Choice{}
}

// saveChoice saves the chosen address for the next start. With --advertise the choice is empty, so that the host chooses again when
// the flag is removed.
func (e *Entry) saveChoice() {
	if e.Config.Machine.Simulated() {
		return
	}
	if e.Start == Joining && e.Config.Advertise == "" { // a joiner has the address from which it reached the cluster
		_, e.chosen, _ = e.keepAddress(hostaddr.Choice{Address: e.Address}) // an error returns the argument
	}
	text, err := json.Marshal(e.chosen)
	if before, _ := os.ReadFile(e.Config.Dir().Address()); err == nil && string(before) != string(text) {
		err = atomicfile.Write(e.Config.Dir().Address(), text, atomicfile.Durable)
	}
	if err != nil {
		e.log.Warn("could not save the advertised address for the next start", "error", err)
	}
}

// Moved returns the host's current address, and whether it differs from the address at startup. An --advertise address never counts as moved.
func (e *Entry) Moved() (now netip.Addr, moved bool) {
	now, _, err := e.findAddress()
	return now, err == nil && now != e.Address && e.Config.Advertise == ""
}
