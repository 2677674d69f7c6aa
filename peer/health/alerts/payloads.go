package alerts

import (
	"encoding/json"
	"maps"
	"mime"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/common/model"
)

// The webhook formats.
const (
	formatAlertmanager = "alertmanager"
	formatSlack        = "slack"
	formatDiscord      = "discord"
	formatTeams        = "teams"
	formatNtfy         = "ntfy"
)

// payloads encode a notification, by format. Each returns the request body and may add headers. Summaries quote names and messages that users
// control, so no format lets them become markup or mentions.
var payloads = map[string]func(news News, now time.Time, header http.Header) ([]byte, error){
	formatAlertmanager: alertmanagerPayload, formatSlack: slackPayload, formatDiscord: discordPayload, formatTeams: teamsPayload,
	formatNtfy: ntfyPayload,
}

// Size limits in bytes, at or below each service's own limit.
const (
	maxTitle   = 250
	maxSlack   = 4000 // longer messages are split
	maxDiscord = 2000 // longer messages are rejected
	maxTeams   = 4000 // of 28 KB for the whole card, in which JSON may take six bytes for one
	maxNtfy    = 4000 // above 4,096 the message becomes an attachment
)

// alertmanagerMessage is version 4 of https://prometheus.io/docs/alerting/latest/configuration/#webhook_config. Title and Text are additions for
// receivers that display a "text" field.
type alertmanagerMessage struct {
	Version           string              `json:"version"`
	GroupKey          string              `json:"groupKey"`
	TruncatedAlerts   int                 `json:"truncatedAlerts"`
	Status            string              `json:"status"`
	Receiver          string              `json:"receiver"`
	GroupLabels       map[string]string   `json:"groupLabels"`
	CommonLabels      map[string]string   `json:"commonLabels"`
	CommonAnnotations map[string]string   `json:"commonAnnotations"`
	ExternalURL       string              `json:"externalURL"`
	Alerts            []alertmanagerAlert `json:"alerts"`
	Title             string              `json:"title"`
	Text              string              `json:"text"`
}

type alertmanagerAlert struct {
	Status      string            `json:"status"`
	Labels      map[string]string `json:"labels"`
	Annotations map[string]string `json:"annotations"`
	StartsAt    time.Time         `json:"startsAt"`
	// EndsAt is the zero time while the alert is firing.
	EndsAt       time.Time `json:"endsAt"`
	GeneratorURL string    `json:"generatorURL"`
	Fingerprint  string    `json:"fingerprint"`
}

func alertmanagerPayload(news News, now time.Time, _ http.Header) ([]byte, error) {
	message := alertmanagerMessage{
		Version: "4", Status: "resolved", Receiver: "shoal", GroupLabels: news.GroupLabels, ExternalURL: news.ExternalURL,
		Title: news.Title(), Text: news.Text(),
	}
	if len(message.GroupLabels) == 0 {
		message.GroupLabels = map[string]string{"cluster": news.Cluster}
	}
	message.GroupKey = "{}:" + labelSet(message.GroupLabels).String() // the root route's key, then the group's labels
	for i, c := range slices.Concat(news.Firing, news.Resolved) {
		alert := alertmanagerAlert{
			Status: "firing", StartsAt: now.UTC(), GeneratorURL: news.ExternalURL,
			Annotations: map[string]string{"summary": c.Summary, "description": strings.TrimSpace(c.Detail + " " + c.Step)},
			Labels: map[string]string{
				"alertname": c.Alert, "severity": c.Severity, "namespace": c.Namespace, "subject": c.Subject, "cluster": news.Cluster,
			},
		}
		alert.Fingerprint = labelSet(alert.Labels).Fingerprint().String()
		if !c.Since.IsZero() && c.Since.Before(now) {
			alert.StartsAt = c.Since.UTC()
		}
		if i < len(news.Firing) {
			message.Status = "firing"
		} else {
			alert.Status, alert.EndsAt = "resolved", now.UTC()
		}
		message.Alerts = append(message.Alerts, alert)
		message.CommonLabels = common(message.CommonLabels, alert.Labels)
		message.CommonAnnotations = common(message.CommonAnnotations, alert.Annotations)
	}
	return json.Marshal(message)
}

// labelSet leaves out empty labels, which Prometheus treats as absent.
func labelSet(labels map[string]string) model.LabelSet {
	set := model.LabelSet{}
	for name, value := range labels {
		if value != "" {
			set[model.LabelName(name)] = model.LabelValue(value)
		}
	}
	return set
}

// common narrows shared to the non-empty pairs that next has too. A nil map stands for the first alert.
func common(shared, next map[string]string) map[string]string {
	if shared == nil {
		shared = maps.Clone(next)
	}
	maps.DeleteFunc(shared, func(name, value string) bool { return value == "" || next[name] != value })
	return shared
}

// slackEscaper escapes the three control characters of Slack's messages: "<!channel>" would notify everyone.
var slackEscaper = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;")

// mention matches an @ that begins a word. Mattermost ignores mrkdwn, and would notify "@channel" unless a zero-width space follows the @.
var mention = regexp.MustCompile(`(^|[^\pL\pN])@+`)

func slackPayload(news News, _ time.Time, _ http.Header) ([]byte, error) {
	text := mention.ReplaceAllString(news.Text(), "${0}\u200b")
	return json.Marshal(map[string]any{"text": slackEscaper.Replace(truncate(text, maxSlack)), "mrkdwn": false, "unfurl_links": false})
}

var discordEscaper = strings.NewReplacer(`\`, `\\`, "*", `\*`, "_", `\_`, "~", `\~`, "`", "\\`", "|", `\|`, "[", `\[`, "<", `\<`, ">", `\>`, "#", `\#`)

func discordPayload(news News, _ time.Time, _ http.Header) ([]byte, error) {
	const suppressEmbeds = 1 << 2
	return json.Marshal(map[string]any{
		"content": truncate(discordEscaper.Replace(news.Text()), maxDiscord), "flags": suppressEmbeds,
		"allowed_mentions": map[string]any{"parse": []string{}},
	})
}

// teamsPayload is an Adaptive Card, the only body that Teams Workflows post. Unlike a TextBlock, a TextRun is not read as Markdown. The fields of
// the Alertmanager format stay beside the card: the same hosts serve Logic Apps and custom flows, which may read those.
func teamsPayload(news News, now time.Time, header http.Header) ([]byte, error) {
	paragraph := func(text, weight string) any {
		return map[string]any{"type": "RichTextBlock", "inlines": []any{map[string]string{"type": "TextRun", "text": text, "weight": weight}}}
	}
	const maxLines, maxAlerts = 40, 10
	body := []any{paragraph(truncate(oneLine(news.Title()), maxTitle), "Bolder")}
	for _, line := range strings.SplitN(strings.TrimSpace(truncate(news.Text(), maxTeams)), "\n", maxLines) {
		if line = oneLine(line); line != "" {
			body = append(body, paragraph(line, "Default"))
		}
	}
	var message map[string]any
	encoded, err := alertmanagerPayload(news, now, header)
	if err == nil {
		err = json.Unmarshal(encoded, &message)
	}
	if err != nil {
		return nil, err
	}
	if list, _ := message["alerts"].([]any); len(list) > maxAlerts {
		message["alerts"], message["truncatedAlerts"] = list[:maxAlerts], len(list)-maxAlerts
	}
	message["type"], message["text"] = "message", truncate(news.Text(), maxTeams)
	message["attachments"] = []any{map[string]any{
		"contentType": "application/vnd.microsoft.card.adaptive", "contentUrl": nil,
		"content": map[string]any{
			"$schema": "http://adaptivecards.io/schemas/adaptive-card.json", "type": "AdaptiveCard", "version": "1.2", "body": body,
			"msteams": map[string]string{"width": "Full"},
		},
	}}
	return json.Marshal(message)
}

// ntfyPayload is plain text with headers: https://docs.ntfy.sh/publish/.
func ntfyPayload(news News, _ time.Time, header http.Header) ([]byte, error) {
	priority, tag := "default", "white_check_mark"
	if slices.ContainsFunc(news.Firing, func(c Condition) bool { return c.Severity == Critical }) {
		priority, tag = "high", "rotating_light"
	} else if len(news.Firing) > 0 {
		tag = "warning"
	}
	header.Set("Content-Type", "text/plain; charset=utf-8")
	header.Set("X-Title", mime.BEncoding.Encode("utf-8", truncate(oneLine(news.Title()), maxTitle)))
	header.Set("X-Priority", priority)
	header.Set("X-Tags", tag)
	if news.ExternalURL != "" {
		header.Set("X-Click", news.ExternalURL)
	}
	return []byte(truncate(strings.ToValidUTF8(strings.TrimSpace(news.Text()), "?"), maxNtfy)), nil
}
