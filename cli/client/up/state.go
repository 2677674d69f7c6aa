package up

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"

	"github.com/google/go-containerregistry/pkg/authn"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/cli/client/compose"
	"shoal/internal/rules/annotations"
)

// state is what one `peer up` of a Compose project leaves for the next, on any machine. It is a Secret of the release, so it is committed and
// rolled back with the objects that it describes.
type state struct {
	Salt string `json:"salt"`
	// Images are by "image REFERENCE PLATFORM", "build SERVICE" and "upload NAME".
	Images map[string]pinned `json:"images,omitempty"`
	// Logins are by registry.
	Logins map[string]authn.AuthConfig `json:"logins,omitempty"`
	// Owner is what the owner of the Compose file becomes in containers.
	Owner *annotations.Owner `json:"owner,omitempty"`

	stored string // as it was read; empty for a new state
}

// pinned is an image at one digest.
type pinned struct {
	compose.Image
	// Origin is the pin in another registry, if Reference names a copy of that.
	Origin string `json:"origin,omitempty"`
	// Input identifies what a build or an upload was made from, or the platforms of a copy.
	Input string `json:"input,omitempty"`
	// Private names the registry if the image needs a login.
	Private string `json:"private,omitempty"`
}

const stateKey = "state"

func stateName(release string) string      { return release + "-compose" }
func pullSecretName(release string) string { return release + "-registry-login" }

// readState returns a new state if the release has none.
func (t *target) readState(ctx context.Context) (state, error) {
	s := state{Salt: rand.Text()}
	secret, err := t.api.CoreV1().Secrets(t.namespace).Get(ctx, stateName(t.release), metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return s, nil
	case err != nil:
		return s, err
	case secret.Labels[compose.ProjectLabel] != t.release || json.Unmarshal(secret.Data[stateKey], &s) != nil:
		return s, fmt.Errorf("the Secret %s is not the state of this project: delete it, or choose another project name with -p", secret.Name)
	}
	s.stored = string(secret.Data[stateKey])
	return s, nil
}

// secrets returns the state's own Secret, and the pull secret if there are logins.
func (s state) secrets(release string) ([]compose.Object, error) {
	var objects []compose.Object
	add := func(name string, kind corev1.SecretType, key string, value any) error {
		data, err := json.Marshal(value)
		objects = append(objects, compose.Object{Source: "images", Object: &corev1.Secret{
			TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Secret"},
			ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{compose.ProjectLabel: release}},
			Type:       kind, Data: map[string][]byte{key: data},
		}})
		return err
	}
	if err := add(stateName(release), corev1.SecretTypeOpaque, stateKey, s); err != nil || len(s.Logins) == 0 {
		return objects, err
	}
	err := add(pullSecretName(release), corev1.SecretTypeDockerConfigJson, corev1.DockerConfigJsonKey, map[string]any{"auths": s.Logins})
	return objects, err
}
