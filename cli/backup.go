package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"shoal/cli/client/stdio"
	"shoal/internal/atomicfile"
	"shoal/internal/spelling"
	"shoal/peer/ops/adminapi"
	"shoal/peer/state/backupfile"
)

// backupCommand is `peer backup`.
type backupCommand struct {
	List   backupListCommand   `cmd:"" help:"List the scheduled backups, or the backups in a directory or bucket."`
	Create backupCreateCommand `cmd:"" help:"Back up the cluster now: to the 'backup-to' location, or to a file."`
	Key    backupKeyCommand    `cmd:"" help:"Generate the key pair that encrypts scheduled backups."`
	File   backupFileCommand   `cmd:"" default:"withargs" hidden:"" name:"to-file"`
}

// commandWords are words that people type after `peer backup` and do not mean as a file name.
var commandWords = []string{
	"list", "create", "key", "ls", "make", "now", "new", "run", "start", "save", "help", "status", "show", "get", "describe", "info",
	"restore", "verify", "check", "delete", "remove", "rm", "prune", "schedule", "generate",
}

// checkFileName keeps a mistyped command from writing the cluster's secrets to a file of that name.
func checkFileName(name string) error {
	if slices.Contains(commandWords, strings.ToLower(name)) {
		return fmt.Errorf("%q looks like a command, so no file was written: see `peer backup --help`, or write ./%s for a file", name, name)
	}
	return nil
}

// backupFileCommand is `peer backup` without a subcommand. With a file it is the released form of `peer backup create FILE`.
type backupFileCommand struct{ backupCreateCommand }

// Run lists the backups, or writes one to the file.
func (b *backupFileCommand) Run(ctx context.Context, root *grammar, std stdio.Streams) error {
	if b.backupCreateCommand == (backupCreateCommand{}) {
		return (&backupListCommand{}).Run(ctx, root, std)
	}
	if b.File != nil && !strings.ContainsAny(*b.File, "./") {
		if meant := spelling.Nearest(*b.File, []string{"list", "create", "key"}); meant != "" {
			return fmt.Errorf("unknown command %q: did you mean `peer backup %s`? For a file, write ./%s", *b.File, meant, *b.File)
		}
	}
	return b.backupCreateCommand.Run(ctx, root, std)
}

type backupCreateCommand struct {
	passphraseFlags
	File  *string `arg:"" optional:"" help:"The file to write, or - for standard output. Default: the 'backup-to' location."`
	Force bool    `help:"Replace the file if it exists."`
}

// Run creates a backup.
func (b *backupCreateCommand) Run(ctx context.Context, root *grammar, std stdio.Streams) error {
	switch {
	case b.File == nil && *b != backupCreateCommand{}:
		return errors.New("--passphrase-file and --force need a file: peer backup create FILE")
	case b.File == nil:
		return root.local().MakeBackup(ctx, func(line string) { fmt.Fprintln(std.Out, line) })
	case *b.File == "":
		return errors.New("the file name is empty")
	}
	if err := checkFileName(*b.File); err != nil {
		return err
	}
	return b.write(ctx, root, *b.File, std)
}

// write saves the cluster. The file appears, with mode 0600, only after it is complete and verified.
func (b *backupCreateCommand) write(ctx context.Context, root *grammar, name string, std stdio.Streams) error {
	passphrase, err := b.read()
	if err != nil {
		return err
	}
	if name == "-" {
		_, err := saveBackup(ctx, root.local(), passphrase, std.Out)
		return err
	}
	if _, err := os.Lstat(name); err == nil && !b.Force {
		return fmt.Errorf("%s exists: choose another name, or replace it with --force", name)
	} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("backup: %w", err)
	}
	file, err := atomicfile.Create(name)
	if err != nil {
		return fmt.Errorf("backup: %w", err)
	}
	summary, err := saveBackup(ctx, root.local(), passphrase, file)
	if err != nil {
		return errors.Join(fmt.Errorf("no backup was made: %w", err), file.Abort())
	}
	if err := file.Commit(atomicfile.Durable); err != nil { // the user may delete the cluster next
		return fmt.Errorf("no backup was made: %w", err)
	}
	fmt.Fprintf(std.Out, "%s: %s\n", name, summary)
	if passphrase == "" {
		fmt.Fprintln(std.Err, "Warning: the file is not encrypted. It holds every Secret and the cluster's keys, so anyone who reads it "+
			"controls the cluster. Use --passphrase-file to encrypt it.")
	}
	return nil
}

// saveBackup copies the peer's stream and verifies that the backup is complete.
func saveBackup(ctx context.Context, peer *adminapi.Client, passphrase string, to io.Writer) (summary string, err error) {
	key, err := backupfile.PassphraseKey(passphrase)
	if err != nil {
		return "", err
	}
	err = peer.Backup(ctx, passphrase, func(stream io.Reader) error {
		head, totals, err := backupfile.Verify(io.TeeReader(stream, to), key)
		summary = fmt.Sprintf("cluster %s, saved at %s with its last change from %s, %d keys in %d shards",
			head.Cluster, time.Now().UTC().Format(time.DateTime+" UTC"), head.Time.UTC().Format(time.DateTime+" UTC"), totals.Keys, totals.Shards)
		return err
	})
	return summary, err
}

// Restore is `peer restore`: what a cluster is begun anew from.
type Restore struct {
	keyFlags
	File  string `arg:"" help:"The backup: a file, or s3://BUCKET/FOLDER/FILE?endpoint=https://HOST:PORT with the keys of the bucket in $AWS_ACCESS_KEY_ID and $AWS_SECRET_ACCESS_KEY. A directory stands for its newest backup."`
	Name  string `help:"Name of this node, unique in the cluster. Default: the host's name."`
	Check bool   `help:"Only rehearse: restore into a temporary directory, say what the backup holds, and remove the directory."`

	// DataDir, Key and Progress come from outside this command.
	DataDir  string         `kong:"-"`
	Key      backupfile.Key `kong:"-"`
	Progress func(string)   `kong:"-"`
	opened   string         // the name of the backup that File stands for
}

// Run begins a cluster anew in this host's empty data directory.
func (r *Restore) Run(ctx context.Context, root *grammar, parts Parts, std stdio.Streams) error {
	if parts.Restore == nil || parts.Rehearse == nil {
		return errors.New("this binary was built without the peer daemon")
	}
	flags := *r
	var err error
	if flags.Key, err = r.key(); err != nil {
		return err
	}
	file, name, err := openBackup(ctx, r.File)
	if err != nil {
		return err
	}
	defer file.Close()
	if name != r.File {
		fmt.Fprintln(std.Out, name)
	}
	begun := time.Now()
	flags.opened = name
	flags.DataDir, flags.Progress = root.DataDir, func(line string) { fmt.Fprintln(std.Out, line) }
	if r.Check {
		return parts.Rehearse(ctx, flags, file, std.Out)
	}
	if err := parts.Restore(ctx, flags, file); err != nil {
		return err
	}
	fmt.Fprintf(std.Out, "Done in %s. Start the first peer with `peer join` here, then make a token for the next with `peer token create`.\n",
		time.Since(begun).Round(time.Millisecond))
	return nil
}
