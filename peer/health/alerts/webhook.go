package alerts

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"
)

// webhook posts notifications to a URL, in one of the formats in payloads.go.
type webhook struct {
	url    *url.URL
	format string
}

// ParseWebhook parses a webhook URL. The format follows from the host, or from a fragment such as "#ntfy". A fragment is never sent.
func ParseWebhook(text string) (Receiver, error) {
	text = strings.TrimSpace(text)
	address, err := url.Parse(text)
	switch {
	case err != nil && strings.Contains(text, "@"), err == nil && strings.Contains(address.Fragment, "@"):
		return nil, errors.New("is not a valid URL: " + encodingHint)
	case err != nil || address.Scheme != "http" && address.Scheme != "https" || address.Host == "":
		return nil, errors.New("must be a URL that begins with https:// or http://, or off")
	}
	format := strings.ToLower(address.Fragment)
	if format == "" {
		format = detectFormat(address)
	}
	if payloads[format] == nil {
		return nil, fmt.Errorf("has an unknown format after #: use one of %s", strings.Join(slices.Sorted(maps.Keys(payloads)), ", "))
	}
	if format == formatDiscord { // the URL may be that of Discord's Slack-compatible endpoint, which cannot disable mentions
		address.Path, address.RawPath = strings.TrimSuffix(address.Path, "/slack"), ""
	}
	return webhook{address, format}, nil
}

// detectFormat recognizes the hosted services by their domains.
func detectFormat(address *url.URL) string {
	host := "." + strings.ToLower(address.Hostname())
	under := func(domains ...string) bool {
		return slices.ContainsFunc(domains, func(domain string) bool { return strings.HasSuffix(host, "."+domain) })
	}
	query := address.Query()
	switch {
	// Slack's workflow triggers, at other paths, take the variables that their owner has defined.
	case under("hooks.slack.com", "hooks.slack-gov.com") && strings.HasPrefix(address.Path, "/services/"):
		return formatSlack
	case under("discord.com", "discordapp.com"):
		return formatDiscord
	case under("logic.azure.com", "api.powerplatform.com", "webhook.office.com"):
		return formatTeams
	case under("ntfy.sh") && !query.Has("template") && !query.Has("tpl"): // ntfy's templates read Alertmanager's JSON
		return formatNtfy
	}
	return formatAlertmanager
}

// String implements Receiver. The path of a chat's webhook is its password.
func (w webhook) String() string {
	if w.format == formatAlertmanager {
		return w.url.Scheme + "://" + w.url.Host + "/…"
	}
	return w.url.Scheme + "://" + w.url.Host + "/…#" + w.format
}

// Tell implements Receiver.
func (w webhook) Tell(ctx context.Context, news News) error {
	ctx, cancel := context.WithTimeout(ctx, deliveryTimeout)
	defer cancel()
	header := http.Header{"Content-Type": {"application/json"}, "User-Agent": {"Shoal"}}
	body, err := payloads[w.format](news, time.Now(), header)
	if err != nil {
		return err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, w.url.String(), bytes.NewReader(body))
	if err != nil {
		return fmt.Errorf("%s: %w", w, errors.Unwrap(err))
	}
	for name := range w.url.Query() { // ntfy prefers headers, but ?priority=max in the URL is the user's choice
		header.Del("X-" + name)
	}
	request.Header, request.Close = header, true
	// A redirect would turn the POST into a GET without the body.
	client := http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	response, err := client.Do(request)
	if err != nil {
		return fmt.Errorf("%s: %w", w, errors.Unwrap(err)) // the outer error quotes the whole URL
	}
	defer response.Body.Close()
	if response.StatusCode/100 == 2 {
		return nil
	}
	return fmt.Errorf("%s responded with %s", w, w.describe(response))
}

// describe returns the status and the start of the body of an error response.
func (w webhook) describe(response *http.Response) string {
	const maxRead, maxShown = 16 << 10, 300
	body, _ := io.ReadAll(io.LimitReader(response.Body, maxRead)) // a partial body is still worth showing
	text := response.Status
	if location, err := response.Location(); err == nil && response.StatusCode/100 == 3 {
		text += ", a redirect to " + location.Scheme + "://" + location.Host + ": set the final URL"
	} else if detail := oneLine(w.redact(string(body))); detail != "" {
		text += ": " + detail
	}
	return truncate(oneLine(text), maxShown)
}

// redact removes the secret parts of the URL from a response. Error pages often quote the request, and the text ends up in alerts and logs.
func (w webhook) redact(text string) string {
	const minSecret = 8 // shorter path segments are words such as "api"
	password, _ := w.url.User.Password()
	secrets := []string{w.url.RawQuery, password}
	if len(w.url.Path) > 1 {
		secrets = append(secrets, w.url.EscapedPath(), w.url.Path)
	}
	parts := strings.Split(w.url.Path, "/")
	for _, values := range w.url.Query() {
		parts = append(parts, values...)
	}
	for _, secret := range append(secrets, slices.DeleteFunc(parts, func(part string) bool { return len(part) < minSecret })...) {
		if secret != "" {
			text = strings.ReplaceAll(text, secret, "…")
		}
	}
	return text
}
