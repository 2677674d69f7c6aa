package filesync

import (
	"context"
	"encoding/binary"
	"errors"
	"io/fs"
	"math"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"shoal/internal/rules/delivery"
	"shoal/internal/unprivileged"
)

// writersFile lists the users of all pods that have asked for restricted files. The services that share a volume have different users.
const writersFile = stateDir + "/writers.json"

const groupWrite, otherWrite = 0o020, 0o002

// rejectsWorldWritable reports whether the program that reads the file at a path rejects it with the bit S_IWOTH, and accepts it with an ACL.
// MySQL and MariaDB ignore such an option file, and phpMyAdmin does not start. Filebeat and logrotate also reject the ACL's mask.
func rejectsWorldWritable(name string) bool {
	name = strings.ToLower(name)
	switch base := path.Base(name); {
	case within(name, "/etc/mysql"), base == "my.ini":
		return true
	case base == "config.inc.php":
		return strings.Contains(name, "phpmyadmin")
	default:
		return path.Ext(base) == ".cnf" && !strings.Contains(base, "openssl")
	}
}

// restrictWriters replaces "every user may write" by an ACL, on the delivered files that a program would otherwise reject. All other files keep
// their mode: no ACL can name every user that an entrypoint may switch to. So do files whose owner or mode a container has changed.
func (d *application) restrictWriters(ctx context.Context, own []uint32, mountPoints []string) error {
	var known []uint32
	if _, err := readJSON(d.volume, writersFile, &known); err != nil {
		return err
	}
	users := slices.Compact(slices.Sorted(slices.Values(slices.Concat(known, own))))
	if len(users) > delivery.MaxWriters { // the pod's own come first
		users = slices.Compact(slices.Sorted(slices.Values(own[:min(len(own), delivery.MaxWriters)])))
	}
	if !slices.Equal(users, known) {
		if err := d.writeJSON(writersFile, users); err != nil && !isFull(err) {
			return err
		}
	}
	// The kernel refuses an ACL with a user that does not exist on this host.
	users = slices.DeleteFunc(users, func(user uint32) bool { return !unprivileged.Users().Has(user) })
	for name, was := range d.record.base {
		if was.Kind != file || was.owner != (owner{}) || was.Mode&otherWrite == 0 || !within(name, d.rule.Path) {
			continue
		}
		rejected := rejectsWorldWritable(name) || slices.ContainsFunc(mountPoints, func(mountPoint string) bool {
			return rejectsWorldWritable(path.Join(mountPoint, d.relative(name)))
		})
		switch err := d.restrict(name, was, users, rejected); {
		case errors.Is(err, errors.ErrUnsupported), isFull(err): // without the list, some of the users could not write
			return nil
		case err != nil || ctx.Err() != nil:
			return errors.Join(err, ctx.Err())
		}
	}
	return nil
}

// restrict sets the ACL of a rejected file. It also updates the ACL of a file that another pod mounts under a rejected name.
func (d *application) restrict(name string, was entry, users []uint32, rejected bool) error {
	f, err := openRegular(d.volume, name)
	if err != nil {
		return nil //nolint:nilerr // a container has deleted or replaced it
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	is, err := describe(d.volume, name, info, func(int64) bool { return false })
	if !rejected && is.GID != delivery.WritersGroup {
		return err
	}
	if is = unrestricted(is); err != nil || is.owner != was.owner || is.Mode != was.Mode {
		return err
	}
	// The group comes first: after a crash, unrestricted recognizes the file by it.
	if err := f.Chown(0, delivery.WritersGroup); err != nil {
		return err
	}
	return os.NewSyscallError("fsetxattr", unix.Fsetxattr(int(f.Fd()), "system.posix_acl_access", accessList(was.Mode, users), 0))
}

// unrestricted returns a file as it was before restrictWriters, so that a merge does not take that for a container's change.
func unrestricted(e entry) entry {
	if e.Kind == file && e.owner == (owner{GID: delivery.WritersGroup}) && e.Mode&groupWrite != 0 {
		e.owner = owner{}
		e.Mode |= otherWrite
	}
	return e
}

// accessList encodes a POSIX ACL as Linux stores it (include/uapi/linux/posix_acl_xattr.h). The users are sorted, and get what the group has.
// So does the group 0, which gosu, su-exec and setpriv leave to a process if they get only an unknown user ID.
func accessList(mode fs.FileMode, users []uint32) []byte {
	const version, tagOwner, tagUser, tagGroup, tagNamedGroup, tagMask, tagOther = 2, 0x01, 0x02, 0x04, 0x08, 0x10, 0x20
	list := binary.LittleEndian.AppendUint32(nil, version)
	add := func(tag uint16, permissions fs.FileMode, id uint32) {
		list = binary.LittleEndian.AppendUint16(list, tag)
		list = binary.LittleEndian.AppendUint16(list, uint16(permissions&0o7))
		list = binary.LittleEndian.AppendUint32(list, id)
	}
	add(tagOwner, mode>>6, math.MaxUint32)
	for _, user := range users {
		add(tagUser, mode>>3, user)
	}
	add(tagGroup, mode>>3, math.MaxUint32)
	add(tagNamedGroup, mode>>3, 0)
	add(tagMask, mode>>3, math.MaxUint32)
	add(tagOther, mode&^otherWrite, math.MaxUint32)
	return list
}
