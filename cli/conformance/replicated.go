package main

import (
	"context"
	_ "embed" // the driver's description
	"os"
	"path/filepath"

	"shoal/cli/lab"
)

//go:embed replicated.yaml
var replicatedDriver []byte

const oneCopy = `{apiVersion: storage.k8s.io/v1, kind: VolumeAttributesClass, metadata: {name: one-copy}, driverName: replicated.shoal.io,
  parameters: {copies: "1"}}`

// describeDriver returns the file by which the suite has the specs "External Storage", and makes what that names.
func describeDriver(ctx context.Context, l *lab.Lab) (string, error) {
	description, class := filepath.Join(l.Dir, "replicated.yaml"), filepath.Join(l.Dir, "one-copy.yaml")
	for path, text := range map[string][]byte{description: replicatedDriver, class: []byte(oneCopy)} {
		if err := os.WriteFile(path, text, 0o600); err != nil {
			return "", err
		}
	}
	_, err := l.Peers[0].Command(ctx, "apply", "-f", class)
	return description, err
}
