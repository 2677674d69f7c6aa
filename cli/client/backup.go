package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"reflect"
	"slices"
	"strings"
	"time"

	"shoal/cli/client/backupview"
	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/internal/atomicfile"
	"shoal/internal/spelling"
	"shoal/internal/warning"
	"shoal/peer/wire/adminapi"
)

// backupCommand is `peer backup`.
type backupCommand struct {
	List           backupListCommand     `cmd:"" help:"List the scheduled backups, or the backups in a directory or bucket."`
	Create         backupCreateCommand   `cmd:"" help:"Back up the cluster now: to the 'backup-to' location, or to a file."`
	Key            backupKeyCommand      `cmd:"" help:"Generate the key pair that encrypts scheduled backups."`
	Check          backupCheckCommand    `cmd:"" help:"Read a whole backup, and fail unless it can be restored."`
	ListVolumes    backupVolumesCommand  `cmd:"" help:"List the backups of each claim, also of deleted ones."`
	RestoreVolume  restoreVolumeCommand  `cmd:"" help:"Restore a volume from a backup. A deleted claim is created again."`
	RestoreCluster restoreClusterCommand `cmd:"" help:"Restore a whole cluster onto empty hosts."`
	File           backupFileCommand     `cmd:"" default:"withargs" hidden:"" name:"to-file"`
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

// backupFileCommand is `peer backup` without a subcommand. With a file it is short for `peer backup create FILE`.
type backupFileCommand struct{ backupCreateCommand }

// Run lists the backups, or writes one to the file.
func (b *backupFileCommand) Run(ctx context.Context, source *connect.Source, read BackupReader, std stdio.Streams) error {
	if reflect.DeepEqual(b.backupCreateCommand, backupCreateCommand{Flags: b.Flags}) {
		return (&backupListCommand{Flags: b.Flags}).Run(ctx, source, std)
	}
	if b.File != nil && !strings.ContainsAny(*b.File, "./") {
		commands := []string{"list", "create", "key", "check", "list-volumes", "restore-volume", "restore-cluster"}
		if meant := spelling.Nearest(*b.File, commands); meant != "" {
			return fmt.Errorf("unknown command %q: did you mean `peer backup %s`? For a file, write ./%s", *b.File, meant, *b.File)
		}
	}
	return b.backupCreateCommand.Run(ctx, source, read, std)
}

type backupCreateCommand struct {
	PassphraseFlags
	File  *string  `arg:"" optional:"" help:"The file to write, or - for standard output. Default: the 'backup-to' location."`
	Force bool     `help:"Replace the file if it exists."`
	Wait  bool     `help:"Wait for the volumes and images, and fail unless all are stored that are not left out."`
	Allow []string `enum:"unencrypted" placeholder:"RISK" help:"unencrypted: write the file without a passphrase."`
	connect.Flags
}

// Run creates a backup.
func (b *backupCreateCommand) Run(ctx context.Context, source *connect.Source, read BackupReader, std stdio.Streams) error {
	peer, err := admin(b.Flags, source)
	switch {
	case err != nil:
		return err
	case b.File == nil && (b.Force || b.PassphraseFile != ""):
		return errors.New("--passphrase-file and --force need a file: peer backup create FILE")
	case b.File == nil:
		return makeBackup(ctx, peer, b.Wait, std.Out)
	case b.Wait:
		return errors.New("--wait is for the volumes and images, which a backup to a file does not have")
	case *b.File == "":
		return errors.New("the file name is empty")
	}
	if err := checkFileName(*b.File); err != nil {
		return err
	}
	return b.write(ctx, peer, read, *b.File, std)
}

const unencrypted = "an unencrypted file holds every Secret and the cluster's keys, so anyone who reads it controls the cluster"

// write saves the cluster. The file appears, with mode 0600, only after it is complete.
func (b *backupCreateCommand) write(ctx context.Context, peer *adminapi.Client, read BackupReader, name string, std stdio.Streams) error {
	passphrase, err := b.Read()
	if err != nil {
		return err
	}
	if passphrase == "" && len(b.Allow) == 0 {
		return fmt.Errorf("%s: use --passphrase-file to encrypt it, or accept that with --allow unencrypted; no backup was made", unencrypted)
	}
	var summary string
	save := func(to io.Writer) error {
		return peer.Backup(ctx, passphrase, func(stream io.Reader) (err error) {
			summary, err = read(io.TeeReader(stream, to), passphrase)
			return err
		})
	}
	if name == "-" {
		return save(std.Out)
	}
	if _, err := os.Lstat(name); err == nil && !b.Force {
		return fmt.Errorf("%s exists: choose another name, or replace it with --force", name)
	} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("backup: %w", err)
	}
	file, err := atomicfile.CreateShared(name)
	if err != nil {
		return fmt.Errorf("backup: %w", err)
	}
	if err := save(file); err != nil {
		return errors.Join(fmt.Errorf("no backup was made: %w", err), file.Abort())
	}
	if err := file.Commit(atomicfile.Durable); err != nil { // the user may delete the cluster next
		return fmt.Errorf("no backup was made: %w", err)
	}
	fmt.Fprintf(std.Out, "%s: %s\nThe file has no volumes and no images: only backups to the `backup-to` location do.\n", name, summary)
	if passphrase == "" && slices.Contains(b.Allow, "unencrypted") {
		fmt.Fprintln(std.Err, warning.Accepted.Sentencef("%s.", unencrypted))
	}
	return nil
}

// BackupReader reads the stream of a cluster backup to its end, and describes it. Each binary binds its own.
type BackupReader func(stream io.Reader, passphrase string) (summary string, err error)

// measureBackup is the BackupReader of the client binary, which cannot decode the store. The peer reports a stream that is incomplete.
func measureBackup(stream io.Reader, _ string) (summary string, err error) {
	size, err := io.Copy(io.Discard, stream)
	return fmt.Sprintf("%s, saved at %s", backupview.Size(size), time.Now().UTC().Format(time.DateTime+" UTC")), err
}
