package configure

import (
	"context"
	"crypto/tls"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/warning"
	"shoal/peer/state/kept"
	"shoal/peer/wire/setting"
)

// hook is a step of a change of a stored setting. It gets the parsed value.
type hook[T any] func(ctx context.Context, value T, progress func(string)) error

// withHooks runs hooks before and after a value is stored. Either may be nil.
func withHooks[T any](store setting.Store, entry *setting.Value[T], before, after hook[T]) handler {
	return handler{
		get: func(ctx context.Context) (string, error) { return entry.GetText(ctx, store) },
		set: func(ctx context.Context, text string, progress func(string)) error {
			value, err := entry.Parse(text)
			if err == nil && before != nil {
				err = before(ctx, value, progress)
			}
			if err == nil {
				err = entry.Set(ctx, store, value)
			}
			if err == nil && after != nil {
				err = after(ctx, value, progress)
			}
			return err
		},
	}
}

func reportAdoption(_ context.Context, classes []string, progress func(string)) error {
	if len(classes) > 0 {
		progress("every node now serves Ingresses of these classes; stop their former controller, or both controllers will write their status")
	}
	return nil
}

func warnOfSpoofing(_ context.Context, cidrs []string, progress func(string)) error {
	if slices.ContainsFunc(cidrs, func(cidr string) bool { return strings.HasSuffix(cidr, "/0") }) {
		progress(warning.Surprise.Linef("every client can now choose its own address and pass IP allow lists"))
	}
	return nil
}

func warnOfProxyProtocol(ctx context.Context, cidrs []string, progress func(string)) error {
	if err := warnOfSpoofing(ctx, cidrs, progress); err != nil || len(cidrs) == 0 {
		return err
	}
	progress("the gateway now closes connections from these addresses that do not begin with a PROXY header")
	return nil
}

func (s Service) warnOfInvalidCertificate(ctx context.Context, secret string, progress func(string)) error {
	if secret == "" {
		return nil
	}
	if err := s.checkCertificate(ctx, secret); err != nil {
		progress(warning.Unavailable.Linef("the default certificate is not served until its Secret is valid: %s", err.Error()))
	}
	return nil
}

func (s Service) checkCertificate(ctx context.Context, secret string) error {
	serving, err := s.Serving()
	if err != nil {
		return err
	}
	namespace, name, _ := strings.Cut(secret, "/")
	found, err := serving.Client.CoreV1().Secrets(namespace).Get(ctx, name, metav1.GetOptions{})
	if err == nil {
		_, err = tls.X509KeyPair(found.Data[corev1.TLSCertKey], found.Data[corev1.TLSPrivateKeyKey])
	}
	return err
}

func (s Service) applyKeepDeleted(ctx context.Context, keep time.Duration, progress func(string)) error {
	if keep == 0 {
		return kept.Drop(ctx, s.Host, func(kept.Secret) bool { return true })
	}
	history, err := setting.HistoryRetention.Get(ctx, s.Records)
	if err == nil && history < keep {
		progress(fmt.Sprintf("peer undo also needs the history, and %s is shorter than this", setting.HistoryRetention.Name))
	}
	return err
}
