// Package examples embeds the manifests in this directory that the lab and the web UI use, so that the peer binary is self-contained.
package examples

import (
	"embed"
	"strings"
)

// WebSource is the Go source of the demo's server (examples/web/main.go), a single file without dependencies.
//
//go:embed web/main.go
var WebSource []byte

// WebManifest is examples/web.yaml: a Deployment of three and its Service.
//
//go:embed web.yaml
var WebManifest []byte

// WebImage is the name under which web.yaml expects the demo's image.
const WebImage = "shoal.local/web:demo"

// PostgresManifest is examples/postgres.yaml: a StatefulSet on a replicated volume, and its Service.
//
//go:embed postgres.yaml
var PostgresManifest string

// Visitor has the directory visitor: the Compose project that the labs check from outside the cluster.
//
//go:embed visitor
var Visitor embed.FS

//go:embed start/*.yaml
var starters embed.FS

// Starter is a file that people begin with. Its title is its first line.
type Starter struct {
	Name     string `json:"name"`
	Title    string `json:"title"`
	Manifest string `json:"manifest"`
}

// Starters are the files of examples/start.
func Starters() []Starter {
	var all []Starter
	for _, name := range []string{"web-app", "database", "queue", "cron-job"} {
		text, _ := starters.ReadFile("start/" + name + ".yaml") // a test reads each
		title, _, _ := strings.Cut(strings.TrimPrefix(string(text), "# "), "\n")
		all = append(all, Starter{Name: name, Title: title, Manifest: string(text)})
	}
	return all
}
