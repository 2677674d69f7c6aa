package upgrade

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"shoal/peer/wire/adminapi"
)

// Formats are a binary's formats by name. Peers of different versions compare them during an upgrade, so a name must never change.
type Formats map[string]adminapi.Format

// shared lists the formats that every peer reads, not only the peer that wrote the data.
var shared = map[string]bool{"log entry": true, "snapshot of a shard": true}

// identityDir is the format of the identity directory, which stays at the older version until a cluster key is rotated.
const identityDir = "identity folder"

// socketHolderFormat is the protocol between a peer and its socket holder (package sockholder). It stores no data.
const socketHolderFormat = "stand-in"

// volumeReplica is the format of a volume replica. Only a host that has a replica writes it.
const volumeReplica = "copy of a volume"

// Here returns this binary's formats, with Writes set to the versions that are in use in the data directory.
func Here(dataDir string) (Formats, error) {
	text, err := os.ReadFile(filepath.Join(dataDir, "identity", "identity.json"))
	if err != nil {
		return nil, err
	}
	var dir struct {
		Format int `json:"format"`
	}
	if err := json.Unmarshal(text, &dir); err != nil {
		return nil, fmt.Errorf("the identity in %s: %w", dataDir, err)
	}
	here := Own()
	identity := here[identityDir]
	identity.Writes = dir.Format
	here[identityDir] = identity
	if found, _ := os.ReadDir(filepath.Join(dataDir, "copies")); len(found) > 0 { // there may be no such directory
		here[volumeReplica] = adminapi.Format{Oldest: 1, Newest: 1, Writes: 1}
	}
	return here, nil
}

// guestRecords is the format of the records of guests.
const guestRecords = "records of guests"

// Own returns this binary's formats. A change that raises the version of a format must also raise it here.
func Own() Formats {
	return Formats{
		identityDir:           {Oldest: 1, Newest: 3, Writes: 1},
		"store folder":        {Oldest: 1, Newest: 2, Writes: 2},
		"log of the replicas": {Oldest: 1, Newest: 1, Writes: 1},
		"log entry":           {Oldest: 1, Newest: 4, Writes: 4},
		"snapshot of a shard": {Oldest: 1, Newest: 1, Writes: 1},
		socketHolderFormat:    {Oldest: 1, Newest: 1},
		volumeReplica:         {Oldest: 1, Newest: 1},
		guestRecords:          {Oldest: 1, Newest: 1},
	}
}

// Follows returns nil if a binary with the formats f can replace a binary with the formats now, while other peers still run the
// replaced binary. Otherwise the error names the incompatible format.
func (f Formats) Follows(now Formats) error {
	names := maps.Clone(now)
	maps.Copy(names, f)
	for _, name := range slices.Sorted(maps.Keys(names)) {
		next, before := f[name], now[name]
		switch {
		case before.Writes > next.Newest:
			return fmt.Errorf("it is too old: this host has data in format %d (%s), and it reads formats up to %d", before.Writes, name, next.Newest)
		case before.Writes != 0 && before.Writes < next.Oldest:
			return fmt.Errorf("it is too new: this host has data in format %d (%s), and it reads formats from %d on; upgrade to an intermediate "+
				"version first",
				before.Writes, name, next.Oldest)
		case shared[name] && next.Writes > before.Newest:
			return fmt.Errorf("it is too new: it writes format %d (%s), and the running peers read formats up to %d; upgrade to an intermediate "+
				"version first",
				next.Writes, name, before.Newest)
		}
	}
	return nil
}
