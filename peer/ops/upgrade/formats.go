package upgrade

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
)

// Format is what a program does with one format of the data on disk and on the wire: it reads the versions from Oldest to Newest and writes
// one of them.
type Format struct {
	Oldest int `json:"oldest"`
	Newest int `json:"newest"`
	Writes int `json:"writes"`
}

// Formats are a binary's formats by name. Peers of different versions compare them during an upgrade, so a name must never change.
type Formats map[string]Format

// shared formats are read by every peer, and not only by the one that wrote them.
var shared = map[string]bool{"log entry": true, "snapshot of a shard": true}

// identityDir is of the older format until a key of the cluster is replaced.
const identityDir = "identity folder"

// standIn is how a peer speaks with its stand-in (package standin). Nothing is written in it that a program without one could not read.
const standIn = "stand-in"

// volumeCopy is written only by a host that has one.
const volumeCopy = "copy of a volume"

// Here are the formats of this program with what it has written into a data directory.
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
		here[volumeCopy] = Format{Oldest: 1, Newest: 1, Writes: 1}
	}
	return here, nil
}

// guestRecords exist while the cluster has a guest. A binary without this format would accept guests as ordinary nodes.
const guestRecords = "records of guests"

// WithGuests notes that the cluster has guests.
func (f Formats) WithGuests() { f[guestRecords] = Format{Oldest: 1, Newest: 1, Writes: 1} }

// Own are the formats of this program. Whoever raises one raises it here too.
func Own() Formats {
	return Formats{
		identityDir:           {Oldest: 1, Newest: 3, Writes: 1},
		"store folder":        {Oldest: 1, Newest: 2, Writes: 2},
		"log of the replicas": {Oldest: 1, Newest: 1, Writes: 1},
		"log entry":           {Oldest: 1, Newest: 4, Writes: 4},
		"snapshot of a shard": {Oldest: 1, Newest: 1, Writes: 1},
		standIn:               {Oldest: 1, Newest: 1},
		volumeCopy:            {Oldest: 1, Newest: 1},
		guestRecords:          {Oldest: 1, Newest: 1},
	}
}

// First are those of the first release, which cannot say them.
func First() Formats {
	return Formats{
		identityDir:           {Oldest: 1, Newest: 1, Writes: 1},
		"store folder":        {Oldest: 1, Newest: 2, Writes: 2},
		"log of the replicas": {Oldest: 1, Newest: 1, Writes: 1},
		"log entry":           {Oldest: 1, Newest: 4, Writes: 4},
		"snapshot of a shard": {Oldest: 1, Newest: 1, Writes: 1},
	}
}

// Follows says why a program with these formats cannot take the place of one with the formats now, beside others that still run that one. Nil
// means that it can.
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
