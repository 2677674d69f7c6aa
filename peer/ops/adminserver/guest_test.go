package adminserver

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"

	"shoal/peer/node"
	"shoal/peer/ops/adminapi"
)

func TestGuestProblemsStayShort(t *testing.T) {
	guests := []adminapi.PeerStatus{{Name: "well", State: "alive"}, {Name: "upgrading", State: "failed", Restarting: true}}
	if got := guestProblems(guests); len(got) > 0 {
		t.Errorf("without a lost guest: %q", got)
	}
	guests = append(guests, adminapi.PeerStatus{Name: "shop", State: "failed"})
	if got := guestProblems(guests); len(got) != 1 || !strings.HasPrefix(got[0], "shop is unreachable (") {
		t.Errorf("with one: %q", got)
	}
	for i := range 499 {
		guests = append(guests, adminapi.PeerStatus{Name: fmt.Sprint("shop-", i), State: "failed"})
	}
	if got := guestProblems(guests); len(got) != 2 || len(got[0]) > 300 || !strings.HasPrefix(got[1], "490 more guests are unreachable") {
		t.Errorf("with 500: %q", got)
	}
}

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
