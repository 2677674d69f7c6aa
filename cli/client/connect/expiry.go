package connect

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"math"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	"k8s.io/client-go/util/cert"

	"shoal/cli/client/stdio"
	"shoal/internal/rules/expiry"
	"shoal/internal/warning"
)

const (
	// issuerOrganization is in the subject of every cluster's CA.
	issuerOrganization = "shoal"
	// administrator is the user of a kubeconfig that was issued without --user.
	administrator = "kubernetes-admin"
)

// CheckExpiry warns if the client certificate of a context expires soon. After the expiry it returns an error that names the file and the
// command that renews it. An empty contextName is the current context, and config is the context's configuration.
func (s *Source) CheckExpiry(raw clientcmdapi.Config, contextName string, config *rest.Config) error {
	c := credentialOf(raw, contextName, config)
	if c == nil {
		return nil
	}
	if c.foreign && s.Warn != nil {
		s.Warn(stdio.Plain(warning.Unavailable.Textf("the user entry %q in %s has a certificate of another CA than the context's cluster. "+
			"If kubeconfigs with equal entry names were merged, issue them with `peer access add` or `peer kubeconfig --name CLUSTER`",
			c.entry, c.file)))
	}
	now := time.Now()
	if now.After(c.leaf.NotAfter) {
		if accepted(config) { // this machine's clock is ahead
			return nil
		}
		return errors.New(c.describe(now))
	}
	if s.Warn != nil && (now.After(expiry.ClientNotice(c.leaf)) || c.caExpiring(now)) {
		s.Warn(warning.Unavailable.Textf("%s", c.describe(now)))
	}
	return nil
}

// accepted reports whether the API accepts the credential of config.
func accepted(config *rest.Config) bool {
	quiet := rest.CopyConfig(config)
	quiet.WrapTransport = nil
	client, err := rest.HTTPClientFor(quiet)
	if err != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), probeTimeout)
	defer cancel()
	probe := Cluster{HTTP: client, Host: strings.TrimSuffix(config.Host, "/")}
	return probe.Ask(ctx, http.MethodGet, "/version", new(any)) == nil
}

// credential is the client certificate of a kubeconfig.
type credential struct {
	file  string
	entry string // the name of the user entry
	// foreign says that the context's cluster has a CA of Shoal, but not the issuer.
	foreign bool
	leaf    *x509.Certificate
	ca      *x509.Certificate // the issuer; nil if the kubeconfig lacks it
	login   Login             // zero unless `peer setup` wrote the context
}

// credentialOf returns nil unless a context has a client certificate that a Shoal cluster has issued.
func credentialOf(raw clientcmdapi.Config, contextName string, config *rest.Config) *credential {
	selected := raw.Contexts[cmp.Or(contextName, raw.CurrentContext)]
	if selected == nil {
		return nil
	}
	user := raw.AuthInfos[selected.AuthInfo]
	if user == nil || !bytes.Equal(user.ClientCertificateData, config.CertData) { // a flag names another user
		return nil
	}
	chain := certificates(config.CertData, config.CertFile)
	if len(chain) == 0 || !slices.Contains(chain[0].Issuer.Organization, issuerOrganization) {
		return nil
	}
	c := &credential{file: user.LocationOfOrigin, entry: selected.AuthInfo, leaf: chain[0]}
	for _, ca := range certificates(config.CAData, config.CAFile) {
		c.foreign = c.foreign || slices.Contains(ca.Subject.Organization, issuerOrganization)
		if bytes.Equal(ca.SubjectKeyId, c.leaf.AuthorityKeyId) {
			c.ca = ca
		}
	}
	c.foreign = c.foreign && c.ca == nil
	if cluster := raw.Clusters[selected.Cluster]; cluster != nil {
		c.login = RecordedOrigin(cluster).Login
	}
	return c
}

// certificates parses PEM data, or else a file. Errors are left to client-go, which reads the same.
func certificates(data []byte, file string) []*x509.Certificate {
	parsed, err := cert.ParseCertsPEM(data)
	if err != nil && file != "" {
		parsed, _ = cert.CertsFromFile(file)
	}
	return parsed
}

func (c *credential) caExpiring(now time.Time) bool {
	return c.ca != nil && expiry.CAExpiring(c.ca, now)
}

func (c *credential) expiresWithCA() bool { return c.ca != nil && c.leaf.NotAfter.Equal(c.ca.NotAfter) }

// describe says what expires when, and what to do.
func (c *credential) describe(now time.Time) string {
	when := func(t time.Time) string {
		if now.After(t) {
			return "expired on " + t.UTC().Format("2006-01-02 15:04 MST")
		}
		return "expires on " + t.UTC().Format("2006-01-02 15:04 MST")
	}
	if c.caExpiring(now) && (!now.After(c.leaf.NotAfter) || c.expiresWithCA()) {
		text := fmt.Sprintf("the cluster's CA in %s %s: run `sudo peer rotate ca` on a node", c.file, when(c.ca.NotAfter))
		if !IsNodeKubeconfig(c.file) {
			text += " unless that has been done, then " + c.remedy()
		}
		return stdio.Plain(text)
	}
	return stdio.Plain(fmt.Sprintf("the certificate of %s in %s %s: %s", c.leaf.Subject.CommonName, c.file, when(c.leaf.NotAfter), c.remedy()))
}

// remedy names the command that renews the credential.
func (c *credential) remedy() string {
	user := c.leaf.Subject.CommonName
	if IsNodeKubeconfig(c.file) {
		return "the peer renews this file when it starts, so run `sudo systemctl restart peer`"
	}
	if c.login.Target != "" && user == administrator {
		command := "peer setup " + Quote(c.login.setupTarget())
		if c.file != clientcmd.RecommendedHomeFile {
			command += " --kubeconfig " + Quote(c.file)
		}
		return "renew it with `" + command + "`"
	}
	if c.leaf.BasicConstraintsValid && strings.HasSuffix(c.entry, "/"+user) { // see expiry.SignedAt
		return "have an administrator repeat `peer access add " + Quote(user) + "`, and replace the file"
	}
	command := "sudo peer kubeconfig"
	if user != administrator {
		command += " --user " + Quote(user)
		for _, group := range c.leaf.Subject.Organization {
			command += " --group " + Quote(group)
		}
	}
	// An administrator's certificate that the CA's expiry has cut short gets the default again.
	if lifetime := c.leaf.NotAfter.Sub(expiry.SignedAt(c.leaf)); lifetime >= time.Minute && (user != administrator || !c.expiresWithCA()) {
		command += " --for " + roundedDuration(lifetime)
	}
	return "replace the file with the one that `" + command + " -o " + Quote(filepath.Base(c.file)) + "` writes on a node"
}

// setupTarget is the node as `peer setup` takes it.
func (l Login) setupTarget() string {
	if l.Port == "" {
		return l.Target
	}
	at := strings.LastIndex(l.Target, "@") + 1
	return l.Target[:at] + net.JoinHostPort(l.Target[at:], l.Port)
}

// roundedDuration formats a duration of at least a minute as a flag's value, with one unit.
func roundedDuration(d time.Duration) string {
	switch {
	case d >= 48*time.Hour:
		return fmt.Sprintf("%.0fd", math.Round(d.Hours()/24))
	case d >= time.Hour:
		return fmt.Sprintf("%.0fh", math.Round(d.Hours()))
	}
	return fmt.Sprintf("%.0fm", math.Round(d.Minutes()))
}
