package configure

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/warning"
	"shoal/peer/network/dnsnames"
	"shoal/peer/wire/dnsstate"
	"shoal/peer/wire/setting"
)

func (s Service) dnsNames(ctx context.Context) (string, error) {
	config, err := setting.DNSConfig.Get(ctx, s.Records)
	return strings.Join(config.Names, ","), err
}

func (s Service) setDNSNames(ctx context.Context, value string, progress func(string)) (err error) {
	var names []string
	if value != setting.Off {
		if names, err = dnsnames.ParseNames(value); err == nil {
			err = s.claimDNSNames(ctx, names, progress)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", setting.DNSNames.Name, err)
		}
	}
	var before, after dnsstate.Config
	if err := setting.DNSConfig.Change(ctx, s.Records, func(config *dnsstate.Config) {
		before = *config
		after = dnsstate.Config{Names: names, Owner: config.Owner, Changes: config.Changes + 1}
		*config = after
	}); err != nil {
		return err
	}
	if dropped := slices.DeleteFunc(before.Names, func(name string) bool { return slices.Contains(names, name) }); len(dropped) > 0 {
		progress("the records of " + dnsstate.List(dropped) + " stay as they are, and no longer follow the nodes")
		zones, err := s.dnsZones(ctx)
		if err == nil {
			err = zones.Release(ctx, dropped, before.Owner)
		}
		if err != nil {
			progress(warning.Cost.Linef("an owner record stays in the zone: %s", err.Error()))
		}
	}
	return s.awaitDNSNames(ctx, after, progress)
}

func (s Service) dnsZones(ctx context.Context) (dnsnames.Zones, error) {
	serving, err := s.Serving()
	if err != nil {
		return dnsnames.Zones{}, err
	}
	secret, err := dnsnames.Credentials(ctx, serving.Client, metav1.GetOptions{})
	if err != nil {
		return dnsnames.Zones{}, err
	}
	return dnsnames.OpenZones(secret)
}

// claimDNSNames checks all names before it writes an owner record.
func (s Service) claimDNSNames(ctx context.Context, names []string, progress func(string)) error {
	zones, err := s.dnsZones(ctx)
	if err != nil {
		return err
	}
	status, err := setting.DNSStatus.Get(ctx, s.Records)
	if err != nil {
		return err
	}
	// The owner is stored first, so that an interrupted command recognizes its own records when it is run again.
	var owner string
	if err := setting.DNSConfig.Change(ctx, s.Records, func(config *dnsstate.Config) {
		config.Owner = cmp.Or(config.Owner, strings.ToLower(rand.Text()))
		owner = config.Owner
	}); err != nil {
		return err
	}
	ttl, err := zones.Check(ctx, names, owner, status.Hosts)
	if err != nil {
		return err
	}
	if ttl > zones.TTL {
		progress(fmt.Sprintf("the present records have a TTL of %s: resolvers may keep them that long, so do not reboot a node before", ttl))
	}
	return zones.Claim(ctx, names, owner)
}

// awaitDNSNames reports the leader's first pass over the names.
func (s Service) awaitDNSNames(ctx context.Context, config dnsstate.Config, progress func(string)) error {
	var status dnsstate.Status
	if len(config.Names) > 0 && !eventually(ctx, func() bool {
		status, _ = setting.DNSStatus.Get(ctx, s.Records) // the next attempt may succeed
		return status.Applied >= config.Changes
	}) {
		progress("the setting is stored, but the records are not written yet: see `peer status`")
		return nil
	}
	for _, name := range config.Names {
		state := status.Names[name]
		if state.Problem != "" {
			return fmt.Errorf("the setting is stored, but %s is not kept at the live nodes: %s", name, state.Problem)
		}
		progress(fmt.Sprintf("%s points at %s", name, strings.Trim(fmt.Sprint(state.Addresses), "[]")))
	}
	return nil
}
