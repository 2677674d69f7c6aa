package dnsprovider

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/libdns/libdns"
	"github.com/miekg/dns"
)

// updater writes records by dynamic updates (RFC 2136), signed with a shared key (RFC 8945), as BIND, Knot and PowerDNS take them.
type updater struct{ server, keyName, algorithm, key string }

// AppendRecords implements libdns.RecordAppender.
func (u updater) AppendRecords(ctx context.Context, zone string, records []libdns.Record) ([]libdns.Record, error) {
	return records, u.update(ctx, zone, records, (*dns.Msg).Insert)
}

// DeleteRecords implements libdns.RecordDeleter.
func (u updater) DeleteRecords(ctx context.Context, zone string, records []libdns.Record) ([]libdns.Record, error) {
	return records, u.update(ctx, zone, records, (*dns.Msg).Remove)
}

// SetTTL implements Provider. An update replaces a record with the same data (RFC 2136, 3.4.2.2).
func (u updater) SetTTL(ctx context.Context, zone string, record Record, ttl time.Duration) error {
	record.TTL = ttl
	return u.update(ctx, zone, []libdns.Record{record.RR}, (*dns.Msg).Insert)
}

func (u updater) update(ctx context.Context, zone string, records []libdns.Record, verb func(*dns.Msg, []dns.RR)) error {
	update := new(dns.Msg).SetUpdate(zone)
	for _, record := range records {
		rr := record.RR()
		head := dns.RR_Header{
			Name: libdns.AbsoluteName(rr.Name, zone), Rrtype: dns.StringToType[rr.Type], Class: dns.ClassINET, Ttl: uint32(rr.TTL.Seconds()),
		}
		switch head.Rrtype {
		case dns.TypeTXT:
			verb(update, []dns.RR{&dns.TXT{Hdr: head, Txt: []string{rr.Data}}})
		case dns.TypeA:
			verb(update, []dns.RR{&dns.A{Hdr: head, A: net.ParseIP(rr.Data)}})
		case dns.TypeAAAA:
			verb(update, []dns.RR{&dns.AAAA{Hdr: head, AAAA: net.ParseIP(rr.Data)}})
		default:
			return fmt.Errorf("records of the type %s are not supported", rr.Type)
		}
	}
	_, err := u.exchange(ctx, "update "+zone, update)
	return err
}

// Lookup implements Provider. It needs no zone transfer.
func (u updater) Lookup(ctx context.Context, zone, name string) (records []Record, _ error) {
	full := libdns.AbsoluteName(name, zone)
	// A query would return the records of a wildcard as the name's own. The prerequisite of an update without changes does not.
	exists := new(dns.Msg).SetUpdate(zone)
	exists.NameUsed([]dns.RR{&dns.ANY{Hdr: dns.RR_Header{Name: full}}})
	response, err := u.exchange(ctx, "update "+zone, exists, dns.RcodeNameError)
	if err != nil {
		return nil, err
	}
	inUse := response.Rcode == dns.RcodeSuccess
	for _, kind := range []uint16{dns.TypeA, dns.TypeAAAA, dns.TypeTXT} {
		query := new(dns.Msg).SetQuestion(full, kind)
		query.RecursionDesired = false
		if response, err = u.exchange(ctx, "look up "+full, query, dns.RcodeNameError); err != nil {
			return nil, err
		}
		if !response.Authoritative {
			return nil, fmt.Errorf("the zone %s delegates %s to other name servers", zone, full)
		}
		if !inUse {
			return nil, nil
		}
		for _, rr := range response.Answer {
			head := rr.Header()
			record := Record{RR: libdns.RR{Name: name, Type: dns.TypeToString[head.Rrtype], TTL: time.Duration(head.Ttl) * time.Second}}
			record.Data = strings.TrimPrefix(rr.String(), head.String())
			if text, is := rr.(*dns.TXT); is {
				record.Data = strings.Join(text.Txt, "")
			}
			if strings.EqualFold(head.Name, full) && !slices.Contains(records, record) {
				records = append(records, record)
			}
		}
	}
	return records, nil
}

// exchange fails for every response code but success and the accepted ones.
func (u updater) exchange(ctx context.Context, what string, request *dns.Msg, accepted ...int) (*dns.Msg, error) {
	const fudge = 300 // seconds by which clocks may differ, as the RFC recommends
	request.SetTsig(u.keyName, u.algorithm, fudge, time.Now().Unix())
	client := dns.Client{Net: "tcp", Timeout: requestTimeout, TsigSecret: map[string]string{u.keyName: u.key}}
	response, _, err := client.ExchangeContext(ctx, request, u.server)
	if response != nil && response.Rcode != dns.RcodeSuccess && !slices.Contains(accepted, response.Rcode) {
		err = errors.New("the server responded with " + dns.RcodeToString[response.Rcode] + rcodeHints[response.Rcode])
	}
	if err != nil {
		return nil, fmt.Errorf("%s at %s: %w", what, u.server, err)
	}
	return response, nil
}

var rcodeHints = map[int]string{
	dns.RcodeNotAuth: "; check key-name, key, algorithm, zones and the clocks",
	dns.RcodeRefused: "; the key may not change this name",
}
