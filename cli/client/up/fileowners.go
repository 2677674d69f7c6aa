package up

import (
	"io/fs"
	"strconv"
	"strings"

	"shoal/cli/client/compose"
	"shoal/cli/client/images"
	"shoal/internal/rules/annotations"
	"shoal/internal/warning"
)

func ownerFunc(modes compose.Modes, owners *compose.Owners) func(fs.FileInfo, uint32) annotations.Owner {
	switch modes {
	case compose.WritableModes:
		return func(_ fs.FileInfo, mode uint32) annotations.Owner { return annotations.Owner{Mode: mode | 0o222} }
	case compose.PreserveModes:
		return func(info fs.FileInfo, _ uint32) annotations.Owner {
			local, _ := images.OwnerOf(info) // the project has owners
			mapped := *owners.Map(local)
			if info.Mode()&fs.ModeSymlink != 0 { // no umask applies to a link
				mapped.Mode = local.Mode
			}
			return mapped
		}
	}
	return nil
}

// keepOwner gives the files of this machine's user the owner that the first release gave them, so that a laptop and CI deploy the same files.
// A service that runs as this machine's user shows that its ID is meant.
func (s *imageSet) keepOwner() {
	owners := s.project.Owners
	s.next.Owner = s.last.Owner
	if owners == nil {
		return
	}
	isMeant := false
	for _, service := range s.project.Services {
		user, _, _ := strings.Cut(service.User, ":")
		isMeant = isMeant || user != "0" && user == strconv.FormatUint(uint64(owners.Checkout.UID), 10)
	}
	if s.next.Owner == nil || isMeant {
		s.next.Owner = &annotations.Owner{UID: owners.Checkout.UID, GID: owners.Checkout.GID}
	}
	owners.Deployed = *s.next.Owner
	if owners.HasOpenUmask() && len(s.project.Paths)+len(s.project.ServicesWithBuild()) > 0 {
		s.findings = append(s.findings, compose.Finding{
			Severity: compose.Warning, Key: "files",
			Message: warning.Surprise.Textf("this checkout has the umask 000; mounted files get the modes of the umask 022, but a build copies " +
				"world-writable files"),
			Remedy: "check out with the umask 022 (`peer help ci gitlab`)",
		})
	}
}
