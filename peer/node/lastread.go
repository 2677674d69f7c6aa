package node

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/component-helpers/storage/ephemeral"

	"shoal/internal/atomicfile"
	"shoal/internal/sleep"
	"shoal/runtime/engine"
)

// The resources that lastRead holds.
const (
	configMaps      = "configmaps"
	secrets         = "secrets"
	claims          = "persistentvolumeclaims"
	claimedVolumes  = "persistentvolumes"
	serviceAccounts = "serviceaccounts"
	runtimeClasses  = "runtimeclasses"
)

// absent stands for an object that does not exist: a pod whose optional ConfigMap is missing starts without a feeder, too.
var absent = json.RawMessage("null")

// lastRead holds the objects that a guest's pods refer to, as they were last read, so that containers restart without a feeder. All but Secrets are
// also in a file, for a reboot. A full peer reads its replicas instead.
type lastRead struct {
	file    string
	log     *slog.Logger
	changed signal

	mu      sync.Mutex
	objects map[string]json.RawMessage // by objectKey
	saved   []byte
}

func objectKey(resource, namespace, name string) string {
	return resource + "/" + namespace + "/" + name
}

func openLastRead(file string, log *slog.Logger) *lastRead {
	l := &lastRead{file: file, log: log, changed: newSignal(), objects: map[string]json.RawMessage{}}
	var objects map[string]json.RawMessage
	text, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(text, &objects)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("cannot read the saved ConfigMaps and claims: pods that use them wait for a full peer", "file", file, "error", err)
	}
	maps.Copy(l.objects, objects)
	l.saved, _ = json.Marshal(l.objects) // cannot fail: the values were just parsed as JSON
	return l
}

// behind wraps api's getters so that they fall back to the last result when the feeder is unreachable.
func (l *lastRead) behind(api engine.Objects) engine.Objects {
	objects := api
	objects.ConfigMap = remembering(l, configMaps, api.ConfigMap)
	objects.Secret = remembering(l, secrets, api.Secret)
	objects.PersistentVolumeClaim = remembering(l, claims, api.PersistentVolumeClaim)
	objects.ServiceAccount = remembering(l, serviceAccounts, api.ServiceAccount)
	objects.PersistentVolume = rememberingByName[corev1.PersistentVolume](l, claimedVolumes, api.PersistentVolume)
	objects.RuntimeClass = rememberingByName[nodev1.RuntimeClass](l, runtimeClasses, api.RuntimeClass)
	return objects
}

func rememberingByName[T any](l *lastRead, resource string, get func(context.Context, string) (*T, error)) func(context.Context, string) (*T, error) {
	read := remembering(l, resource, func(ctx context.Context, _, name string) (*T, error) { return get(ctx, name) })
	return func(ctx context.Context, name string) (*T, error) { return read(ctx, "", name) }
}

func remembering[T any](l *lastRead, resource string,
	get func(ctx context.Context, namespace, name string) (*T, error),
) func(ctx context.Context, namespace, name string) (*T, error) {
	return func(ctx context.Context, namespace, name string) (*T, error) {
		key := objectKey(resource, namespace, name)
		object, err := get(ctx, namespace, name)
		switch {
		case err == nil:
			if text, err := json.Marshal(object); err == nil {
				l.set(key, text)
			}
			return object, nil
		case apierrors.IsNotFound(err):
			l.set(key, absent)
			return nil, err
		case apierrors.IsForbidden(err), ctx.Err() != nil:
			return nil, err
		}
		l.mu.Lock()
		text := l.objects[key]
		l.mu.Unlock()
		var last *T
		if json.Unmarshal(text, &last) != nil {
			return nil, unreachable(err)
		}
		if last == nil {
			return nil, apierrors.NewNotFound(schema.GroupResource{Resource: resource}, name)
		}
		return last, nil
	}
}

func (l *lastRead) set(key string, text json.RawMessage) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !bytes.Equal(l.objects[key], text) {
		l.objects[key] = text
		l.changed.give()
	}
}

// keepOnly forgets what no pod refers to, and saves the rest.
func (l *lastRead) keepOnly(pods []*corev1.Pod) error {
	used := map[string]bool{}
	for _, pod := range pods {
		visitReferences(pod, func(resource, namespace, name string) { used[objectKey(resource, namespace, name)] = true })
	}
	l.mu.Lock()
	for key, text := range l.objects {
		var claim corev1.PersistentVolumeClaim
		if used[key] && strings.HasPrefix(key, claims+"/") && json.Unmarshal(text, &claim) == nil {
			used[objectKey(claimedVolumes, "", claim.Spec.VolumeName)] = true
		}
	}
	maps.DeleteFunc(l.objects, func(key string, _ json.RawMessage) bool { return !used[key] })
	public := maps.Clone(l.objects)
	l.mu.Unlock()
	maps.DeleteFunc(public, func(key string, _ json.RawMessage) bool { return strings.HasPrefix(key, secrets+"/") })
	text, err := json.Marshal(public)
	if err != nil || bytes.Equal(text, l.saved) {
		return err
	}
	if err = os.MkdirAll(filepath.Dir(l.file), 0o700); err == nil {
		err = atomicfile.Write(l.file, text, atomicfile.Durable)
	}
	if err == nil {
		l.saved = text
	}
	return err
}

const (
	// saveAfter batches the reads of pods that start together into one save.
	saveAfter = time.Second
	// forgetEvery is how long the objects of a deleted pod are held at most.
	forgetEvery = time.Minute
)

// keepLastRead prunes and saves a guest's objects until ctx ends.
func (n *Node) keepLastRead(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-n.agent.Adopted(): // until then, the running pods are not known
	}
	l := n.client.guest.lastRead
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-l.changed:
			_ = sleep.For(ctx, saveAfter) // a peer that stops saves at once
		case <-time.After(forgetEvery):
		}
		if err := l.keepOnly(slices.Concat(n.agent.Pods(), n.bound.all())); err != nil {
			l.log.Warn("cannot save the pods' ConfigMaps and claims: after a reboot, pods that use them wait for a full peer", "error", err)
		}
	}
	return nil
}

// visitReferences names the objects that the agent reads for a pod.
func visitReferences(pod *corev1.Pod, visit func(resource, namespace, name string)) {
	own := func(resource, name string) { visit(resource, pod.Namespace, name) }
	own(serviceAccounts, pod.Spec.ServiceAccountName)
	if class := pod.Spec.RuntimeClassName; class != nil {
		visit(runtimeClasses, "", *class)
	}
	for _, secret := range pod.Spec.ImagePullSecrets {
		own(secrets, secret.Name)
	}
	for i := range pod.Spec.Volumes {
		switch v := &pod.Spec.Volumes[i]; {
		case v.ConfigMap != nil:
			own(configMaps, v.ConfigMap.Name)
		case v.Secret != nil:
			own(secrets, v.Secret.SecretName)
		case v.PersistentVolumeClaim != nil:
			own(claims, v.PersistentVolumeClaim.ClaimName)
		case v.Ephemeral != nil:
			own(claims, ephemeral.VolumeClaimName(pod, v))
		case v.Projected != nil:
			for _, source := range v.Projected.Sources {
				if source.ConfigMap != nil {
					own(configMaps, source.ConfigMap.Name)
				} else if source.Secret != nil {
					own(secrets, source.Secret.Name)
				}
			}
		}
	}
	for _, container := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		for _, from := range container.EnvFrom {
			if from.ConfigMapRef != nil {
				own(configMaps, from.ConfigMapRef.Name)
			} else if from.SecretRef != nil {
				own(secrets, from.SecretRef.Name)
			}
		}
		for _, env := range container.Env {
			if from := env.ValueFrom; from != nil && from.ConfigMapKeyRef != nil {
				own(configMaps, from.ConfigMapKeyRef.Name)
			} else if from != nil && from.SecretKeyRef != nil {
				own(secrets, from.SecretKeyRef.Name)
			}
		}
	}
}
