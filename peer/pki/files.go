package pki

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strings"

	"shoal/internal/atomicfile"
)

// DefaultDataDir is the data directory of a host's one peer.
const DefaultDataDir = "/var/lib/shoal"

// The layout of <data>/identity. Every file has mode 0600, the directory 0700. The directory is created by one rename, and later changes
// replace single files by rename, so a crash at any point leaves a directory that loads. After the first key rotation, keys.json replaces
// the five files of the initial keys. A guest has guest.json instead of peer.crt and the cluster's keys.
const (
	dirName     = "identity"
	pendingName = "identity.new" // a peer's own keys, before it belongs to a cluster

	manifestFile       = "identity.json"
	caFile             = "ca.crt"
	caKeyFile          = "ca.key"
	serviceAccountFile = "serviceaccount.key"
	gossipFile         = "gossip.key"
	encryptionFile     = "encryption.key"
	peerKeyFile        = "peer.key"
	peerCertFile       = "peer.crt"
	wireGuardFile      = "wireguard.key"
	keysFile           = "keys.json"
	guestFile          = "guest.json"
)

// formatVersion is the newest layout of a full peer. Until the first key rotation this binary writes foundingFormat, which older versions
// read too. guestFormat is the layout of a guest.
const (
	guestFormat    = 3
	formatVersion  = 2
	foundingFormat = 1
)

// foundingFiles hold the cluster's initial keys.
var foundingFiles = []string{caFile, caKeyFile, serviceAccountFile, gossipFile, encryptionFile}

// manifest describes the identity directory. Sums holds the SHA-256 of every immutable file, to distinguish disk corruption from a bad certificate.
type manifest struct {
	Format      int               `json:"format"`
	ClusterID   string            `json:"clusterID"`
	PeerID      string            `json:"peerID"`
	Name        string            `json:"name"`
	Founder     bool              `json:"founder,omitempty"`
	ClusterCIDR netip.Prefix      `json:"clusterCIDR"`
	ServiceCIDR netip.Prefix      `json:"serviceCIDR"`
	Domain      string            `json:"domain,omitempty"`
	Sums        map[string]string `json:"sha256"`
}

// manifestOf is the manifest of a full peer, without sums.
func manifestOf(c *Cluster, peerID, name string) manifest {
	m := manifest{
		Format: foundingFormat, ClusterID: c.ID, PeerID: peerID, Name: name,
		ClusterCIDR: c.ClusterCIDR, ServiceCIDR: c.ServiceCIDR, Domain: c.CustomDomain,
	}
	if c.Generation > 0 {
		m.Format = formatVersion
	}
	return m
}

// writeFile replaces name in dir atomically: after a crash the file has either the old or the new content.
func writeFile(dir, name string, content []byte) (err error) {
	temporary, err := os.CreateTemp(dir, "."+name+".*") // created with mode 0600
	if err != nil {
		return fmt.Errorf("write %s: %w", filepath.Join(dir, name), err)
	}
	defer func() {
		if err != nil {
			_ = os.Remove(temporary.Name())
			err = fmt.Errorf("write %s: %w", filepath.Join(dir, name), err)
		}
	}()
	if _, err = temporary.Write(content); err != nil {
		_ = temporary.Close()
		return err
	}
	if err = temporary.Sync(); err != nil {
		_ = temporary.Close()
		return err
	}
	if err = temporary.Close(); err != nil {
		return err
	}
	if err = os.Rename(temporary.Name(), filepath.Join(dir, name)); err != nil {
		return err
	}
	return atomicfile.SyncDir(dir)
}

// folder reads the files of one identity directory, and refuses files that other users can access.
type folder struct {
	path string
	sums map[string]string
}

// openDir checks the directory's type and permissions. It returns fs.ErrNotExist if the directory is missing.
func openDir(path string) (folder, error) {
	info, err := os.Stat(path)
	if err != nil {
		return folder{}, err
	}
	if !info.IsDir() {
		return folder{}, fmt.Errorf("%s is not a directory", path)
	}
	if info.Mode().Perm()&0o077 != 0 {
		return folder{}, fmt.Errorf("%s can be entered by other users (mode %04o): run chmod 700 %s", path, info.Mode().Perm(), path)
	}
	return folder{path: path, sums: map[string]string{}}, nil
}

func (f folder) read(name string) ([]byte, error) {
	path := filepath.Join(f.path, name)
	info, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s is missing: %s", path, repairAdvice)
	}
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a plain file", path)
	}
	if info.Mode().Perm()&0o077 != 0 {
		return nil, fmt.Errorf("%s can be read by other users (mode %04o): run chmod 600 %s", path, info.Mode().Perm(), path)
	}
	content, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	f.sums[name] = sumOf(content)
	return content, nil
}

func sumOf(content []byte) string {
	sum := sha256.Sum256(content)
	return hex.EncodeToString(sum[:])
}

// repairAdvice is the remedy for an unusable identity. The two directories may hold the only copy of a volume.
const repairAdvice = "restore it from a backup, or empty the data directory except for volumes/ and copies/, and join again"

// damaged says which file cannot be used, and what to do about it.
func (f folder) damaged(name string, err error) error {
	return fmt.Errorf("%s is damaged (%w): %s", filepath.Join(f.path, name), err, repairAdvice)
}

func (f folder) manifest() (manifest, error) {
	var m manifest
	content, err := f.read(manifestFile)
	if err != nil {
		return m, err
	}
	if err := json.Unmarshal(content, &m); err != nil {
		return m, f.damaged(manifestFile, err)
	}
	switch {
	case m.Format > guestFormat:
		return m, fmt.Errorf("%s was written by a newer version (format %d, this binary reads %d): run that version or a later "+
			"one", f.path, m.Format, guestFormat)
	case m.Format < 1:
		return m, f.damaged(manifestFile, errors.New("it has no format number"))
	}
	return m, nil
}

// replacedKeys is the content of keys.json.
type replacedKeys struct {
	Sum  string          `json:"sha256"` // of Keys
	Keys json.RawMessage `json:"keys"`
}

// replaced reads keys.json. It returns fs.ErrNotExist if no key was ever rotated.
func (f folder) replaced() (*Cluster, error) {
	if _, err := os.Lstat(filepath.Join(f.path, keysFile)); err != nil {
		return nil, err
	}
	text, err := f.read(keysFile)
	if err != nil {
		return nil, err
	}
	var file replacedKeys
	if err := json.Unmarshal(text, &file); err != nil {
		return nil, f.damaged(keysFile, err)
	}
	if sumOf(file.Keys) != file.Sum {
		return nil, f.damaged(keysFile, errors.New("its SHA-256 is not the recorded one"))
	}
	cluster := &Cluster{}
	if err := cluster.UnmarshalJSON(file.Keys); err != nil {
		return nil, f.damaged(keysFile, err)
	}
	return cluster, nil
}

func writeReplaced(dir string, c *Cluster) error {
	keys, err := c.MarshalJSON()
	if err != nil {
		return err
	}
	text, err := json.Marshal(replacedKeys{Sum: sumOf(keys), Keys: keys})
	if err != nil {
		return err
	}
	return writeFile(dir, keysFile, text)
}

// replaceKeys stores the keys of a newer generation. It writes keys.json, then raises the manifest's format so that versions without key
// rotation refuse the directory, and last deletes the initial keys.
func (f folder) replaceKeys(c *Cluster) error {
	if err := writeReplaced(f.path, c); err != nil {
		return err
	}
	m, err := f.manifest()
	if err != nil {
		return err
	}
	if m.Format < formatVersion {
		m.Format = formatVersion
		for _, name := range foundingFiles {
			delete(m.Sums, name)
		}
		if err := m.write(f.path); err != nil {
			return err
		}
	}
	for _, name := range foundingFiles {
		if err := os.Remove(filepath.Join(f.path, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

func (m manifest) write(dir string) error {
	text, err := json.MarshalIndent(m, "", "  ")
	if err != nil {
		return err
	}
	return writeFile(dir, manifestFile, append(text, '\n'))
}

// cluster reads the shared secrets and checks them against the manifest.
func (f folder) cluster(m manifest) (*Cluster, error) {
	cluster, err := f.replaced()
	switch {
	case errors.Is(err, fs.ErrNotExist) && m.Format > foundingFormat:
		_, err = f.read(keysFile) // for the error that tells the user what to do
	case errors.Is(err, fs.ErrNotExist):
		if cluster, err = f.founding(m); err != nil {
			if replaced, late := f.replaced(); late == nil { // a running peer has rotated a key meanwhile
				cluster, err = replaced, nil
			}
		}
	}
	if err != nil {
		return nil, err
	}
	if cluster.ID != m.ClusterID {
		return nil, fmt.Errorf("%s mixes two clusters: it was made for %s, but its CA is that of %s; restore it from a backup", f.path, m.ClusterID, cluster.ID)
	}
	return cluster, nil
}

// founding reads the cluster's initial keys.
func (f folder) founding(m manifest) (*Cluster, error) {
	texts := map[string]string{}
	for _, name := range foundingFiles {
		content, err := f.read(name)
		if err != nil {
			return nil, err
		}
		if m.Sums[name] != f.sums[name] {
			return nil, f.damaged(name, errors.New("its SHA-256 is not the recorded one"))
		}
		texts[name] = string(content)
	}
	gossip, err := base64.StdEncoding.DecodeString(strings.TrimSpace(texts[gossipFile]))
	if err != nil {
		return nil, f.damaged(gossipFile, err)
	}
	encryption, err := base64.StdEncoding.DecodeString(strings.TrimSpace(texts[encryptionFile]))
	if err != nil {
		return nil, f.damaged(encryptionFile, err)
	}
	cluster, err := bundle{
		CA: texts[caFile], CAKey: texts[caKeyFile], ServiceAccountKey: texts[serviceAccountFile],
		GossipKey: gossip, EncryptionKey: encryption, ClusterCIDR: m.ClusterCIDR, ServiceCIDR: m.ServiceCIDR, CustomDomain: m.Domain,
	}.cluster()
	if err != nil {
		return nil, fmt.Errorf("%s is damaged (%w): %s", f.path, err, repairAdvice)
	}
	return cluster, nil
}

// writeCluster writes the shared secrets and returns their sums.
func writeCluster(dir string, c *Cluster) (map[string]string, error) {
	if c.Generation > 0 {
		return map[string]string{}, writeReplaced(dir, c)
	}
	caKey, err := encodeKey(c.caKey)
	if err != nil {
		return nil, err
	}
	serviceAccountKey, err := encodeKey(c.ServiceAccountKey)
	if err != nil {
		return nil, err
	}
	sums := map[string]string{}
	for name, content := range map[string][]byte{
		caFile: c.CAPEM(), caKeyFile: caKey, serviceAccountFile: serviceAccountKey,
		gossipFile:     []byte(base64.StdEncoding.EncodeToString(c.GossipKey) + "\n"),
		encryptionFile: []byte(base64.StdEncoding.EncodeToString(c.EncryptionKey) + "\n"),
	} {
		if err := writeFile(dir, name, content); err != nil {
			return nil, err
		}
		sums[name] = sumOf(content)
	}
	return sums, nil
}
