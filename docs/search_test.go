package docs

import (
	"io/fs"
	"regexp"
	"strings"
	"testing"
)

// searchTerms are words that operators search for, each with the page that must use it. With heading set, the term is that page's topic
// and must be in one of its headings.
var searchTerms = []struct {
	term, page string
	heading    bool
}{
	{"director(y|ies)", "auto-deploy.md", true},
	{"binary", "install.md", false},
	{"supported", "requirements.md", true},
	{"automatic", "upgrades.md", true},
	{"high availability", "high-availability.md", true},
	{"troubleshooting", "troubleshooting.md", true},
	{"rolling upgrade", "upgrades.md", true},
	{"rollback", "upgrades.md", true},
	{"downtime", "upgrades.md", false},
	{"create", "quick-start.md", true},
	{"DNS", "dns.md", true},
	{"web UI", "web-ui.md", true},
	{"quick start", "quick-start.md", true},
	{"air-gapped", "air-gapped.md", true}, {"offline", "air-gapped.md", true},
	{"disaster recovery", "disaster-recovery.md", true},
	{"OIDC", "authentication.md", true}, {"SSO", "authentication.md", false},
	{"rotate", "key-rotation.md", true}, {"rotation", "key-rotation.md", true},
	{"notification", "notifications.md", true},
	{"guest", "guests.md", true}, {"worker", "guests.md", false}, {"stolen", "security.md", true},
	{"retention", "backup-restore.md", false},
	{"MTU", "firewall.md", true},
	{"CrashLoopBackOff", "troubleshooting.md", false}, {"OOMKilled", "troubleshooting.md", false},
	{"expire", "key-rotation.md", true},
	{"quorum", "disaster-recovery.md", true}, {"quorum", "concepts.md", false},
	{"history", "history.md", true},
	{"metrics", "monitoring.md", false},
}

func readFile(t *testing.T, file string) string {
	t.Helper()
	text, err := fs.ReadFile(repository, file)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestSearchTermsLeadToTheirPages(t *testing.T) {
	notProse := regexp.MustCompile("(?s)```.*?```|\\]\\([^)]*\\)") // code blocks and link targets
	for _, search := range searchTerms {
		pattern, where := `(?i)\b`+search.term, "text"
		if search.heading {
			pattern, where = `(?im)^#+ .*\b`+search.term, "headings"
		}
		if !regexp.MustCompile(pattern).MatchString(notProse.ReplaceAllString(readFile(t, "docs/"+search.page), "")) {
			t.Errorf("%q is not in the %s of docs/%s", search.term, where, search.page)
		}
	}
}

func TestReadmeListsEveryPage(t *testing.T) {
	pages, err := fs.Glob(repository, "docs/*.md")
	if err != nil || len(pages) == 0 {
		t.Fatal(pages, err)
	}
	_, contents, _ := strings.Cut(readFile(t, "README.md"), "\n## Documentation\n")
	for _, page := range pages {
		if !strings.Contains(contents, "("+page+")") {
			t.Errorf("the table of contents in README.md lacks %s", page)
		}
	}
}
