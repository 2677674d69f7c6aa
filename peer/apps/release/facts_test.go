package release

import (
	"testing"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/peer/wire/releaseapi"
)

func TestOneForeignIngressShowsThatTheGatewayIsAwaited(t *testing.T) {
	waiting := func(namespace, class string) networkingv1.Ingress {
		return networkingv1.Ingress{
			ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: "web"},
			Spec:       networkingv1.IngressSpec{IngressClassName: &class},
		}
	}
	all := []networkingv1.Ingress{waiting("blog", "nginx"), waiting("shop", "shoal"), waiting("wiki", "shoal")}
	visible := (&session{namespace: "proxy"}).visibleIngresses(all, nil)
	if len(visible) != 1 || !releaseapi.AwaitsGateway(&visible[0]) || visible[0].Namespace != "" || visible[0].Name != "" {
		t.Errorf("visible are %+v, want one unnamed Ingress that awaits the gateway", visible)
	}
}
