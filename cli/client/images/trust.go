package images

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/pelletier/go-toml/v2"
)

// responseTimeout is how long another registry may take to begin a response.
const responseTimeout = time.Minute

// isInsecure reports whether the user, Docker's daemon.json or Podman's registries.conf allows a registry without a trusted certificate.
func (c *Client) isInsecure(host string) bool {
	docker, containers := userDirs()
	hosts := slices.Clone(c.Insecure)
	for _, file := range []string{"/etc/docker/daemon.json", filepath.Join(docker, "daemon.json")} {
		var daemon struct {
			Hosts []string `json:"insecure-registries"`
		}
		if data, err := os.ReadFile(file); err == nil && json.Unmarshal(data, &daemon) == nil {
			hosts = append(hosts, daemon.Hosts...)
		}
	}
	for _, dir := range []string{"/etc/containers", containers} {
		files, _ := filepath.Glob(filepath.Join(dir, "registries.conf.d", "*.conf")) // the pattern is valid
		for _, file := range append(files, filepath.Join(dir, "registries.conf")) {
			var conf struct {
				Registry []struct {
					Location string
					Insecure bool
				}
			}
			if data, err := os.ReadFile(file); err != nil || toml.Unmarshal(data, &conf) != nil {
				continue
			}
			for _, registry := range conf.Registry {
				if registry.Insecure {
					hosts = append(hosts, registry.Location)
				}
			}
		}
	}
	return slices.ContainsFunc(hosts, func(listed string) bool { return strings.TrimPrefix(listed, "http://") == host })
}

// tlsConfig trusts the system's CAs and those in certs.d, which may also hold client certificates.
func tlsConfig(host string, insecure bool) (*tls.Config, error) {
	roots, err := x509.SystemCertPool()
	if err != nil {
		roots = x509.NewCertPool()
	}
	config := &tls.Config{RootCAs: roots, InsecureSkipVerify: insecure} //nolint:gosec // the user has listed the registry as insecure
	docker, containers := userDirs()
	for _, base := range []string{docker, containers, "/etc/docker", "/etc/containers"} {
		for _, name := range slices.Compact([]string{host, strings.ReplaceAll(host, ":", "")}) { // Windows allows no colon
			dir := filepath.Join(base, "certs.d", name)
			entries, _ := os.ReadDir(dir) // most do not exist
			for _, entry := range entries {
				if err := addCertificate(config, filepath.Join(dir, entry.Name())); err != nil && !os.IsPermission(err) {
					return nil, err
				}
			}
		}
	}
	return config, nil
}

func addCertificate(config *tls.Config, file string) error {
	switch filepath.Ext(file) {
	case ".crt":
		data, err := os.ReadFile(file)
		if err == nil && !config.RootCAs.AppendCertsFromPEM(data) {
			return fmt.Errorf("%s has no certificate in PEM", file)
		}
		return err
	case ".cert":
		pair, err := tls.LoadX509KeyPair(file, strings.TrimSuffix(file, ".cert")+".key")
		if err == nil {
			config.Certificates = append(config.Certificates, pair)
		}
		return err
	}
	return nil
}

func externalTransport(host string, insecure bool) (http.RoundTripper, error) {
	config, err := tlsConfig(host, insecure)
	if err != nil {
		return nil, err
	}
	base := remote.DefaultTransport.(*http.Transport).Clone()
	base.TLSClientConfig = config
	base.ResponseHeaderTimeout = responseTimeout
	return ownTokenService{host, base}, nil
}

// ownTokenService lets a registry have its token service on another port of its own host, as GitLab does. go-containerregistry refuses that for a
// private IP address, so it is shown a path of the registry instead. Every other realm stays subject to its check.
type ownTokenService struct {
	registry string
	next     http.RoundTripper
}

// tokenPath is followed by the token service's scheme, port and path.
const tokenPath = "/.token-service/"

var (
	realmParameter = regexp.MustCompile(`(?i)realm="([^"]+)"`)
	tokenTarget    = regexp.MustCompile(`^` + regexp.QuoteMeta(tokenPath) + `(https?)/(\d*)(/.*)?$`)
)

// RoundTrip implements http.RoundTripper.
func (t ownTokenService) RoundTrip(request *http.Request) (*http.Response, error) {
	if request.URL.Host != t.registry {
		return t.next.RoundTrip(request)
	}
	own := request.URL
	if target := tokenTarget.FindStringSubmatch(own.Path); target != nil && (target[1] == "https" || own.Scheme == "http") {
		sent := request.Clone(request.Context())
		sent.Host = ""
		sent.URL.Scheme = target[1]
		sent.URL.Host = strings.TrimSuffix(strings.TrimSuffix(own.Host, ":"+own.Port())+":"+target[2], ":")
		sent.URL.Path = target[3]
		return t.next.RoundTrip(sent)
	}
	response, err := t.next.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	challenges := response.Header["Www-Authenticate"]
	for i, challenge := range challenges {
		found := realmParameter.FindStringSubmatch(challenge)
		if found == nil {
			continue
		}
		realm, err := url.Parse(found[1])
		if err == nil && realm.Hostname() == own.Hostname() && realm.Host != own.Host && (realm.Scheme == "https" || realm.Scheme == own.Scheme) {
			shown := url.URL{
				Scheme: own.Scheme, Host: own.Host, Path: tokenPath + realm.Scheme + "/" + realm.Port() + realm.Path, RawQuery: realm.RawQuery,
			}
			challenges[i] = strings.Replace(challenge, found[1], shown.String(), 1)
		}
	}
	return response, nil
}
