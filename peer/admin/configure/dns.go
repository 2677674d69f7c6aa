package configure

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"shoal/consensus"
	"shoal/internal/warning"
	"shoal/mesh/dns"
	"shoal/mesh/dns/record"
	dnssetting "shoal/mesh/dns/setting"
	"shoal/peer/wire/setting"
)

func (s Service) dns(ctx context.Context) (string, error) {
	settings, err := s.Records.DNS(ctx, consensus.Local)
	return dnssetting.Format(settings), err
}

func (s Service) setDNS(ctx context.Context, value string, progress func(string)) error {
	var settings record.Settings
	if value != setting.Off {
		var err error
		if settings, err = dnssetting.Parse(value, s.Self.Cluster().Domain()); err == nil {
			err = s.probeForwarders(ctx, settings, progress)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", setting.DNS.Name, err)
		}
	}
	return s.Records.SetDNS(ctx, settings)
}

// probeForwarders refuses a loop, and a new server that does not respond. An outage of a server that is configured already must not block other
// changes.
func (s Service) probeForwarders(ctx context.Context, settings record.Settings, progress func(string)) error {
	forwarders := dnssetting.Forwarders(settings)
	if len(forwarders) == 0 {
		return nil
	}
	serving, err := s.Serving()
	if err != nil {
		return err
	}
	before, err := s.Records.DNS(ctx, consensus.Linearizable)
	if err != nil {
		return err
	}
	results := make([]error, len(forwarders))
	var probes errgroup.Group
	probes.SetLimit(32)
	for i, f := range forwarders {
		probes.Go(func() error {
			results[i] = serving.ProbeDNS(ctx, f.Domain, f.Server)
			return nil
		})
	}
	_ = probes.Wait() // the errors are in results
	known := dnssetting.Forwarders(before)
	for i, f := range forwarders {
		if results[i] == nil {
			continue
		}
		err := fmt.Errorf("the server %s for %s: %w", f.Server, cmp.Or(f.Domain, "upstreams"), results[i])
		if errors.Is(err, dns.ErrLoop) || !slices.Contains(known, f) {
			return err
		}
		progress(warning.Failed.Linef("%s", err.Error()))
	}
	return nil
}
