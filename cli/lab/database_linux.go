package lab

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"shoal/examples"
)

// LoadPostgres gives every peer [PostgresImage], and returns its archive. Error: ErrNoPostgres.
func (l *Lab) LoadPostgres(ctx context.Context) (archive string, err error) {
	archive = filepath.Join(l.Dir, "postgres.tar")
	if err := WritePostgresImage(ctx, archive); err != nil {
		return "", err
	}
	group, ctx := errgroup.WithContext(ctx)
	for _, peer := range l.Peers {
		group.Go(func() error {
			_, err := peer.Command(ctx, "image", "import", archive)
			return err
		})
	}
	return archive, group.Wait()
}

// Database is examples/postgres.yaml in a lab. Its clients are this machine's psql and pgbench, on the lab's hosts.
type Database struct {
	Lab       *Lab
	Namespace string
	// Address is that of its Service.
	Address string
}

// Names in the example.
const (
	DatabasePod   = "postgres-0"
	DatabaseClaim = "data-postgres-0"
)

// StartDatabase applies the example with pairs of old and new text, after [Lab.LoadPostgres], and returns when it answers.
func (l *Lab) StartDatabase(ctx context.Context, namespace string, changes ...string) (*Database, error) {
	manifest := filepath.Join(l.Dir, "postgres-"+namespace+".yaml")
	text := strings.NewReplacer(append(changes, "postgres:17-alpine", PostgresImage)...).Replace(examples.PostgresManifest)
	if err := os.WriteFile(manifest, []byte(text), 0o600); err != nil {
		return nil, err
	}
	peer, err := l.Living(0)
	if err != nil {
		return nil, err
	}
	if _, err := peer.Command(ctx, "apply", "-n", namespace, "-f", manifest); err != nil {
		return nil, err
	}
	db := &Database{Lab: l, Namespace: namespace}
	if db.Address, err = peer.Command(ctx, "get", "-n", namespace, "service", "postgres", "-o", "jsonpath={.spec.clusterIP}"); err != nil {
		return nil, err
	}
	_, err = db.Ask(ctx, "create table if not exists ledger (n bigint primary key, filler text)")
	return db, err
}

// Living is a peer whose process runs, the first from a place on.
func (l *Lab) Living(from int) (*Peer, error) {
	for i := range l.Peers {
		if peer := l.Peers[(from+i)%len(l.Peers)]; peer.Pid() != 0 {
			return peer, nil
		}
	}
	return nil, errors.New("no peer is alive")
}

// client is that of a peer that lives.
func (l *Lab) client(from int) (kubernetes.Interface, error) {
	peer, err := l.Living(from)
	if err != nil {
		return nil, err
	}
	return l.ClientOf(slices.Index(l.Peers, peer))
}

// Host is the peer on which the database runs now.
func (db *Database) Host(ctx context.Context) (*Peer, error) {
	client, err := db.Lab.client(0)
	if err != nil {
		return nil, err
	}
	pod, err := client.CoreV1().Pods(db.Namespace).Get(ctx, DatabasePod, metav1.GetOptions{})
	if err != nil {
		return nil, err
	}
	for _, peer := range db.Lab.Peers {
		if peer.Name == pod.Spec.NodeName {
			return peer, nil
		}
	}
	return nil, errors.New("the database has no host")
}

// Copies is what a claim says of its volume's.
func (l *Lab) Copies(ctx context.Context, namespace, claim string) (healthy bool, message string, err error) {
	client, err := l.client(0)
	if err != nil {
		return false, "", err
	}
	stored, err := client.CoreV1().PersistentVolumeClaims(namespace).Get(ctx, claim, metav1.GetOptions{})
	if err != nil {
		return false, "", err
	}
	for _, c := range stored.Status.Conditions {
		if c.Type == "Replicated" {
			return c.Status == corev1.ConditionTrue, c.Message, nil
		}
	}
	return false, "the claim has no replica status", nil
}

// AwaitCopies returns when all copies of a claim's volume are in sync.
func (l *Lab) AwaitCopies(ctx context.Context, namespace, claim string) error {
	for {
		healthy, message, err := l.Copies(ctx, namespace, claim)
		if healthy {
			return nil
		}
		select {
		case <-ctx.Done():
			return errors.Join(fmt.Errorf("the volume of %s/%s: %s", namespace, claim, message), err)
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// Command is one of PostgreSQL's clients, not yet started, with the database in its environment.
func (db *Database) Command(ctx context.Context, program string, args ...string) *exec.Cmd {
	root, bin, _ := findPostgres() // the image was made of them
	command := exec.CommandContext(ctx, filepath.Join(root, bin, program), args...)
	command.Env = []string{"PGHOST=" + db.Address, "PGUSER=postgres", "PGPASSWORD=choose-one", "PGSSLMODE=disable", "PGCONNECT_TIMEOUT=2"}
	return command
}

// Run runs a client on a peer's host, and returns what it printed.
func (db *Database) Run(ctx context.Context, on *Peer, program string, args ...string) (string, error) {
	command := db.Command(ctx, program, args...)
	var out, complaint bytes.Buffer
	command.Stdout, command.Stderr = &out, &complaint
	err := on.Host.Do(command.Start)
	if err == nil {
		err = command.Wait()
	}
	if err != nil {
		return out.String(), fmt.Errorf("%s: %w: %s", program, err, strings.TrimSpace(complaint.String()))
	}
	return out.String(), nil
}

// askLimit bounds how long a database may take to come up.
const askLimit = 2 * time.Minute

// Ask tries a statement until it is answered.
func (db *Database) Ask(ctx context.Context, statement string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, askLimit)
	defer cancel()
	var last error
	for attempt := 0; ctx.Err() == nil; attempt++ {
		peer, err := db.Lab.Living(attempt)
		if err == nil {
			var out string
			if out, err = db.Run(ctx, peer, "psql", "-XqAt", "-c", statement); err == nil {
				return strings.TrimSpace(out), nil
			}
		}
		if ctx.Err() == nil {
			last = err
		}
		time.Sleep(100 * time.Millisecond)
	}
	return "", errors.Join(errors.New("the database is not responding"), last)
}
