package adminserver

import (
	"context"
	"fmt"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/consensus"
	"shoal/internal/guest"
	"shoal/peer/ops/adminapi"
)

func (s Settings) guestNamespaces(ctx context.Context) (map[string]string, error) {
	setting, err := s.Records.GuestNamespaces(ctx, consensus.Local)
	return map[string]string{adminapi.SettingGuestNamespaces: setting.String()}, err
}

// setGuestNamespaces also says which namespaces lose their guests, because a mistyped selector is a valid one.
func (s Settings) setGuestNamespaces(ctx context.Context, value string, progress func(string)) error {
	if value == auto {
		value = guest.DefaultNamespaces
	}
	next, err := guest.ParseNamespaces(value)
	if err != nil {
		return fmt.Errorf("%s: %w", adminapi.SettingGuestNamespaces, err)
	}
	before, _ := s.Records.GuestNamespaces(ctx, consensus.Local) // an unreadable value must stay replaceable
	if err := s.Records.SetGuestNamespaces(ctx, next); err != nil {
		return err
	}
	serving, err := s.serving()
	if err != nil {
		return nil //nolint:nilerr // a witness has no API to tell more
	}
	namespaces, err := serving.Client.CoreV1().Namespaces().List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("the setting is stored, but the namespaces could not be listed: %w", err)
	}
	var selected int
	var dropped []string
	for _, namespace := range namespaces.Items {
		if next.Selects(namespace.Labels) {
			selected++
		} else if before.Selects(namespace.Labels) {
			dropped = append(dropped, namespace.Name)
		}
	}
	progress(fmt.Sprintf("%d of %d namespaces may run pods on guests", selected, len(namespaces.Items)))
	if len(dropped) > 0 {
		progress("pods of these namespaces are evicted from guests: " + strings.Join(dropped, ", "))
	}
	return nil
}
