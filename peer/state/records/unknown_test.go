package records

import (
	"context"
	"encoding/json"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal/consensus"
	"shoal/consensus/shardmap"
	"shoal/consensus/store"
	"shoal/mesh/dns/record"
	"shoal/peer/health/alerts"
	"shoal/peer/pki"
	"shoal/peer/state/storelimit"
	"shoal/peer/wire/apiendpoint"
	"shoal/peer/wire/backupplan"
	"shoal/peer/wire/dnsstate"
	"shoal/peer/wire/setting"
	"shoal/peer/wire/storekey"
	"shoal/placement/departure"
	"shoal/placement/replvol"
)

// writeRaw writes as another version would: without this version's lifetimes.
func writeRaw(ctx context.Context, r *Records, ops ...store.Op) error {
	_, err := r.host.Propose(ctx, consensus.MetaShard, store.Transaction{Ops: ops})
	return err
}

// rewrite is a change of a record that a newer version has written. Each field "new" must stay, each field "old" must go with its object, and
// the text gone must be gone.
type rewrite struct {
	key, stored, gone string
	change            func() error
}

func changeRecord[T any](ctx context.Context, r *Records, record setting.Record[T], alter func(*T)) func() error {
	return func() error { return record.Change(ctx, r, alter) }
}

func rewrites(ctx context.Context, r *Records) []rewrite {
	backups := r.BackupBook()
	set := func(s *setting.Setting, text string) func() error {
		return func() error { return s.Stored.SetText(ctx, r, text) }
	}
	return []rewrite{
		{storekey.Guests + "g", `{"PeerID":"g","Name":"g","Guest":true,"BehindNAT":true,"new":1}`, "BehindNAT", func() error {
			_, err := r.ChangeGuest(ctx, "g", func(guest *pki.PeerRecord) { guest.BehindNAT = false })
			return err
		}},
		{storekey.Maintenance + "a", `{"kind":"` + string(departure.Reboot) + `","until":"2001-01-01T00:00:00Z","new":1}`, "2001", func() error {
			return r.HoldMaintenance(ctx, "a", Maintenance{Kind: departure.Reboot}, time.Hour, nil)
		}},
		{storekey.Maintenance + "b", `{"kind":"` + string(departure.Reboot) + `","bootID":"x","old":1}`, "bootID", func() error {
			return r.HoldMaintenance(ctx, "b", Maintenance{Kind: departure.Leave}, time.Hour, nil)
		}},
		{
			storekey.Volumes + "v", `{"format":1,"new":1,"seal":{"salt":"YQ==","old":1},"backup":{"due":"2001-01-01T00:00:00Z","new":1},
				"copies":[{"id":1,"old":1},{"id":2,"inSync":true,"new":1}]}`, "inSync",
			func() error {
				volumes := NewVolumes(r)
				changed, err := volumes.Change(ctx, "v", func(v *replvol.Record) error {
					v.Members = []replvol.Member{{ID: 2}, {ID: 3}}
					v.Seal = &replvol.Seal{Salt: []byte("b")}
					v.Backup.Off = true
					return nil
				})
				if err == nil {
					_, err = volumes.Write(ctx, changed.Clone())
				}
				return err
			},
		},
		{storekey.Devices + "gpu/p", `{"new":1,"shares":[{"device":"a","old":1},{"device":"b","pod":"p","new":1}]}`, "pod", func() error {
			pools, err := r.Devices(ctx, consensus.Linearizable)
			if err == nil {
				pools[0].Shares = pools[0].Shares[1:]
				pools[0].Shares[0].Pod = ""
				_, err = r.WriteDevices(ctx, pools)
			}
			return err
		}},
		{storekey.Previews + "shop", `[{"uid":"a","old":1},{"uid":"b","created":true,"new":1}]`, "created", func() error {
			return r.ChangePreviews(ctx, "shop", func([]Preview) ([]Preview, error) { return []Preview{{UID: "b"}}, nil })
		}},
		{storekey.BackupState, `{"new":1,"failed":"x","last":{"name":"a","old":1}}`, "failed", func() error {
			return backups.NoteBackup(ctx, func(s *backupplan.State) { *s = backupplan.State{Last: backupplan.Made{Name: "b"}} })
		}},
		{storekey.BackupRuns, `{"new":1,"last":{"backup":{"name":"a","new":1},"broken":"x","new":1}}`, "broken", func() error {
			return backups.NoteRuns(ctx, func(runs *backupplan.Runs) { runs.Last.Broken = "" })
		}},
		{storekey.BackupVolumes + "v", `{"new":1,"leftOut":"x","newest":{"time":"2001-01-01T00:00:00Z","old":1}}`, "leftOut", func() error {
			return backups.SetLocalVolume(ctx, "v", &backupplan.LocalVolume{Newest: &backupplan.Chain{Time: time.Now()}})
		}},
		{storekey.BackupBlobs + "ff", `[{"name":"aff","old":1},{"name":"bff","new":1}]`, "aff", func() error {
			return backups.SetBlobs(ctx, map[string]backupplan.Stored{"bff": {Name: "bff"}})
		}},
		{storekey.AddressPool, `{"ranges":["192.0.2.1"],"new":1}`, "192", func() error { return r.AddressBook().SetPool(ctx, nil) }},
		{storekey.IngressAddress, `{"addresses":["192.0.2.1"],"new":1}`, "192", func() error { return r.AddressBook().SetIngress(ctx, nil) }},
		{storekey.Addresses + "192.0.2.1", `{"name":"web","holder":"a","new":1}`, "holder", func() error {
			return r.AddressBook().Hold(ctx, netip.MustParseAddr("192.0.2.1"), "")
		}},
		{storekey.Endpoint, `{"address":"192.0.2.1:443","names":[{"host":"a","new":1}],"new":1}`, "address", func() error {
			return r.ChangeAPIEndpoint(ctx, func(e *apiendpoint.Endpoint) { e.Address = netip.AddrPort{} })
		}},
		{storekey.IPv6, `{"pods":"","new":1}`, `""`, func() error { return r.SetSecond(ctx, LocalSecond()) }},
		{storekey.Rebalance, `{"mode":"always","new":1}`, "mode", func() error { return r.Rebalance(ctx, "", nil) }},
		{storekey.Alerts, `{"mail":{"a":{"host":"x","new":1},"b":{"old":1}}}`, "host", func() error {
			return r.NoteTold(ctx, alerts.Told{"mail": {"a": {}}})
		}},
		{
			storekey.PublicDNSConfig, `{"names":["a"],"new":1}`, "names",
			changeRecord(ctx, r, setting.DNSConfig, func(c *dnsstate.Config) { c.Names = nil }),
		},
		{
			storekey.PublicDNSStatus, `{"hosts":{"192.0.2.1":{"failed":true,"new":1}},"new":1}`, "failed",
			changeRecord(ctx, r, setting.DNSStatus, func(s *dnsstate.Status) { s.Hosts[netip.MustParseAddr("192.0.2.1")] = dnsstate.Host{} }),
		},
		{storekey.AutomaticStoreLimit, `{"bytes":777,"enforced":777,"new":1}`, "777", func() error {
			return storelimit.Adjust(ctx, nil, r, 8<<30)
		}},
		{storekey.Replication, `{"voters":5,"new":1}`, `"voters":5`, set(setting.Voters.Setting, "3")},
		{storekey.BackupSettings, `{"noMarker":true,"new":1}`, "noMarker", set(setting.BackupMarker.Setting, "on")},
		{storekey.Reloader, `{"off":true,"new":1}`, "off", set(setting.Reload.Setting, "on")},
		{storekey.ACME, `{"email":"a@example.test","new":1}`, "email", set(setting.ACMEEmail.Setting, "off")},
		{storekey.Ingresses, `{"classes":["nginx"],"new":1}`, "classes", set(setting.IngressClasses.Setting, "off")},
		{storekey.Gateway, `{"hsts":"","new":1}`, "hsts", set(setting.HSTS.Setting, "auto")},
		{storekey.History, `{"age":777,"bytes":1,"new":1}`, "777", set(setting.HistoryRetention.Setting, "off")},
		{storekey.Logs, `{"age":777,"bytes":1,"new":1}`, "777", set(setting.LogRetention.Setting, "off")},
		{storekey.EvictAfter, `{"after":777,"new":1}`, "777", set(setting.EvictAfter.Setting, "1m")},
		{storekey.AvoidUnhealthyNodes, `{"on":true,"new":1}`, "true", set(setting.AvoidUnhealthyNodes.Setting, "off")},
		{storekey.StoreLimit, `{"bytes":777,"new":1}`, "777", set(setting.StoreLimit.Setting, "auto")},
		{storekey.ServeAddresses, `{"all":true,"new":1}`, "true", set(setting.ServeAddresses.Setting, "node")},
		{storekey.WithdrawalDelay, `{"for":777,"new":1}`, "777", set(setting.WithdrawalDelay.Setting, "10s")},
		{storekey.URLDomain, `{"domain":"example.test","new":1}`, "example", set(setting.URLDomain.Setting, "off")},
		{storekey.PreviewDomain, `{"domain":"example.test","new":1}`, "example", set(setting.PreviewDomain.Setting, "off")},
		{storekey.KeepDeleted, `{"for":777,"new":1}`, "777", set(setting.KeepDeleted.Setting, "off")},
		// These writers replace the whole value.
		{storekey.DNS, `{"rewrites":{"a":"b"},"old":1}`, "rewrites", func() error { return r.SetDNS(ctx, record.Settings{}) }},
		{storekey.Peers + "p", `{"Zone":"east","old":1}`, "east", func() error { return r.Register(ctx, nil, pki.PeerRecord{PeerID: "p", Name: "p"}) }},
	}
}

// neverRewritten are the records that no writer decodes, changes and encodes again.
var neverRewritten = []string{
	// Their values have no fields.
	storekey.Names, storekey.PodRanges, storekey.HadNode, storekey.Incarnations, storekey.Revoked, storekey.FormerNodes, storekey.Served,
	storekey.Restarting, storekey.Vouched, storekey.AvoidLeading, storekey.Leaving, storekey.LastMaintenance, shardmap.NamespacePrefix,
	consensus.TermKey, "/shoal/recovered", storekey.Author, storekey.Health, storekey.Kept, storekey.KeptSize, storekey.Emptied,
	storekey.GatewayHosts, storekey.Defaults, storekey.AlertStarts, storekey.GuestNamespaces, storekey.Migrated,
	// Each write is a new report or a new ciphertext.
	storekey.Crashing, storekey.Undialable, storekey.Outages, storekey.KeyHolders, storekey.Keys,
	// They are written once, or copied as bytes.
	storekey.Links, storekey.FormerGuests, "/shoal/founding/",
}

func TestRewritesKeepUnknownFields(t *testing.T) {
	b, ctx := newBook(t), t.Context()
	tested := []string{storekey.Shards} // by TestAssignmentsKeepUnknownFields
	for _, c := range rewrites(ctx, b.Records) {
		tested = append(tested, storekey.Of(c.key).Key)
		b.must(writeRaw(ctx, b.Records, store.Op{Key: c.key, Value: []byte(c.stored)}))
		if err := c.change(); err != nil {
			t.Errorf("%s: %v", c.key, err)
		}
		kv, _, err := b.get(ctx, c.key, consensus.Linearizable)
		b.must(err)
		got := string(kv.Value)
		if !json.Valid(kv.Value) || strings.Count(got, `"new":1`) != strings.Count(c.stored, `"new":1`) || strings.Contains(got, `"old"`) ||
			strings.Contains(got, c.gone) {
			t.Errorf("%s was %s, and is %s", c.key, c.stored, got)
		}
	}
	for _, declared := range storekey.All() {
		if slices.Contains(tested, declared.Key) == slices.Contains(neverRewritten, declared.Key) {
			t.Errorf("%s must be either in rewrites or in neverRewritten", declared.Key)
		}
	}
}

// The meta leader and package consensus write what these methods return.
func TestAssignmentsKeepUnknownFields(t *testing.T) {
	a, err := shardmap.Decode(shardmap.Key(1), []byte(`{"shard":1,"next":3,"empty":true,"new":1,
		"replicas":[{"peer":"a","replicaID":1,"voter":true,"disk":"d","ofA":1},{"peer":"b","replicaID":2,"ofB":1}]}`))
	if err != nil {
		t.Fatal(err)
	}
	claimed, _ := a.Claim("b", "e")
	for name, c := range map[string]struct {
		next shardmap.Assignment
		want []string
	}{
		"Place":   {a.Place([]shardmap.Want{{Peer: "c"}, {Peer: "b", Voter: true}}, shardmap.Members{}), []string{"new", "ofB"}},
		"Claim":   {claimed, []string{"new", "ofA", "ofB"}},
		"Renew":   {a.Renew(1), []string{"new", "ofB"}},
		"Recover": {a.Recover("a", "d", 7), []string{"new"}},
		"Abandon": {a.Abandon("a", "d"), []string{"empty", "new"}},
	} {
		value := string(c.next.Encode())
		got := slices.DeleteFunc([]string{"empty", "new", "ofA", "ofB"}, func(field string) bool { return !strings.Contains(value, `"`+field+`"`) })
		if !slices.Equal(got, c.want) {
			t.Errorf("%s gives %s, want the fields %v", name, value, c.want)
		}
	}
}

func TestWritesGetTheDeclaredLifetime(t *testing.T) {
	now, ctx := time.Now().Add(time.Hour), t.Context()
	b := newBook(t)
	b.now = func() time.Time { return now }
	for _, declared := range storekey.All() {
		if declared.Lifetime == 0 && declared.Key != storekey.Defaults {
			continue
		}
		b.must(b.write(ctx, store.Op{Key: declared.Key, Value: []byte("{}")}))
		var want int64
		if declared.Lifetime != 0 {
			want = now.Add(declared.Lifetime).UnixMilli()
		}
		if kv, _, err := b.get(ctx, declared.Key, consensus.Linearizable); err != nil || kv.Expires != want {
			t.Errorf("%s expires at %d, want %d: %v", declared.Key, kv.Expires, want, err)
		}
	}
}
