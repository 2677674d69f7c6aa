package lab

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// PostgresImage is the name of the image that is built from this machine's PostgreSQL, because a lab reaches no
// registry.
const PostgresImage = "shoal.local/postgres:lab"

// ErrNoPostgres means that this machine lacks the files for [PostgresImage].
var ErrNoPostgres = errors.New("this machine has no PostgreSQL to make an image of: apt-get install postgresql busybox-static")

// postgresEntry handles the variables of examples/postgres.yaml as the entry point of Docker's image does. Like that, it runs the scripts of
// /docker-entrypoint-initdb.d on a temporary server, which listens only on its Unix socket.
const postgresEntry = `set -e
if [ ! -e "$PGDATA/PG_VERSION" ]; then
  rm -rf "$PGDATA.new"
  echo "$POSTGRES_PASSWORD" >/tmp/password
  initdb --no-sync --data-checksums --locale=C -U postgres --pwfile /tmp/password -D "$PGDATA.new" >/dev/null
  echo "host all all all password" >>"$PGDATA.new/pg_hba.conf"
  pg_ctl -s -D "$PGDATA.new" -o "-c listen_addresses= -c unix_socket_directories=/tmp -c fsync=off" -w start
  for script in /docker-entrypoint-initdb.d/*.sql; do
    [ ! -e "$script" ] || psql -q -h /tmp -U postgres -v ON_ERROR_STOP=1 -f "$script"
  done
  pg_ctl -s -D "$PGDATA.new" -m fast -w stop
  sync -f "$PGDATA.new"
  mv "$PGDATA.new" "$PGDATA"
  sync -f "$PGDATA"
fi
chmod 700 "$PGDATA"
exec postgres -c 'listen_addresses=*' -c unix_socket_directories=/tmp -c jit=off -c max_wal_size=256MB -c recovery_init_sync_method=syncfs
`

// findPostgres returns the directory of PostgreSQL's binaries, as a path below root. root is $SHOAL_UNPACKED, where hack/tools/setup.sh unpacks the
// packages, or empty for an installed PostgreSQL. Error: ErrNoPostgres.
func findPostgres() (root, bin string, err error) {
	if _, err := exec.LookPath("busybox"); err != nil {
		return "", "", ErrNoPostgres
	}
	for _, root := range []string{os.Getenv("SHOAL_UNPACKED"), ""} {
		servers, _ := fs.Glob(os.DirFS(root+"/"), "usr/lib/postgresql/*/bin/postgres") // the pattern is valid
		if len(servers) > 0 {
			return root, "/" + filepath.Dir(servers[len(servers)-1]), nil
		}
	}
	return "", "", ErrNoPostgres
}

// PostgresFiles returns the files of this machine's PostgreSQL and shell that an image needs, by their paths in the image. Error:
// ErrNoPostgres.
func PostgresFiles(ctx context.Context) (bin string, files map[string]string, err error) {
	root, bin, err := findPostgres()
	if err != nil {
		return "", nil, err
	}
	busybox, _ := exec.LookPath("busybox") // it was found
	files = map[string]string{"/bin/sh": busybox}
	for _, dir := range []string{filepath.Dir(bin), "/usr/share/postgresql/" + filepath.Base(filepath.Dir(bin)), "/usr/share/zoneinfo/Etc"} {
		err := fs.WalkDir(os.DirFS(root+dir), ".", func(name string, _ fs.DirEntry, err error) error {
			path := filepath.Join(dir, name)
			unused := strings.Contains(path, "/bitcode/") || strings.Contains(path, "/man/")
			if info, _ := os.Stat(root + path); info != nil && info.Mode().IsRegular() && !unused {
				files[path] = root + path
			}
			return err
		})
		if err != nil {
			return "", nil, fmt.Errorf("%s: %w", root+dir, err)
		}
	}
	needed, err := exec.CommandContext(ctx, "ldd", root+bin+"/postgres", root+bin+"/psql", root+bin+"/pg_basebackup").Output()
	if err != nil {
		return "", nil, fmt.Errorf("the libraries of PostgreSQL: %w", err)
	}
	for _, library := range regexp.MustCompile(`(/\S+) \(0x`).FindAllSubmatch(needed, -1) {
		files[string(library[1])] = string(library[1])
	}
	return bin, files, nil
}

// WritePostgresImage writes [PostgresImage] as a docker-archive. Error: ErrNoPostgres.
func WritePostgresImage(ctx context.Context, path string) error {
	bin, files, err := PostgresFiles(ctx)
	if err != nil {
		return err
	}
	contents := map[string][]byte{"/etc/passwd": []byte("postgres:x:70:70::/var/lib/postgresql:/bin/sh\n")}
	for inside, outside := range files {
		if contents[inside], err = os.ReadFile(outside); err != nil {
			return err
		}
	}
	var layer bytes.Buffer
	archive := tar.NewWriter(&layer)
	err = archive.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: "tmp/", Mode: 0o1777})
	dataDir := &tar.Header{Typeflag: tar.TypeDir, Name: "var/lib/postgresql/data/", Mode: 0o1777, Uid: 70, Gid: 70} // a new volume copies its owner
	err = errors.Join(err, archive.WriteHeader(dataDir))
	for inside, data := range contents {
		err = errors.Join(err, archive.WriteHeader(&tar.Header{Name: inside[1:], Mode: 0o755, Size: int64(len(data))}))
		_, failed := archive.Write(data)
		err = errors.Join(err, failed)
	}
	for _, applet := range []string{"chmod", "head", "httpd", "mv", "rm", "sync"} {
		err = errors.Join(err, archive.WriteHeader(&tar.Header{Typeflag: tar.TypeSymlink, Name: "bin/" + applet, Linkname: "sh"}))
	}
	if err := errors.Join(err, archive.Close()); err != nil {
		return err
	}
	env := []string{"PATH=" + bin + ":/bin", "PSQL_PAGER="} // the image has no pager
	how := v1.Config{Entrypoint: []string{"/bin/sh", "-c", postgresEntry}, User: "70", Env: env, StopSignal: "SIGINT"}
	image, err := ImageWith(how, static.NewLayer(layer.Bytes(), types.DockerUncompressedLayer))
	if err != nil {
		return err
	}
	tag, err := name.NewTag(PostgresImage)
	if err != nil {
		return err
	}
	return tarball.WriteToFile(path, tag, image)
}
