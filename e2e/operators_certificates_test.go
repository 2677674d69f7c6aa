//go:build operators

package e2e

import (
	"fmt"
	"path/filepath"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// certManagerIssues has a certificate issued that a pod mounts, and one refused by the webhook.
func certManagerIssues(t *testing.T) {
	program := compiled(t, "./certmanager")
	dir, version := source(t, "github.com/cert-manager/cert-manager")
	c := openFor(t, 1, "cert-manager")
	for _, part := range []string{"controller", "webhook", "cainjector"} {
		c.loadProgram(t, "quay.io/jetstack/cert-manager-"+part+":"+version, "/program", program, part)
	}
	c.loadProgram(t, "quay.io/jetstack/cert-manager-startupapicheck:"+version, "/program", program) // the chart says check
	packed := t.TempDir()
	c.helm(t, "package", filepath.Join(dir, "deploy/charts/cert-manager"), "--version", version, "--app-version", version, "--destination", packed)
	c.helm(t, "install", "cert-manager", filepath.Join(packed, "cert-manager-"+version+".tgz"), "-n", "cert-manager", "--set", "crds.enabled=true")

	ns := c.namespace(t, "certified")
	c.apply(t, ns, fmt.Sprintf(`
{apiVersion: cert-manager.io/v1, kind: Issuer, metadata: {name: self}, spec: {selfSigned: {}}}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: site}
spec: {secretName: site, dnsNames: [site.example], issuerRef: {name: self}}
---
apiVersion: v1
kind: Pod
metadata: {name: site}
spec:
  restartPolicy: Never
  containers: [{name: main, image: %s, command: [cat, /tls/tls.crt, /tls/tls.key], volumeMounts: [{name: tls, mountPath: /tls}]}]
  volumes: [{name: tls, secret: {secretName: site}}]
`, testImage))
	c.podIs(t, ns, "site", "over", func(pod *corev1.Pod) bool { return pod.Status.Phase == corev1.PodSucceeded })
	wants(t, c.kubectl(t, "-n", ns, "logs", "site"), "BEGIN CERTIFICATE", "PRIVATE KEY")
	wants(t, c.kubectl(t, "-n", ns, "get", "certificate", "site"), "True")
	c.refused(t, "{apiVersion: cert-manager.io/v1, kind: Certificate, metadata: {name: none}, spec: {secretName: none, issuerRef: {name: self}}}",
		[]string{"admission webhook", "at least one"}, "-n", ns, "create", "-f", "-")
}
