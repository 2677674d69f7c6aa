package acme

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/libdns/libdns"
	"github.com/mholt/acmez/v3/acme"
	corev1 "k8s.io/api/core/v1"

	"shoal/peer/network/dnsprovider"
)

// DNSSecret says how records are written into the DNS, for the DNS-01 challenge, and for which namespaces.
var DNSSecret = dnsprovider.Secret

const (
	// usualWait is how long a record takes to all name servers of its zone, unless the Secret says otherwise; longestWait is what it may say.
	usualWait   = 30 * time.Second
	longestWait = 10 * time.Minute
)

// Namespaces are those that may use DNS-01. They are listed, since DNS-01 proves any name of the zones, also one that is served elsewhere.
func Namespaces(secret *corev1.Secret) []string { return dnsprovider.Words(secret.Data["namespaces"]) }

// inDNS answers the authority by records.
type inDNS struct {
	spreading
	provider dnsprovider.Account
	refused  map[string]error // by zone: a provider that is down costs an order one timeout, not one for each name
}

// newInDNS reads the data of DNSSecret.
func newInDNS(data map[string][]byte) (s *inDNS, err error) {
	s = &inDNS{spreading: spreading{takes: usualWait}, refused: map[string]error{}}
	if wait := strings.Join(dnsprovider.Words(data["wait"]), ""); wait != "" {
		if s.takes, err = time.ParseDuration(wait); err != nil || s.takes < 0 || s.takes > longestWait {
			return nil, fmt.Errorf("wait is %q, not a duration such as 2m, of at most %s", wait, longestWait)
		}
	}
	if s.provider, err = dnsprovider.Open(data); err != nil {
		return nil, err
	}
	return s, nil
}

// record is the answer to a challenge, in the longest zone that it lies in.
func (s *inDNS) record(challenge acme.Challenge) (zone string, record []libdns.Record, err error) {
	zone, name, found := s.provider.Locate(challenge.DNS01TXTRecordName())
	if !found {
		return "", nil, fmt.Errorf("%s is not in any zone of the Secret %s", challenge.Identifier.Value, DNSSecret)
	}
	return zone, []libdns.Record{libdns.TXT{Name: name, TTL: time.Minute, Text: challenge.DNS01KeyAuthorization()}}, nil
}

// Present implements acmez.Solver.
func (s *inDNS) Present(ctx context.Context, challenge acme.Challenge) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	zone, record, err := s.record(challenge)
	if err != nil {
		return err
	}
	if s.refused[zone] == nil {
		_, s.refused[zone] = s.provider.AppendRecords(ctx, zone, record)
		s.last = time.Now()
	}
	return s.refused[zone]
}

// CleanUp implements acmez.Solver.
func (s *inDNS) CleanUp(ctx context.Context, challenge acme.Challenge) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	zone, record, err := s.record(challenge)
	if err == nil {
		_, err = s.provider.DeleteRecords(ctx, zone, record)
	}
	return err
}
