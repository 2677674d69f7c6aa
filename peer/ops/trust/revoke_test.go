package trust

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"

	"shoal/peer/node"
)

func TestRevocationListsLocalVolumes(t *testing.T) {
	volume := func(name, host string) *corev1.PersistentVolume {
		claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "edge", Name: name}}
		return node.LocalVolume(name, "/data/"+name, host, claim, &storagev1.StorageClass{})
	}
	var said []string
	listLocalVolumes(t.Context(), fake.NewClientset(volume("db", "g"), volume("other", "h")), "g", func(line string) { said = append(said, line) })
	if len(said) != 2 || said[1] != "    edge/db in /data/db" {
		t.Errorf("%q", said)
	}
}
