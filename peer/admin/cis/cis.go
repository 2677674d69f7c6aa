// Package cis checks a running peer against the CIS Kubernetes Benchmark. The item numbers are the benchmark's; the wording is not. Nothing is
// changed: requests that would write are dry runs.
//
// [Facts] supplies the inputs; each item carries its own check.
package cis

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"k8s.io/client-go/kubernetes"

	"shoal/peer/wire/finding"
)

// Benchmark is the version whose numbers are used.
const Benchmark = "CIS Kubernetes Benchmark 1.12"

// The results of an audit.
type (
	// State is [finding.State].
	State = finding.State
	// Result is [finding.Result].
	Result = finding.Result
)

// The states.
const (
	Pass          = finding.Pass
	Fail          = finding.Fail
	NotApplicable = finding.NotApplicable
)

// Facts is what can be read of a running peer.
type Facts struct {
	Folder  string            // its data directory
	Flags   map[string]string // of its API, by kube-apiserver's and kube-controller-manager's names
	Plugins []string          // of admission, that run
	Address string            // host:port of its one port
	API     kubernetes.Interface
	// Node is the name of the peer's Node.
	Node string
	// Stored is how a Secret lies in the store.
	Stored func(ctx context.Context, namespace, name string) ([]byte, error)
	// TokensKey and CAKey are fingerprints of the keys that sign service accounts' tokens and certificates.
	TokensKey, CAKey string
	// Policies reports whether NetworkPolicies hold.
	Policies bool
	// CgroupRoot is the cgroup above all pods.
	CgroupRoot string
	// Renews is when the peer replaces its certificate, which ends at Ends.
	Renews, Ends time.Time
	// Services are those that the one port offers to other peers.
	Services []string
}

// item is one recommendation.
type item struct {
	number, title string
	check         func(ctx context.Context, f *Facts) Result
}

// Run goes through all items.
func Run(ctx context.Context, f *Facts) []Result {
	var results []Result
	for _, i := range slices.Concat(files(), apiServer(), controllers(), store(), users(), nodeFiles(), kubelet(), accounts(), pods()) {
		r := i.check(ctx, f)
		r.Number, r.Title = i.number, i.title
		results = append(results, r)
	}
	return results
}

func passed(format string, args ...any) Result {
	return Result{State: Pass, Evidence: fmt.Sprintf(format, args...)}
}

func failed(remedy, format string, args ...any) Result {
	return Result{State: Fail, Evidence: fmt.Sprintf(format, args...), Remedy: remedy}
}

// unread is an item that could not be judged: it counts as failed.
func unread(err error) Result {
	return failed("run the command again when the peer is ready (peer status)", "it could not be read: %v", err)
}

// verdict is a pass, or a failure with its remedy.
func verdict(ok bool, remedy, format string, args ...any) Result {
	if ok {
		return passed(format, args...)
	}
	return failed(remedy, format, args...)
}

// none is an item about something that a peer does not have.
func none(why string) func(context.Context, *Facts) Result {
	return func(context.Context, *Facts) Result { return Result{State: NotApplicable, Evidence: why} }
}

// flag demands a value of one of the API's settings.
func flag(name string, good func(value string) bool, remedy string) func(context.Context, *Facts) Result {
	return func(_ context.Context, f *Facts) Result {
		return verdict(good(f.Flags[name]), remedy, "%s is %q", name, f.Flags[name])
	}
}

func is(want string) func(string) bool { return func(value string) bool { return value == want } }

// plugin demands that a plugin of admission runs, or that it does not.
func plugin(name string, wanted bool, remedy string) func(context.Context, *Facts) Result {
	return func(_ context.Context, f *Facts) Result {
		runs := slices.Contains(f.Plugins, name)
		words := "does not run"
		if runs {
			words = "runs"
		}
		return verdict(runs == wanted, remedy, "admission plugin %s %s", name, words)
	}
}

// anyMode is for items that are about owners alone.
const anyMode fs.FileMode = 0o777

// closed demands that a file of the data directory, or all that is in a directory of it, belongs to the user that runs the peer, and has no more than
// the given rights.
func closed(most fs.FileMode, names ...string) func(context.Context, *Facts) Result {
	return func(_ context.Context, f *Facts) Result {
		looked, wrong := 0, []string{}
		for _, name := range names {
			err := filepath.WalkDir(filepath.Join(f.Folder, name), func(path string, entry fs.DirEntry, err error) error {
				if errors.Is(err, fs.ErrNotExist) && path != filepath.Join(f.Folder, name) {
					return nil // the store has deleted it meanwhile
				}
				if err != nil {
					return err
				}
				info, err := entry.Info()
				if err != nil {
					return err
				}
				allowed := most
				if entry.IsDir() {
					allowed |= most >> 2 & 0o111 // who may read a directory has to enter it
				}
				owner, known := info.Sys().(*syscall.Stat_t)
				looked++
				if info.Mode().Perm()&^allowed != 0 || !known || int(owner.Uid) != os.Geteuid() || int(owner.Gid) != os.Getegid() {
					wrong = append(wrong, fmt.Sprintf("%s (%04o)", path, info.Mode().Perm()))
				}
				return nil
			})
			if err != nil {
				return unread(err)
			}
		}
		if len(wrong) > 0 {
			return failed(fmt.Sprintf("chown root:root and chmod %04o (directories %04o)", most, most|most>>2&0o111), "%s", strings.Join(wrong, ", "))
		}
		modes := fmt.Sprintf(", none open to more than %04o allows", most)
		if most == anyMode {
			modes = ""
		}
		return passed("%s: %d files and directories, all of the user that runs the peer%s", strings.Join(names, ", "), looked, modes)
	}
}

// knock opens a TLS connection to the peer's port as a stranger does.
func knock(ctx context.Context, f *Facts, config *tls.Config) (*tls.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	config.InsecureSkipVerify = true // the check inspects the server, and does not trust it
	conn, err := (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", f.Address)
	if err != nil {
		return nil, err
	}
	return conn.(*tls.Conn), nil
}

// strong demands that nothing older than TLS 1.3 is spoken, whose ciphers are all strong.
func strong(ctx context.Context, f *Facts) Result {
	conn, err := knock(ctx, f, &tls.Config{MaxVersion: tls.VersionTLS12})
	if err == nil {
		_ = conn.Close()
		return failed("report it: peers speak TLS 1.3 only", "%s speaks TLS 1.2", f.Address)
	}
	if conn, err = knock(ctx, f, &tls.Config{}); err != nil {
		return unread(err)
	}
	defer conn.Close()
	state := conn.ConnectionState()
	return passed("%s refuses TLS 1.2, and speaks %s with %s", f.Address, tls.VersionName(state.Version), tls.CipherSuiteName(state.CipherSuite))
}

// served demands a certificate on the port that is not self-signed for the occasion.
func served(ctx context.Context, f *Facts) Result {
	conn, err := knock(ctx, f, &tls.Config{})
	if err != nil {
		return unread(err)
	}
	defer conn.Close()
	leaf := conn.ConnectionState().PeerCertificates[0]
	return verdict(leaf.Issuer.String() != leaf.Subject.String() && time.Now().Before(leaf.NotAfter), "peer status names what is wrong with the peer",
		"%s presents a certificate of %s, signed by %s, valid until %s", f.Address, leaf.Subject.CommonName, leaf.Issuer.CommonName,
		leaf.NotAfter.Format(time.DateOnly))
}
