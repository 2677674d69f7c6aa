package alerts

import (
	"encoding/json"
	"fmt"
	"io"
	"mime"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"shoal/internal/testkit/polling"
)

var sampleNews = News{
	Cluster: "harbour", ExternalURL: "https://cluster.example/ui/",
	Firing: []Condition{{
		Alert: CrashLoop, Severity: Warning, Namespace: "shop", Subject: "web", Since: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC),
		Summary: "größe\r\nBcc: x@example.com <!channel> @everyone [a](https://b.example) crashes", Step: "Look.",
	}},
	Resolved: []Condition{{Alert: PeerLost, Severity: Warning, Subject: "b", Summary: "b is unreachable", Step: "Look."}},
}

// stormNews exceeds every chat's size limit.
func stormNews() News {
	news := News{Cluster: "harbour"}
	for i := range 500 {
		news.Firing = append(news.Firing, Condition{
			Alert: CrashLoop, Severity: Critical, Namespace: fmt.Sprint("ns-", i), Subject: "web", Summary: strings.Repeat("größe_", 20),
		})
	}
	return news
}

// post delivers news to a loopback server and returns the request that it received.
func post(t *testing.T, suffix string, news News) (http.Header, []byte) {
	t.Helper()
	var header http.Header
	var body []byte
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		header = r.Header
		body, _ = io.ReadAll(r.Body)
		w.WriteHeader(http.StatusNoContent)
	}))
	defer server.Close()
	hook, err := ParseWebhook(server.URL + "/hook" + suffix)
	if err == nil {
		err = hook.Tell(t.Context(), news)
	}
	if err != nil {
		t.Fatal(err)
	}
	return header, body
}

func postJSON[T any](t *testing.T, suffix string, news News) (message T) {
	t.Helper()
	if _, body := post(t, suffix, news); json.Unmarshal(body, &message) != nil {
		t.Fatalf("unexpected body: %s", body)
	}
	return message
}

func TestWebhookAlertmanagerPayload(t *testing.T) {
	got := postJSON[map[string]any](t, "", sampleNews)
	list := got["alerts"].([]any)
	firing, resolved := list[0].(map[string]any), list[1].(map[string]any)
	for _, c := range []struct {
		object     map[string]any
		key, value string
	}{
		{got, "version", "4"}, {got, "status", "firing"}, {got, "receiver", "shoal"}, {got, "truncatedAlerts", "0"},
		{got, "groupKey", `{}:{cluster="harbour"}`}, {got, "groupLabels", "map[cluster:harbour]"},
		{got, "commonLabels", "map[cluster:harbour severity:warning]"}, {got, "commonAnnotations", "map[description:Look.]"},
		{got, "externalURL", sampleNews.ExternalURL}, {got, "text", sampleNews.Text()},
		{firing, "status", "firing"}, {firing, "startsAt", "2026-01-02T03:04:05Z"}, {firing, "endsAt", "0001-01-01T00:00:00Z"},
		{firing, "generatorURL", sampleNews.ExternalURL}, {resolved, "status", "resolved"},
		// What Alertmanager 0.25 computes for the same labels.
		{firing, "fingerprint", "64dd4b1ada45842d"}, {resolved, "fingerprint", "c529874eabc407c7"},
	} {
		if value := fmt.Sprint(c.object[c.key]); value != c.value {
			t.Errorf("%s is %q, want %q", c.key, value, c.value)
		}
	}
	if ends, err := time.Parse(time.RFC3339, resolved["endsAt"].(string)); err != nil || time.Since(ends) > polling.Timeout() {
		t.Errorf("the resolved alert ends at %s: %v", ends, err)
	}
	if status := postJSON[map[string]any](t, "", News{Resolved: sampleNews.Resolved})["status"]; status != "resolved" {
		t.Errorf("without firing alerts the status is %s", status)
	}
}

func TestWebhookFormatDetection(t *testing.T) {
	for address, want := range map[string]string{
		"https://hooks.slack.com/services/T0/B0/x":                        formatSlack,
		"https://hooks.slack.com/triggers/T0/1/x":                         formatAlertmanager,
		"https://discord.com/api/webhooks/1/x":                            formatDiscord,
		"https://discordapp.com/api/webhooks/1/x/slack":                   formatDiscord,
		"https://prod-1.westeurope.logic.azure.com:443/workflows/x?sig=y": formatTeams,
		"https://a.b.environment.api.powerplatform.com/powerautomate/x":   formatTeams,
		"https://a.webhook.office.com/webhookb2/1@2/IncomingWebhook/3/4":  formatTeams,
		"https://ntfy.sh/topic":                                           formatNtfy,
		"https://ntfy.sh/topic?template=alertmanager":                     formatAlertmanager,
		"https://:token@push.example/topic#NTFY":                          formatNtfy,
		"https://notdiscord.com/hook":                                     formatAlertmanager,
	} {
		hook, err := ParseWebhook(address)
		if got, _ := hook.(webhook); err != nil || got.format != want || strings.HasSuffix(got.url.Path, "/slack") {
			t.Errorf("%s: %+v, %v, want %s", address, got, err, want)
		}
	}
	for address, want := range map[string]string{
		"https://push.example/topic#nfty":         "alertmanager, discord, ntfy, slack, teams",
		"https://ann:4r&%g55#hush@push.example/a": "percent-encode",
		"https://ann:123#hush@push.example/a":     "percent-encode",
		"push.example/topic":                      "https://",
	} {
		if _, err := ParseWebhook(address); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hush") {
			t.Errorf("%s: %v, want %q", address, err, want)
		}
	}
}

func TestWebhookSlackPayload(t *testing.T) {
	got := postJSON[map[string]any](t, "#slack", sampleNews)
	if text := got["text"].(string); !strings.Contains(text, "&lt;!channel&gt;") || got["mrkdwn"] != false {
		t.Errorf("the summary is markup: %v", got)
	}
	if text := got["text"].(string); !strings.Contains(text, "@\u200beveryone") || !strings.Contains(text, "x@example.com") {
		t.Errorf("a mention is intact, or an address is not: %q", text)
	}
}

func TestWebhookDiscordPayload(t *testing.T) {
	type message struct {
		Content  string
		Mentions struct{ Parse []string } `json:"allowed_mentions"`
	}
	if got := postJSON[message](t, "#discord", sampleNews); !strings.Contains(got.Content, `\[a]`) || got.Mentions.Parse == nil ||
		len(got.Mentions.Parse) > 0 {
		t.Errorf("the summary is markup: %+v", got)
	}
	if got := postJSON[message](t, "#discord", stormNews()).Content; utf8.RuneCountInString(got) > 2000 || !strings.HasSuffix(got, "…") {
		t.Errorf("%d characters: %s", utf8.RuneCountInString(got), got)
	}
}

func TestWebhookTeamsPayload(t *testing.T) {
	got := postJSON[struct {
		Type        string
		Attachments []struct {
			ContentType string
			Content     struct {
				Type string
				Body []struct{ Inlines []struct{ Type, Text string } }
			}
		}
	}](t, "#teams", sampleNews)
	if got.Type != "message" || len(got.Attachments) != 1 || got.Attachments[0].ContentType != "application/vnd.microsoft.card.adaptive" {
		t.Fatalf("%+v", got)
	}
	if card := got.Attachments[0].Content; card.Type != "AdaptiveCard" || !strings.Contains(fmt.Sprint(card.Body), "b is unreachable") ||
		card.Body[0].Inlines[0].Type != "TextRun" {
		t.Errorf("%+v", card)
	}
	if _, body := post(t, "#teams", stormNews()); len(body) > 28_000 {
		t.Errorf("%d bytes", len(body))
	}
}

func TestWebhookNtfyPayload(t *testing.T) {
	header, body := post(t, "#ntfy", sampleNews)
	title, err := new(mime.WordDecoder).DecodeHeader(header.Get("X-Title"))
	if err != nil || title != oneLine(sampleNews.Title()) || string(body) != strings.TrimSpace(sampleNews.Text()) ||
		header.Get("X-Priority") != "default" || header.Get("X-Click") != sampleNews.ExternalURL {
		t.Errorf("%v, %v: %s", err, header, body)
	}
	if header, body = post(t, "#ntfy", stormNews()); header.Get("X-Priority") != "high" || len(body) > 4096 || !utf8.Valid(body) {
		t.Errorf("%v, %d bytes", header, len(body))
	}
	if header, _ = post(t, "?priority=max#ntfy", sampleNews); header.Get("X-Priority") != "" {
		t.Errorf("a header overrides the URL's priority: %v", header)
	}
}

func TestWebhookFailureShowsResponseWithoutSecrets(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Query().Get("mode") {
		case "redirect":
			http.Redirect(w, r, "https://final.example"+r.URL.Path, http.StatusFound)
		case "echo":
			http.Error(w, "Cannot POST "+r.URL.String()+"\n\x1b[2Jno such token: hush-token"+strings.Repeat(" x", 5000), http.StatusNotFound)
		default:
			http.Error(w, `{"message": "Cannot send an empty message", "code": 50006}`, http.StatusBadRequest)
		}
	}))
	defer server.Close()
	check := func(mode, want string) {
		t.Helper()
		hook, _ := ParseWebhook(server.URL + "/api/hush-token?sig=hush-signature&mode=" + mode)
		got := fmt.Sprint(hook.Tell(t.Context(), sampleNews))
		if !strings.Contains(got, want) || strings.Contains(got, "hush") || strings.ContainsAny(got, "\n\x1b") || len(got) > 400 {
			t.Errorf("%q, want %q", got, want)
		}
	}
	check("", `400 Bad Request: {"message": "Cannot send an empty message", "code": 50006}`)
	check("echo", "404 Not Found: Cannot POST")
	check("redirect", "a redirect to https://final.example")
	server.Close()
	check("", "connection refused")
}
