package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"shoal/cli/client"
	"shoal/cli/client/stdio"
	"shoal/internal/atomicfile"
	"shoal/peer/backup/backupplan"
	"shoal/peer/backup/target"
	"shoal/peer/health/problems"
	"shoal/peer/ops/adminapi"
	"shoal/peer/state/backupfile"
)

// backupsCommand is `peer backups`, the released and now hidden name of the subcommands of `peer backup`.
type backupsCommand struct {
	List backupListCommand   `cmd:"" default:"withargs" hidden:"" help:"Alias of 'peer backup list'."`
	Make backupCreateCommand `cmd:"" aliases:"create" hidden:"" help:"Alias of 'peer backup create'."`
	Key  backupKeyCommand    `cmd:"" hidden:"" help:"Alias of 'peer backup key'."`
}

type backupListCommand struct {
	Place  string `arg:"" optional:"" name:"location" help:"A directory or bucket to list instead. Needs no cluster."`
	Output string `short:"o" help:"text or json." enum:"text,json" default:"text"`
}

// Run lists the cluster's scheduled backups, or all backups in a location.
func (b *backupListCommand) Run(ctx context.Context, root *grammar, std stdio.Streams) error {
	status := &adminapi.BackupStatus{}
	var err error
	if b.Place == "" {
		status, err = root.local().Backups(ctx)
	} else {
		status.Files, err = listPlace(ctx, b.Place)
	}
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
	table := stdio.NewTable(std.Out, "BACKUP", "CREATED", "SIZE")
	for _, file := range status.Files {
		table.Row(file.Name, client.Minute(file.Time), fmt.Sprintf("%.1f MB", float64(file.Size)/1e6))
	}
	return table.Print(std.Out)
}

// backupHead precedes the list and says why a backup is missing.
func backupHead(s *adminapi.BackupStatus) string {
	head := client.BackupLine(s) + "\n"
	if s.State.FailedWith(s.Settings) {
		head += problems.BackupFailed.Say(s.State.FailedOn, s.State.Failed) + "\n"
	}
	return head
}

// backupLine summarizes the scheduled backups.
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
	text, public, err := backupfile.NewKeyFile()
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

// openPlace opens a place for backups with the credentials of the environment, and splits off the name of a file in it.
func openPlace(address string) (place target.Depot, name string, err error) {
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
	return place, name, err
}

func listPlace(ctx context.Context, address string) ([]backupplan.File, error) {
	if !target.IsBucket(address) {
		var err error
		if address, err = filepath.Abs(address); err != nil {
			return nil, fmt.Errorf("backups: %w", err)
		}
	}
	place, _, err := openPlace(address)
	if err != nil {
		return nil, err
	}
	return place.List(ctx)
}

// openBackup opens a file, an object in a bucket, or the newest backup of a directory or bucket, and says which.
func openBackup(ctx context.Context, address string) (file io.ReadSeekCloser, name string, err error) {
	var place target.Depot
	if target.IsBucket(address) {
		place, name, err = openPlace(address)
	} else {
		info, statErr := os.Stat(address)
		if statErr != nil {
			return nil, "", fmt.Errorf("backup: %w", statErr)
		}
		if !info.IsDir() {
			file, err = os.Open(address)
			return file, address, err
		}
		if address, err = filepath.Abs(address); err == nil {
			place, _, err = openPlace(address)
		}
	}
	if err != nil {
		return nil, "", err
	}
	if name == "" {
		files, err := place.List(ctx)
		if err != nil {
			return nil, "", err
		}
		newest, err := target.Newest(files)
		if err != nil {
			return nil, "", fmt.Errorf("%s: %w", address, err)
		}
		name = newest.Name
	}
	file, err = place.Open(ctx, name)
	return file, name, err
}
