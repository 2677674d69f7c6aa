package scheduler

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"shoal/peer/backup/target"
)

func TestInspectionOfABucket(t *testing.T) {
	const (
		denied      = "<Error><Code>AccessDenied</Code><Message>storage cap exceeded</Message></Error>"
		noRules     = "<Error><Code>NoSuchLifecycleConfiguration</Code></Error>"
		unversioned = "<VersioningConfiguration/>"
		versioned   = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
		noncurrent  = "<NoncurrentVersionExpiration><NoncurrentDays>30</NoncurrentDays></NoncurrentVersionExpiration>"
		current     = "<Expiration><Days>40</Days></Expiration>"
	)
	rule := func(status, prefix, action string) string {
		return fmt.Sprintf("<LifecycleConfiguration><Rule><Status>%s</Status><Filter><Prefix>%s</Prefix></Filter>%s</Rule></LifecycleConfiguration>",
			status, prefix, action)
	}
	transition := func(class string) string {
		return "<Transition><Days>30</Days><StorageClass>" + class + "</StorageClass></Transition>"
	}
	for name, test := range map[string]struct{ versioning, lifecycle, file, want string }{
		"unreadable settings": {denied, denied, "", ""},
		"unreadable rules":    {versioned, denied, "", ""},
		"no versioning":       {unversioned, noRules, "", "can overwrite every backup"},
		"no rule":             {versioned, noRules, "", "frees no space"},
		"a disabled rule":     {versioned, rule("Disabled", "", noncurrent), "", "frees no space"},
		"another prefix":      {versioned, rule("Enabled", "theirs/", noncurrent), "", "frees no space"},
		"versions expire":     {versioned, rule("Enabled", "ours/", noncurrent), "", ""},
		"volumes expire":      {versioned, rule("Enabled", "ours/volume-", noncurrent+current), "", ""},
		"everything expires":  {versioned, rule("Enabled", "", noncurrent+current), "", "let no rule expire ours/blob-"},
		"an archive":          {versioned, rule("Enabled", "", noncurrent+transition("STANDARD_IA")+transition("DEEP_ARCHIVE")), "", "DEEP_ARCHIVE"},
		"a readable archive":  {versioned, rule("Enabled", "", noncurrent+transition("GLACIER_IR")), "", ""},
		"another's archive":   {denied, rule("Enabled", "theirs/", transition("GLACIER")), "", ""},
		"full, with a marker": {denied, denied, target.MarkerPrefix + "0123456789abcdef", "AccessDenied: storage cap exceeded"},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body := denied
			switch query := r.URL.Query(); {
			case query.Has("versioning"):
				body = test.versioning
			case query.Has("lifecycle"):
				body = test.lifecycle
			case query.Has("list-type"):
				body = "<ListBucketResult><Contents><Key>ours/" + test.file + "</Key></Contents></ListBucketResult>"
			}
			if status := map[string]int{denied: http.StatusForbidden, noRules: http.StatusNotFound}[body]; status != 0 {
				w.WriteHeader(status)
			}
			fmt.Fprint(w, body)
		}))
		c := newCluster(t, "s3://backups/ours?region=r&endpoint="+server.URL)
		warnings, err := c.Inspect(t.Context(), c.settings.To)
		if isRefused := name == "everything expires"; isRefused != (err != nil) {
			t.Errorf("%s: the refusal is %v", name, err)
		} else if isRefused {
			warnings = append(warnings, err.Error())
		}
		if len(warnings) != min(len(test.want), 1) || !strings.Contains(fmt.Sprint(warnings), test.want) {
			t.Errorf("%s: %q, want %q", name, warnings, test.want)
		}
		server.Close()
	}
}
