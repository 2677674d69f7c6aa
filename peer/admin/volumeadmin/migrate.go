package volumeadmin

import (
	"context"
	"io"

	"shoal/peer/volume/migrate"
	"shoal/peer/wire/adminapi"
	"shoal/runtime/filetree"
)

func (s Service) migrator(progress func(string)) (migrate.Migrator, error) {
	host, err := s.replicaHost()
	if err != nil {
		return migrate.Migrator{}, err
	}
	return migrate.Migrator{
		Client: host.Client, Volumes: host.Volumes, Alive: s.isAlive, Files: host.Files, Progress: progress, Self: s.Self.Name, Pulls: s.Pulls,
		Invited: func(ctx context.Context) (map[string]bool, error) { return s.InvitedNamespaces(ctx, host.Client) },
	}, nil
}

// Migrate implements adminapi.VolumeDataCalls.
func (s Service) Migrate(ctx context.Context, request adminapi.VolumeMigration, progress func(string)) error {
	m, err := s.migrator(progress)
	if err != nil {
		return err
	}
	return m.Run(ctx, request)
}

// ResumeMigrations is [migrate.Migrator.Resume].
func (s Service) ResumeMigrations(ctx context.Context, namespace string) error {
	m, err := s.migrator(func(string) {})
	if err != nil {
		return err
	}
	return m.Resume(ctx, namespace)
}

// Export implements adminapi.VolumeDataCalls.
func (s Service) Export(ctx context.Context, claim string, to io.Writer) error {
	m, err := s.migrator(func(string) {})
	if err != nil {
		return err
	}
	return m.Export(ctx, claim, to)
}

// Import implements adminapi.VolumeDataCalls.
func (s Service) Import(ctx context.Context, request adminapi.VolumeImport, tarball io.Reader, progress func(string)) error {
	m, err := s.migrator(progress)
	if err != nil {
		return err
	}
	return m.Import(ctx, request.Claim, request.Node, filetree.ImportOptions{Replace: request.Replace, OutsideLinks: request.OutsideLinks}, tarball)
}

// Reset implements adminapi.VolumeDataCalls.
func (s Service) Reset(ctx context.Context, claim string, sure bool, progress func(string)) error {
	m, err := s.migrator(progress)
	if err != nil {
		return err
	}
	return m.Reset(ctx, claim, sure)
}
