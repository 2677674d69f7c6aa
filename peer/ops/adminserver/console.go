package adminserver

import (
	"context"
	"fmt"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	appliedcore "k8s.io/client-go/applyconfigurations/core/v1"
	applied "k8s.io/client-go/applyconfigurations/networking/v1"

	"shoal/internal/moment"
	"shoal/peer/network/gateway/compile"
	"shoal/peer/ops/adminapi"
	"shoal/peer/ops/console/sso"
	"shoal/peer/state/records"
)

// pageIngress, in kube-system, gives the page its name. The Secret of its certificate is named the same.
const pageIngress = "shoal-ui"

// leastPast is the smallest size of the history: it has to hold the state of the cluster, and some of its changes.
const leastPast = 16 << 20

// console are the settings of what people see and are told. Those that lie in objects are known where there is an API.
func (s Settings) console(ctx context.Context) (map[string]string, error) {
	past, err := s.Records.Past(ctx)
	if err != nil {
		return nil, err
	}
	values := map[string]string{adminapi.SettingPastSize: resource.NewQuantity(past.Bytes, resource.BinarySI).String()}
	values[adminapi.SettingPastAge] = retentionText(past.Age)
	if _, err := s.serving(); err != nil {
		for _, name := range []string{adminapi.SettingPageHost, adminapi.SettingWebhook, adminapi.SettingMail,
			adminapi.SettingHeartbeat, adminapi.SettingClusterName} {
			values[name] = "(not known here)"
		}
		return values, nil
	}
	config, err := s.notifyConfig(ctx)
	if err != nil {
		return nil, err
	}
	if values[adminapi.SettingClusterName] = config.cluster; config.heartbeat != nil {
		values[adminapi.SettingHeartbeat] = config.heartbeat.String()
	}
	for name, receiver := range config.receivers {
		values[name] = receiver.String()
	}
	values[adminapi.SettingPageHost], err = s.PageHost(ctx)
	return values, err
}

// PageHost is the name under which the page is served, "" if it has none.
func (p *Peer) PageHost(ctx context.Context) (string, error) {
	serving, err := p.serving()
	if err != nil {
		return "", err
	}
	ingress, err := serving.Client.NetworkingV1().Ingresses(metav1.NamespaceSystem).Get(ctx, pageIngress, metav1.GetOptions{ResourceVersion: "0"})
	if apierrors.IsNotFound(err) || err == nil && len(ingress.Spec.Rules) == 0 {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	return ingress.Spec.Rules[0].Host, nil
}

// OIDCSettings is the data of the Secret with the web UI's OIDC client settings, or nil if it does not exist.
func (p *Peer) OIDCSettings(ctx context.Context) (map[string][]byte, error) {
	serving, err := p.serving()
	if err != nil {
		return nil, err
	}
	secret, err := serving.Client.CoreV1().Secrets(metav1.NamespaceSystem).Get(ctx, sso.SecretName, metav1.GetOptions{ResourceVersion: "0"})
	if apierrors.IsNotFound(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return secret.Data, nil
}

func (s Settings) setPageHost(ctx context.Context, host string, progress func(string)) error {
	serving, err := s.serving()
	if err != nil {
		return err
	}
	ingresses := serving.Client.NetworkingV1().Ingresses(metav1.NamespaceSystem)
	if host == off {
		if err := ingresses.Delete(ctx, pageIngress, metav1.DeleteOptions{}); !apierrors.IsNotFound(err) {
			return err
		}
		return nil
	}
	if host = strings.ToLower(strings.TrimSuffix(host, ".")); len(validation.IsDNS1123Subdomain(host)) > 0 {
		return fmt.Errorf("%s must be a name such as cluster.example.com, or off, not %q", adminapi.SettingPageHost, host)
	}
	api := appliedcore.TypedLocalObjectReference().WithAPIGroup(compile.APIBackendGroup).WithKind(compile.APIBackendKind).WithName("peers")
	path := applied.HTTPIngressPath().WithPath("/").WithPathType(networkingv1.PathTypePrefix).WithBackend(applied.IngressBackend().WithResource(api))
	ingress := applied.Ingress(pageIngress, metav1.NamespaceSystem).WithAnnotations(map[string]string{
		"nginx.ingress.kubernetes.io/force-ssl-redirect": "true", // a token must not go over plain HTTP
	}).WithSpec(applied.IngressSpec().WithIngressClassName("shoal").
		WithTLS(applied.IngressTLS().WithHosts(host).WithSecretName(pageIngress)).
		WithRules(applied.IngressRule().WithHost(host).WithHTTP(applied.HTTPIngressRuleValue().WithPaths(path))))
	if _, err := ingresses.Apply(ctx, ingress, metav1.ApplyOptions{FieldManager: "peer-set", Force: true}); err != nil {
		return err
	}
	progress("every node now serves https://" + host + "/ui/ and the API: point the DNS name at some of the nodes")
	if certifying, err := s.certifying(ctx); err == nil && certifying[adminapi.SettingEmail] == "" {
		progress("it needs a certificate: set " + adminapi.SettingEmail + " to order one automatically, or create the Secret " +
			"kube-system/" + pageIngress)
	}
	return nil
}

func (s Settings) setPastAge(ctx context.Context, value string) error {
	age, err := moment.Duration(value)
	if err != nil && value != off {
		return fmt.Errorf("%s must be a duration such as 7d or 36h, or off, not %q", adminapi.SettingPastAge, value)
	}
	return s.Records.ChangePast(ctx, func(past *records.Past) { past.Age = age })
}

func (s Settings) setPastSize(ctx context.Context, value string) error {
	size, err := resource.ParseQuantity(strings.TrimSuffix(value, "B"))
	if err != nil || size.Value() < leastPast {
		return fmt.Errorf("%s must be a size of at least %dMi, such as 2Gi, not %q", adminapi.SettingPastSize, leastPast>>20, value)
	}
	return s.Records.ChangePast(ctx, func(past *records.Past) { past.Bytes = size.Value() })
}
