package volumes

import (
	"context"
	"encoding/pem"
	"strings"
	"testing"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestTrustBundles(t *testing.T) {
	anchor := func(text string) string {
		return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: []byte(text)}))
	}
	bundle := func(name, signer, label, text string) certificatesv1.ClusterTrustBundle {
		return certificatesv1.ClusterTrustBundle{
			ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"stage": label}}, Spec: certificatesv1.ClusterTrustBundleSpec{SignerName: signer, TrustBundle: text},
		}
	}
	m := newManager(t, &world{})
	m.cfg.Objects.ClusterTrustBundles = func(context.Context) ([]certificatesv1.ClusterTrustBundle, error) {
		return []certificatesv1.ClusterTrustBundle{
			bundle("plain", "", "", "a comment\n"+anchor("z")+anchor("y")), bundle("x:s:1", "x/s", "live", anchor("b")+anchor("a")),
			bundle("x:s:2", "x/s", "live", anchor("b")), bundle("x:s:3", "x/s", "old", anchor("c")),
		}, nil
	}
	selects := func(label string) *metav1.LabelSelector {
		return &metav1.LabelSelector{MatchLabels: map[string]string{"stage": label}}
	}
	for name, test := range map[string]struct {
		projection corev1.ClusterTrustBundleProjection
		want, err  string
	}{
		"by name": {corev1.ClusterTrustBundleProjection{Name: new("plain")}, anchor("y") + anchor("z"), ""},
		"by signer": {corev1.ClusterTrustBundleProjection{SignerName: new("x/s"), LabelSelector: selects("live")},
			anchor("a") + anchor("b"), ""},
		"all of a signer": {corev1.ClusterTrustBundleProjection{SignerName: new("x/s"), LabelSelector: &metav1.LabelSelector{}},
			anchor("a") + anchor("b") + anchor("c"), ""},
		"no selector":         {corev1.ClusterTrustBundleProjection{SignerName: new("x/s")}, "", "matched zero ClusterTrustBundles"},
		"absent":              {corev1.ClusterTrustBundleProjection{Name: new("none")}, "", `"none" not found`},
		"absent and optional": {corev1.ClusterTrustBundleProjection{Name: new("none"), Optional: new(true)}, "", ""},
	} {
		test.projection.Path = "ca.pem"
		pod := newPod("p", volume("v", corev1.VolumeSource{Projected: &corev1.ProjectedVolumeSource{Sources: []corev1.VolumeProjection{{ClusterTrustBundle: &test.projection}}}}))
		if _, err := m.Prepare(t.Context(), pod); (err == nil) != (test.err == "") || err != nil && !strings.Contains(err.Error(), test.err) {
			t.Errorf("%s: %v", name, err)
		}
		if test.err == "" {
			if got := read(t, prepared(t, m, pod)["v"].HostPath, "ca.pem"); got != test.want {
				t.Errorf("%s: %q", name, got)
			}
		}
	}
}
