package e2e

import (
	"context"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"strings"
	"testing"

	"shoal/internal/testkit/polling"
	"shoal/internal/testkit/safety"
	"shoal/sim/lab"
)

// namesServed leads two names to the Deployment web, one by an Ingress with a certificate and one by the Gateway API, and asks every peer for both.
func namesServed(t *testing.T, c *cluster) {
	authority, chain, key, err := lab.TestAuthority("shop.example.test")
	if err != nil {
		t.Fatal(err)
	}
	encode := base64.StdEncoding.EncodeToString
	c.apply(t, mesh, fmt.Sprintf(`{apiVersion: v1, kind: Secret, type: kubernetes.io/tls, metadata: {name: shop}, data: {tls.crt: %s, tls.key: %s}}
---
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: shop}, spec: {tls: [{hosts: [shop.example.test], secretName: shop}], rules: [
  {host: shop.example.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {name: http}}}}, {path: /gone, pathType: Exact, backend: {service: {name: gone, port: {number: 80}}}}]}}]}}
---
{apiVersion: v1, kind: Secret, metadata: {name: users}, stringData: {auth: "anna:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ="}}
---
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: old, annotations: {nginx.ingress.kubernetes.io/auth-type: basic,
  nginx.ingress.kubernetes.io/auth-secret: users, nginx.ingress.kubernetes.io/rewrite-target: /$1,
  nginx.ingress.kubernetes.io/configuration-snippet: "more_set_headers x;"}}, spec: {ingressClassName: nginx, rules: [{host: old.example.test,
  http: {paths: [{path: /old/(.*), pathType: ImplementationSpecific, backend: {service: {name: web, port: {name: http}}}}]}}]}}
---
{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: shop}, spec: {gatewayClassName: shoal, listeners: [{name: http, port: 80, protocol: HTTP}]}}
---
{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: shop}, spec: {parentRefs: [{name: shop}], hostnames: [api.example.test], rules: [{backendRefs: [{name: web, port: 80}]}]}}
---
{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: stray}, spec: {parentRefs: [{name: lost}]}}
`, encode(chain), encode(key)))
	asks := func(address, url string, authority *x509.CertPool) {
		t.Helper()
		polling.Until(t, often, soon, url+" at "+address, func(ctx context.Context) error {
			body, err := c.Outside.FetchFrom(ctx, address, url, authority)
			if err == nil && !strings.Contains(body, "first") {
				err = fmt.Errorf("it answers %q", body)
			}
			return err
		})
	}
	for _, peer := range c.Peers {
		for _, address := range []string{peer.Address, peer.Second.String()} {
			asks(address, "http://shop.example.test/", nil)
			asks(address, "https://shop.example.test/", authority)
			asks(address, "http://api.example.test/", nil)
		}
	}
	// A class that ingress-nginx had is taken over, with its guards.
	if _, err := c.Peers[0].Command(t.Context(), "set", "ingress-classes", "nginx"); err != nil {
		t.Fatal(err)
	}
	for _, peer := range c.Peers {
		asks(peer.Address, "http://anna:secret@old.example.test/old/", nil)
		_, err := c.Outside.FetchFrom(t.Context(), peer.Address, "http://old.example.test/old/", nil)
		if err == nil || !strings.Contains(err.Error(), "401") {
			t.Error(safety.Exposure.Errorf("without a password %s answers: %v", peer.Name, err))
		}
	}
	polling.Until(t, often, soon, "the objects say where and what", func(context.Context) error {
		for _, want := range [][]string{
			{"get ingress shop", "shoal", c.Peers[0].Address}, {"get gateway shop", "True", c.Peers[0].Address},
			{"get ingress shop -o yaml", c.Peers[2].Second.String()}, {"get gateway shop -o yaml", c.Peers[2].Second.String()},
			{"get events", "there is no Service mesh/gone", "there is no Gateway mesh/lost", "snippets are not supported: configuration-snippet"},
			{"get httproute shop -o yaml", "shoal.io/gateway", "ResolvedRefs"},
		} {
			out, err := c.try(t.Context(), "", tools.kubectl, append([]string{"-n", mesh}, strings.Fields(want[0])...)...)
			if err != nil {
				return err
			}
			for _, text := range want[1:] {
				if !strings.Contains(out, text) {
					return fmt.Errorf("%s has no %q: %s", want[0], text, out)
				}
			}
		}
		return nil
	})
	c.kubectl(t, "-n", mesh, "delete", "ingress/shop", "ingress/old", "secret/users", "gateway/shop", "httproute/shop", "httproute/stray",
		"secret/shop")
}
