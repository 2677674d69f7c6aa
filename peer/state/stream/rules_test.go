package stream

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"shoal/peer/state/feed"
	"shoal/peer/wire/storekey"
)

// releasedRules has what a restore does with each record, and what a guest sees of it. Changing a line changes what a restored cluster has, or
// what a guest can read.
var releasedRules = map[string]struct{ restore, guest string }{
	"/shoal/addresses/":            {"keeps", "nothing"},
	"/shoal/addresses/ingress":     {"keeps", "nothing"},
	"/shoal/addresses/pool":        {"keeps", "nothing"},
	"/shoal/alert-starts":          {"keeps", "nothing"},
	"/shoal/alerts":                {"keeps", "nothing"},
	"/shoal/author":                {"keeps", "nothing"},
	"/shoal/automatic-store-limit": {"keeps", "nothing"},
	"/shoal/avoid-unhealthy-nodes": {"keeps", "nothing"},
	"/shoal/backup/blobs/":         {"keeps", "nothing"},
	"/shoal/backup/runs":           {"converts", "nothing"},
	"/shoal/backup/settings":       {"converts", "nothing"},
	"/shoal/backup/state":          {"converts", "nothing"},
	"/shoal/backup/volumes/":       {"keeps", "nothing"},
	"/shoal/certificates":          {"keeps", "nothing"},
	"/shoal/crashing/":             {"drops", "nothing"},
	"/shoal/defaults/":             {"keeps", "nothing"},
	"/shoal/devices/":              {"keeps", "nothing"},
	"/shoal/dns":                   {"keeps", "value as kind 7"},
	"/shoal/emptied/":              {"keeps", "nothing"},
	"/shoal/endpoint":              {"keeps", "value as kind 9"},
	"/shoal/evict-after":           {"keeps", "nothing"},
	"/shoal/formerguests/":         {"keeps", "nothing"},
	"/shoal/formernodes/":          {"keeps", "nothing"},
	"/shoal/founding/":             {"drops", "nothing"},
	"/shoal/gateway":               {"keeps", "nothing"},
	"/shoal/gateway/hosts/":        {"keeps", "nothing"},
	"/shoal/guest-namespaces":      {"keeps", "nothing"},
	"/shoal/guests/":               {"drops", "nothing"},
	"/shoal/hadnode/":              {"drops", "nothing"},
	"/shoal/health":                {"keeps", "nothing"},
	"/shoal/incarnations/":         {"drops", "nothing"},
	"/shoal/ingresses":             {"keeps", "nothing"},
	"/shoal/ipv6":                  {"keeps", "value as kind 8"},
	"/shoal/keep-deleted":          {"keeps", "value as kind 10"},
	"/shoal/kept-size/":            {"keeps", "nothing"},
	"/shoal/kept/":                 {"keeps", "nothing"},
	"/shoal/keyholders/":           {"drops", "nothing"},
	"/shoal/keys":                  {"drops", "nothing"},
	"/shoal/last-maintenance":      {"drops", "nothing"},
	"/shoal/leaving/":              {"drops", "nothing"},
	"/shoal/left/":                 {"keeps", "nothing"},
	"/shoal/links/":                {"drops", "nothing"},
	"/shoal/logs":                  {"keeps", "value as kind 17"},
	"/shoal/maintenance/":          {"drops", "nothing"},
	"/shoal/migrated":              {"drops", "nothing"},
	"/shoal/names/":                {"drops", "nothing"},
	"/shoal/namespaces/":           {"keeps", "value as kind 18"},
	"/shoal/outages":               {"drops", "nothing"},
	"/shoal/past":                  {"keeps", "nothing"},
	"/shoal/peers/":                {"drops", "nothing"},
	"/shoal/podranges/":            {"drops", "nothing"},
	"/shoal/pressed/":              {"drops", "nothing"},
	"/shoal/preview-domain":        {"keeps", "nothing"},
	"/shoal/previews/":             {"keeps", "nothing"},
	"/shoal/public-dns/config":     {"converts", "nothing"},
	"/shoal/public-dns/status":     {"converts", "nothing"},
	"/shoal/rebalance":             {"keeps", "nothing"},
	"/shoal/recovered":             {"keeps", "nothing"},
	"/shoal/reload":                {"keeps", "nothing"},
	"/shoal/restarting/":           {"drops", "value as kind 6"},
	"/shoal/serve-addresses":       {"keeps", "nothing"},
	"/shoal/served/":               {"keeps", "nothing"},
	"/shoal/settings":              {"keeps", "nothing"},
	"/shoal/shards/":               {"drops", "key as kind 1"},
	"/shoal/store-limit":           {"keeps", "nothing"},
	"/shoal/term":                  {"keeps", "nothing"},
	"/shoal/undialable/":           {"drops", "nothing"},
	"/shoal/url-domain":            {"keeps", "nothing"},
	"/shoal/volumes/":              {"converts", "nothing"},
	"/shoal/vouched/":              {"drops", "nothing"},
	"/shoal/withdrawal-delay":      {"keeps", "nothing"},
}

func TestRecordsKeepTheirRules(t *testing.T) {
	for _, record := range storekey.All() {
		if _, pinned := releasedRules[record.Key]; !pinned {
			t.Errorf("add %s to releasedRules", record.Key)
		}
	}
	// Every conversion changes this value.
	const value = `{"to": "/backups"}`
	for key, want := range releasedRules {
		if strings.HasSuffix(key, "/") {
			key += "name"
		}
		restore := "keeps"
		restored, kept := storekey.Restore(key, []byte(value), "backup")
		if !kept {
			restore = "drops"
		} else if string(restored) != value {
			restore = "converts"
		}
		if restore != want.restore {
			t.Errorf("a restore %s %s; released versions: %s", restore, key, want.restore)
		}
		if got := seenByGuest(t, key, value); got != want.guest {
			t.Errorf("of %s a guest sees %s, want %s", key, got, want.guest)
		}
	}
}

func seenByGuest(t *testing.T, key, value string) string {
	for id, k := range kinds {
		if !k.covers(key) {
			continue
		}
		seen, err := k.read([]byte(value))
		if err != nil || !k.meta {
			t.Fatalf("kind %d: meta is %t, %v", id, k.meta, err)
		}
		switch string(seen.shared) {
		case value:
			return fmt.Sprint("value as kind ", id)
		case "\x01":
			return fmt.Sprint("key as kind ", id)
		}
		return string(seen.shared)
	}
	return "nothing"
}

func TestKindsKeepTheirNumbers(t *testing.T) {
	released := []string{
		"members/", "/shoal/shards/", feed.Nodes, feed.Namespaces, feed.ClusterPolicies, feed.Volumes, "/shoal/restarting/", "/shoal/dns",
		"/shoal/ipv6", "/shoal/endpoint", "/shoal/keep-deleted", feed.Services, feed.EndpointSlices, feed.Policies, feed.Pods, feed.ConfigMaps,
		feed.Secrets, "/shoal/logs", "/shoal/namespaces/",
	}
	var prefixes []string
	for _, k := range kinds {
		prefixes = append(prefixes, k.prefix)
	}
	if !slices.Equal(prefixes, released) {
		t.Errorf("the kinds are %q, want %q", prefixes, released)
	}
}
