package volumes

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func failsWith(t *testing.T, err error, cause string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(err), cause) {
		t.Errorf("%v, want %s", err, cause)
	}
}

func TestLocalVolumeOnAnotherDisk(t *testing.T) {
	l, disk := LocalAt(t.TempDir()), t.TempDir()
	path, err := l.MakeIn(disk, "pvc-1")
	if err != nil || !strings.HasPrefix(path, disk) || !l.Has("pvc-1") {
		t.Fatalf("%s: %v", path, err)
	}
	if info, err := os.Stat(filepath.Dir(path)); err != nil || info.Mode().Perm() != 0o700 {
		t.Errorf("other users of the host can reach the volume: %v", err)
	}
	unmounted := filepath.Join(t.TempDir(), "unmounted")
	if err := os.Rename(filepath.Dir(path), unmounted); err != nil {
		t.Fatal(err)
	}
	_, err = l.MakeIn(disk, "pvc-2")
	failsWith(t, err, "is not mounted")
	failsWith(t, l.Remove("pvc-1"), "mount the disk")
	if err := errors.Join(os.Rename(unmounted, filepath.Dir(path)), l.Remove("pvc-1")); err != nil || l.Has("pvc-1") {
		t.Errorf("the deletion: %v", err)
	}
	if left, err := os.ReadDir(filepath.Dir(path)); err != nil || len(left) > 0 {
		t.Errorf("the disk still has %v: %v", left, err)
	}
}

func TestLocalVolumeNeedsItsDisk(t *testing.T) {
	l, point := LocalAt(t.TempDir()), t.TempDir()
	defer func(path string) { fstab = path }(fstab)
	fstab = filepath.Join(t.TempDir(), "fstab")
	if err := os.WriteFile(fstab, []byte("# disks\nLABEL=root / ext4\nLABEL=data "+point+"/ ext4 nofail\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for nodePath, cause := range map[string]string{point: "is not mounted", point + "/data": "is no directory", l.dir: "default volumes"} {
		_, err := l.MakeIn(nodePath, "pvc-1")
		failsWith(t, err, cause)
	}
	if written, _ := os.ReadDir(point); len(written) > 0 || l.Has("pvc-1") {
		t.Errorf("a refusal has created %v", written)
	}
}

func TestLocalRemoveFollowsOnlyItsOwnLinks(t *testing.T) {
	l, foreign := LocalAt(t.TempDir()), t.TempDir()
	err := errors.Join(l.Adopt("pvc-1", foreign), os.Symlink(foreign, filepath.Join(l.dir, "pvc-2")), l.Remove("pvc-1"), l.Remove("pvc-2"))
	if err != nil || IsLost(foreign) {
		t.Errorf("the foreign directory is lost: %t, %v", IsLost(foreign), err)
	}
}

func TestLocalRecreateIsWholeOrAbsent(t *testing.T) {
	l := LocalAt(t.TempDir())
	path, _ := l.Path("pvc-1")
	failsWith(t, l.Recreate("pvc-1", filepath.Join(t.TempDir(), "pvc-1"), nil), "is neither in")
	failsWith(t, l.Recreate("pvc-1", path, func(string) error { return errors.New("interrupted") }), "interrupted")
	if left, _ := os.ReadDir(l.dir); len(left) > 0 {
		t.Errorf("a failure has left %v", left)
	}
	if err := l.Recreate("pvc-1", path, func(string) error { return nil }); err != nil || IsLost(path) {
		t.Errorf("lost: %t, %v", IsLost(path), err)
	}
	failsWith(t, l.Recreate("pvc-1", path, nil), "is not missing")
}

func TestLocalClaimWithADataSourceIsRefused(t *testing.T) {
	failsWith(t, CheckLocalClaim(&corev1.PersistentVolumeClaimSpec{DataSource: &corev1.TypedLocalObjectReference{}}), "dataSource")
	failsWith(t, CheckLocalClaim(&corev1.PersistentVolumeClaimSpec{DataSourceRef: &corev1.TypedObjectReference{}}), "dataSource")
}
