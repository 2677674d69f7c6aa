package images

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	dockerconfig "github.com/docker/cli/cli/config"
	dockertypes "github.com/docker/cli/cli/config/types"

	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/internal/rules/imagename"
	"shoal/internal/warning"
)

// PushCommand is `peer image push`.
type PushCommand struct {
	connect.Flags
	Image       string `arg:"" help:"An image of docker, podman or nerdctl; an archive or an OCI layout directory; or - for the standard input."`
	Name        string `arg:"" optional:"" help:"The name in the registry, APP:TAG. Default: the last part of the image's name."`
	Namespace   string `short:"n" help:"The namespace that owns the image. Default: that of the kubeconfig." placeholder:"NAME"`
	AnyPlatform bool   `help:"Push the image even if no node has its architecture."`
}

// Help implements kong.HelpProvider.
func (*PushCommand) Help() string {
	return "Uploads the layers that the cluster lacks, with the credentials of the kubeconfig, and prints the name for pods: " +
		"shoal.internal/NAMESPACE/APP:TAG@DIGEST. Pods of the namespace need no pull secret. " +
		"When the command succeeds, two hosts have the image.\n\n" +
		"\tpeer image push app:1\n" +
		"\tpeer image push -n shop app.tar web:1"
}

// Run pushes the image and prints its reference.
func (p *PushCommand) Run(ctx context.Context, from *connect.Source, std stdio.Streams) (err error) {
	cluster, err := p.Connect(from)
	if err != nil {
		return err
	}
	client, err := New(cluster.Config)
	if err != nil {
		return err
	}
	client.Progress = func(line string) { fmt.Fprintln(std.Err, stdio.Plain(line)) }
	source, ownName, err := p.open(ctx, std)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, source.Close()) }()
	target, err := targetOf(p.Name, ownName, p.Namespace, cluster.Namespace)
	if err != nil {
		return err
	}
	target.AnyPlatform = p.AnyPlatform
	pushed, err := client.Push(ctx, source, target)
	if errors.As(err, new(*PlatformError)) {
		return fmt.Errorf("%w, or push it anyway with --any-platform", err)
	}
	if err != nil {
		return err
	}
	if pushed.Unchanged {
		fmt.Fprintln(std.Err, "the registry already has this image")
	}
	fmt.Fprintln(std.Out, pushed.Reference)
	return nil
}

// open returns the image and the name that it comes with.
func (p *PushCommand) open(ctx context.Context, std stdio.Streams) (source *Source, name string, err error) {
	switch {
	case p.Image == "-":
		source, err = ReadArchive(std.In)
	case isArchive(p.Image):
		source, err = OpenArchive(p.Image)
	default:
		source, err = FromEngine(ctx, p.Image)
		return source, p.Image, err
	}
	if err != nil || !strings.ContainsAny(source.Name, "/:") { // many layouts name only a tag
		return source, "", err
	}
	return source, source.Name, nil
}

// isArchive tells a path from an image name. A project often has a directory or a binary with the name of its image.
func isArchive(arg string) bool {
	extension := strings.ToLower(filepath.Ext(arg))
	if filepath.IsAbs(arg) || strings.HasPrefix(arg, ".") || slices.Contains([]string{".tar", ".tgz", ".gz", ".zst", ".oci"}, extension) {
		return true
	}
	_, err := os.Stat(filepath.Join(arg, "oci-layout"))
	return err == nil
}

// targetOf names the image in the registry: as the user says, or else after the last part of its own name. A full name in the cluster's
// registry brings its namespace.
func targetOf(given, own, flagNamespace, defaultNamespace string) (Target, error) {
	ref := cmp.Or(given, own)
	if ref == "" {
		return Target{}, errors.New("the image has no name: add one, as in `peer image push app.tar app:1`")
	}
	if given == "" {
		ref, _, _ = strings.Cut(ref, "@")
	}
	switch {
	case imagename.IsLocal(ref) && (given != "" || flagNamespace == ""):
	case given == "":
		ref = imagename.Host + "/" + cmp.Or(flagNamespace, defaultNamespace) + "/" + path.Base(ref)
	default:
		ref = imagename.Host + "/" + cmp.Or(flagNamespace, defaultNamespace) + "/" + ref
	}
	name, err := imagename.Parse(ref)
	switch {
	case err != nil:
		return Target{}, err
	case name.Digest != "":
		return Target{}, fmt.Errorf("%s has a digest: name a tag, and the push prints the digest", given)
	case flagNamespace != "" && name.Namespace != flagNamespace:
		return Target{}, fmt.Errorf("%s is not in the namespace %s", ref, flagNamespace)
	}
	return Target{Namespace: name.Namespace, App: name.App, Tag: name.Tag}, nil
}

// LoginCommand is `peer image login`.
type LoginCommand struct {
	connect.Flags
	Print bool `help:"Print only the password, and store nothing."`
}

// Help implements kong.HelpProvider.
func (*LoginCommand) Help() string {
	return "Stores a password for the cluster's registry in Docker's configuration, which podman, buildah, skopeo, crane and ko read, too. " +
		"The password is a token with all your permissions in the cluster. For a client certificate it is valid for 8 hours. " +
		"`peer image push` needs no login.\n\n" +
		"\tpeer image login\n" +
		"\tpeer image login --print"
}

// Run stores the credentials, and the CA if tools need it.
func (l *LoginCommand) Run(ctx context.Context, from *connect.Source, std stdio.Streams) error {
	cluster, err := l.Connect(from)
	if err != nil {
		return err
	}
	client, err := New(cluster.Config)
	if err != nil {
		return err
	}
	login, err := client.Login(ctx)
	if err != nil {
		return err
	}
	if l.Print {
		fmt.Fprintln(std.Out, login.Token)
		return nil
	}
	dir := cmp.Or(os.Getenv(dockerconfig.EnvOverrideConfigDir), dockerconfig.Dir())
	if err := storeLogin(dir, login); err != nil {
		return fmt.Errorf("store the password: %w", err)
	}
	until := ""
	if !login.Expires.IsZero() {
		until = " until " + login.Expires.Local().Format(time.DateTime)
	}
	fmt.Fprintf(std.Out, "Logged in to %s%s.\nPush to %[1]s/%[3]s/APP:TAG; pods name that image %[4]s/%[3]s/APP:TAG.\n",
		stdio.Plain(login.Host), until, cluster.Namespace, imagename.Host)
	return explainTrust(dir, login, std)
}

// storeLogin uses the credential helper that Docker's configuration names, if any.
func storeLogin(dir string, login Login) error {
	file, err := dockerconfig.Load(dir)
	if err != nil {
		return err
	}
	user := strings.ReplaceAll(login.User, ":", "-") // Basic authentication ends the name at a colon; the registry ignores the name
	return file.GetCredentialsStore(login.Host).Store(dockertypes.AuthConfig{ServerAddress: login.Host, Username: user, Password: login.Token})
}

// explainTrust saves the CA where Docker Desktop looks for it. The directories of the other tools need root.
func explainTrust(dir string, login Login, std stdio.Streams) error {
	if login.NameMismatch {
		warning.Unavailable.Printf(std.Err, "the peers' certificates do not cover %s, so tools will refuse it: set ui-host or api-names", login.Host)
	}
	if len(login.CA) == 0 {
		return nil
	}
	certs := filepath.Join(dir, "certs.d", login.Host)
	if runtime.GOOS == "windows" { // no colons in file names
		certs = filepath.Join(dir, "certs.d", strings.ReplaceAll(login.Host, ":", ""))
	}
	if err := errors.Join(os.MkdirAll(certs, 0o755), os.WriteFile(filepath.Join(certs, "ca.crt"), login.CA, 0o644)); err != nil {
		return err
	}
	fmt.Fprintf(std.Out, "Tools must trust the cluster's CA, which is saved in %s.\n"+
		"Docker Desktop reads it at its next start. On Linux, copy that directory into /etc/docker/certs.d.\n", certs)
	return nil
}
