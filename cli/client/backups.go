package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"shoal/cli/client/backupview"
	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/internal/atomicfile"
	"shoal/internal/warning"
	"shoal/peer/backup/backupkey"
	"shoal/peer/backup/catalog"
	"shoal/peer/backup/target"
	"shoal/peer/health/problems"
	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/backupplan"
)

type backupListCommand struct {
	Place  string `arg:"" optional:"" name:"location" help:"A directory or bucket to list instead. Needs no cluster."`
	Output string `short:"o" help:"text or json." enum:"text,json" default:"text"`
	connect.Flags
}

// Run lists the cluster's scheduled backups, or all backups in a location.
func (b *backupListCommand) Run(ctx context.Context, source *connect.Source, std stdio.Streams) error {
	status, err := b.list(ctx, source)
	if err != nil {
		return err
	}
	if b.Output == "json" {
		encoder := json.NewEncoder(std.Out)
		encoder.SetIndent("", "  ")
		return encoder.Encode(status)
	}
	if b.Place == "" {
		fmt.Fprintf(std.Out, "%s\n", backupHead(status))
	}
	table := stdio.NewTable(std.Out, "BACKUP", "CREATED", "STORED", "VOLUMES AND IMAGES")
	for _, file := range status.Files {
		table.Row(file.Name, backupplan.Stamp(file.Time), backupview.Size(file.Size), stateOf(file, status))
	}
	if err := table.Print(std.Out); err != nil || status.Runs == nil {
		return err
	}
	if err := printLastBackup(std.Out, status); err != nil || len(status.Files) == 0 {
		return err
	}
	_, err = fmt.Fprintf(std.Out, "\nTo list the backups of each claim, also of deleted ones: peer backup list-volumes %s --key-file KEY\n",
		stdio.Plain(connect.Quote(status.To)))
	return err
}

func (b *backupListCommand) list(ctx context.Context, source *connect.Source) (*adminapi.BackupStatus, error) {
	if b.Place != "" {
		files, err := listPlace(ctx, b.Place)
		return &adminapi.BackupStatus{Files: files}, err
	}
	peer, err := admin(b.Flags, source)
	if err != nil {
		return nil, err
	}
	return peer.Backups(ctx)
}

// backupHead precedes the list and says why a backup is missing.
func backupHead(s *adminapi.BackupStatus) string {
	head := BackupLine(s) + "\n"
	if s.State.FailedWith(s.Settings) {
		head += problems.BackupFailed.Say(s.State.FailedOn, s.State.Failed) + "\n"
	}
	if s.State.Untidy != "" {
		head += problems.BackupUntidy.Say(stdio.Plain(s.State.Untidy)) + "\n"
	}
	if s.Warning != "" {
		head += warning.Relayed.Sentencef("%s\n", stdio.Plain(s.Warning))
	}
	return head
}

type backupKeyCommand struct {
	File string `arg:"" help:"The file to write the private key to."`
}

// Run writes the private key and prints the public key. It never replaces a file, because backups may depend on it.
func (b *backupKeyCommand) Run(std stdio.Streams) error {
	if err := checkFileName(b.File); err != nil {
		return err
	}
	if _, err := os.Lstat(b.File); !errors.Is(err, fs.ErrNotExist) {
		return errors.Join(fmt.Errorf("%s exists: choose another name", b.File), err)
	}
	text, public, err := backupkey.New()
	if err != nil {
		return err
	}
	if err := atomicfile.Write(b.File, []byte(text), atomicfile.Durable); err != nil {
		return fmt.Errorf("secret key: %w", err)
	}
	fmt.Fprintf(std.Out, "%s\n", public)
	fmt.Fprintf(std.Err, "%s decrypts the backups: store it outside the cluster. Then set the public key: peer set backup-key %s\n",
		b.File, public)
	return nil
}

// OpenPlace opens a place for backups with the credentials of the environment, and splits off the name of a file in it.
func OpenPlace(address string) (place target.Depot, name string, err error) {
	parsed, err := target.ParseAddress(address)
	if err != nil {
		return nil, "", err
	}
	credentials, err := target.FromEnvironment()
	if err != nil {
		return nil, "", err
	}
	parsed, name = parsed.File()
	place, err = target.Open(parsed, credentials)
	if errors.Is(err, target.ErrNoCredentials) && os.Getenv("SUDO_USER") != "" { // sudo-rs ignores -E
		err = fmt.Errorf("%w; sudo passes them on with --preserve-env=%s,%s", err, target.AccessKeyName, target.SecretKeyName)
	}
	return place, name, err
}

func listPlace(ctx context.Context, address string) ([]backupplan.File, error) {
	if !target.IsBucket(address) {
		var err error
		if address, err = filepath.Abs(address); err != nil {
			return nil, fmt.Errorf("backups: %w", err)
		}
	}
	place, _, err := OpenPlace(address)
	if err != nil {
		return nil, err
	}
	return catalog.ListBackups(ctx, place, "")
}
