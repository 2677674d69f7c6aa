package manual

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

const dnsPage = `# DNS

Pods resolve <name> with ~peer set dns~, see [the store](design/store.md#raft), [below](#stub-domains) and
[the example](../examples/web.yaml). ![A picture](images/a.png)

## Stub domains

1. Write a file.
2. Set it, and then wait until every peer has it:
    - first the leader

~~~
peer set dns "$(cat a-file-with-a-name-that-is-longer-than-the-line.yaml)"
~~~

### Keys

| key | default | meaning |
|---|---|---|
| ~a\|b~ | off | a quorum of servers that answer for the zone |
| ~ttl~ | | seconds |

## Keys

Others.
`

var pages = fstest.MapFS{
	"dns.md":          {Data: []byte(strings.ReplaceAll(dnsPage, "~", "`"))},
	"windows.md":      {Data: []byte(strings.NewReplacer("~", "`", "\n", "\r\n").Replace(dnsPage))},
	"design/store.md": {Data: []byte("# Store\n\n## Quorum\n\nSee [DNS](../dns.md) and <script>alert(1)</script>.\n")},
}

func open(t *testing.T, ref string) *Excerpt {
	t.Helper()
	excerpt, err := Open(pages, ParseRef(ref))
	if err != nil {
		t.Fatal(err)
	}
	return excerpt
}

func TestText(t *testing.T) {
	const want = `DNS
===

Pods resolve <name> with ~peer set dns~,
see the store
(~peer help design/store raft~), below
and the example (examples/web.yaml).

Stub domains
------------

 1. Write a file.
 2. Set it, and then wait until every
    peer has it:
      - first the leader

    peer set dns "$(cat a-file-with-a-name-that-is-longer-than-the-line.yaml)"

Keys
----

~a|b~
    default: off
    meaning: a quorum of servers that
    answer for the zone

~ttl~
    meaning: seconds

Keys
----

Others.
`
	for _, topic := range []string{"dns", "windows", "docs/DNS.md"} {
		if got := strings.ReplaceAll(open(t, topic).Text(41), "`", "~"); got != want {
			t.Errorf("%s:\n%s", topic, got)
		}
	}
	if got := open(t, "dns#keys").Text(100); !strings.Contains(got, "\n`a|b`   off       a quorum of") {
		t.Errorf("a table that fits has no columns:\n%s", got)
	}
}

func TestSectionsEndAtTheNextHeadingOfTheirLevel(t *testing.T) {
	for ref, want := range map[string][]string{
		"dns":              {"dns", "dns#stub-domains", "dns#keys", "dns#keys-1"},
		"dns#stub-domains": {"dns#stub-domains", "dns#keys"},
		"dns#keys-1":       {"dns#keys-1"},
	} {
		var got []string
		for _, heading := range open(t, ref).Headings() {
			got = append(got, heading.Ref.String())
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s has the headings %q, want %q", ref, got, want)
		}
	}
}

func TestOpenReportsWhatIsMissing(t *testing.T) {
	for _, ref := range []string{"", "absent", "dns#absent", "../dns", "/dns", "design", "dns.md/x", "a\x00b"} {
		if _, err := Open(pages, ParseRef(ref)); !errors.Is(err, ErrNotFound) {
			t.Errorf("%q: %v", ref, err)
		}
	}
}

func TestHTML(t *testing.T) {
	href := func(ref Ref) string { return "/manual?" + ref.String() }
	got := open(t, "dns").HTML(href) + open(t, "design/store#quorum").HTML(href)
	for _, want := range []string{
		`<h2 id="stub-domains">`, `<a href="/manual?design/store#raft">the store</a>`, `<a href="/manual?dns#stub-domains">`,
		`<a href="/manual?dns">`, "\nthe example.", "&lt;name&gt;", "&lt;script&gt;",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("no %q in:\n%s", want, got)
		}
	}
	if strings.Contains(got, "<img") {
		t.Errorf("the binary has no images:\n%s", got)
	}
}

func TestSearch(t *testing.T) {
	index, err := NewIndex(fstest.MapFS{
		"design/nodes.md": {Data: []byte("# Nodes\n\n## Add a node\n\nAdding nodes adds a node.\n")},
		"network.md": {Data: []byte("# Network\n\n## Addresses\n\nA node has an address.\n\n" +
			"| key | use |\n|---|---|\n| evict-after | quorum |\n")},
		"ops.md": {Data: []byte("# Operations\n\n## Removal\n\nRemove what you added to a host that is down.\n\n" +
			"## Adding hosts\n\nRun it again.\n\n" +
			"## Migration\n\nCrashLoopBackOff.\n\n## Volumes\n\nYou can evict, or [move](#migration) one.\n")},
	})
	if err != nil {
		t.Fatal(err)
	}
	for query, want := range map[string]string{
		"ADD node":               "ops#adding-hosts ops#removal design/nodes#add-a-node", // headings first, developers last, and no "address"
		"how do I add a server?": "ops#adding-hosts ops#removal design/nodes#add-a-node",
		"move":                   "ops#migration ops#volumes", // by a link's text, and no "remove"
		"node down":              "ops#removal",
		"evict-after":            "network#addresses",
		"quorum":                 "network#addresses", // a table's cells are separate words
		"CrashLoop":              "ops#migration",
		"again":                  "ops#adding-hosts", // only a stop word
		"quorum xyzzy":           "",
		"quorum address xyzzy":   "network#addresses",
		"?":                      "",
	} {
		var got []string
		for _, heading := range index.Search(query) {
			got = append(got, heading.Ref.String())
		}
		if !slices.Equal(got, strings.Fields(want)) {
			t.Errorf("%s: got %q, want %s", query, got, want)
		}
	}
}
