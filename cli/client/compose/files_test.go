package compose_test

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
)

func asUTF16(text string) string {
	var out []byte
	for _, unit := range utf16.Encode([]rune("\ufeff" + text)) {
		out = append(out, byte(unit), byte(unit>>8))
	}
	return string(out)
}

func TestLoadSavedFiles(t *testing.T) {
	var examples []example
	for name, save := range map[string]func(string) string{
		"BOM and CRLF": func(text string) string { return "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n") },
		"CR":           func(text string) string { return strings.ReplaceAll(text, "\n", "\r") },
		"UTF-16":       func(text string) string { return asUTF16(strings.ReplaceAll(text, "\n", "\r\n")) },
	} {
		examples = append(examples, example{
			name: name,
			compose: save("services:\n  web:\n    image: web:${TAG}\n    env_file: [a.env, b.env, {path: raw.env, format: raw}]\n" +
				"    environment: [UNSET, \"Log:Level=x\"]\n"),
			files: map[string]string{
				".env": save("TAG=1\nSHELL_WINS=file\n"), "a.env": save("A=ä\nB=\"x\ny\"\n"), "b.env": save("C=${A}\nSHELL_WINS"),
				"raw.env": save("# comment\nRAW=\"pa$$word\"\n"),
			},
			options: load.Options{Environ: []string{"SHELL_WINS=shell"}},
			want: `
container/web: {image: "web:1", env: [{name: A}, {name: B}, {name: C}, {name: "Log:Level"}, {name: RAW}, {name: SHELL_WINS}]}
Secret/web-env-*: {text: {A: ä, B: "x\ny", C: ä, RAW: '"pa$$word"', SHELL_WINS: shell, UNSET: null}}`,
		}, example{
			name:    name + " in other files",
			compose: `{include: [db/compose.yaml], services: {web: {extends: {file: base.yaml, service: base}}}}`,
			files: map[string]string{
				"base.yaml": save("services:\n  base:\n    image: base\n"), "db/.env": "\ufeffTAG=1\r\nPASSWORD='pa$word'\r\n",
				"db/compose.yaml": save("services:\n  db:\n    image: db:${TAG}\n    environment: {A: $PASSWORD}\n"),
			},
			want: `
container/web: {image: base}
container/db: {image: "db:1"}
Secret/db-env-*: {text: {A: pa$word}}`,
		})
	}
	run(t, examples)
}

func TestLoadMergesFiles(t *testing.T) {
	run(t, []example{{
		name: "override, include, extends and profiles",
		compose: `
include: [db/compose.yaml]
services:
  web: {extends: {file: base/base.yaml, service: base}, ports: ["81:80"]}
  tools: {image: a, profiles: [tools]}`,
		files: map[string]string{
			".env":                  "COMPOSE_PROFILES=tools\nCOMPOSE_PROJECT_NAME=my_shop",
			"compose.override.yaml": `services: {web: {ports: !reset []}}`,
			"base/base.yaml":        `services: {base: {image: base, volumes: ["./a.conf:/a.conf:ro"]}}`, "base/a.conf": "a",
			"db/compose.yaml": `services: {db: {image: db, env_file: db.env, volumes: ["./data:/data"]}}`, "db/db.env": "A=1",
		},
		want: `
Deployment/tools: {metadata: {labels: {compose.shoal.io/project: my-shop}}}
Service/web-public: null
Secret/base-a-conf-*: {text: {content: a}}
Secret/db-env-*: {text: {A: "1"}}
PersistentVolumeClaim/*: {metadata: {annotations: {compose.shoal.io/source: path ./db/data}}}`,
	}})
}

func TestLoadNamesLocalPaths(t *testing.T) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	dir := filepath.Join(home, "shop")
	writeFiles(t, dir, map[string]string{
		"compose.yaml": `services: {a: {image: a, volumes: [".:/1", "${PWD}/b:/2", "~/c:/3", "${HOME}/d:/4", "../e:/5", "/srv/f:/6"]}}`,
	})
	project, _, err := load.Project(t.Context(), load.Options{Dir: dir, Environ: []string{"PWD=" + dir, "HOME=" + home}})
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, volume := range project.Services["a"].Volumes {
		names = append(names, project.Paths[volume.Source].Name)
	}
	if got, want := strings.Join(names, "|"), ".|./b|~/c|~/d|../e|"; got != want {
		t.Errorf("local names: %q, want %q", got, want)
	}
}

func TestLoadExplainsMistakes(t *testing.T) {
	for want, e := range map[string]example{
		"line 2":                     {compose: "services:\n\tweb:\n\t\timage: a\n"},
		"set PASSWORD":               {compose: `services: {web: {image: "${PASSWORD:?set PASSWORD}"}}`},
		"imgae":                      {compose: `services: {web: {imgae: a}}`},
		"empty compose file":         {compose: ``},
		"missing.env":                {compose: `services: {web: {image: a, env_file: missing.env}}`},
		"unterminated":               {compose: `services: {web: {image: a}}`, files: map[string]string{".env": `A="x`}},
		"cycle":                      {compose: `services: {a: {image: a, depends_on: [b]}, b: {image: a, depends_on: [a]}}`},
		"wbe: the services are web":  {compose: `services: {web: {image: a}}`, options: load.Options{Skip: []string{"wbe"}}},
		"invalid project name \"A\"": {compose: `services: {web: {image: a}}`, options: load.Options{Name: "A"}},
	} {
		if _, _, err := e.load(t); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the error is %v, want one with %q", err, want)
		}
	}
	for _, env := range []string{asUTF16("TAG=1\r\n"), "TAG=1\rOTHER=2\r"} {
		files := map[string]string{"db/compose.yaml": `services: {db: {image: "db:${TAG}"}}`, "db/.env": env}
		if _, _, err := (example{compose: `include: [db/compose.yaml]`, files: files}).load(t); !strings.Contains(fmt.Sprint(err), "as UTF-8") {
			t.Errorf("an included project with the .env %q: %v", env, err)
		}
	}
	_, warnings, err := example{
		compose: "version: '3'\nservices: {web: {image: a, environment: {A: $UNSET, B: $PASSWORD}}}",
		files:   map[string]string{".env": "PASSWORD=pa$word"},
	}.load(t)
	if err != nil || len(warnings) != 2 || !strings.Contains(warnings[0], ".env, line 1: a $ begins the name") ||
		!strings.Contains(warnings[1], "nothing: UNSET (for a literal $") {
		t.Errorf("unset variables: %v, %v", warnings, err)
	}
	if _, _, err := load.Project(t.Context(), load.Options{Dir: t.TempDir()}); !errors.Is(err, load.ErrNoFile) {
		t.Errorf("without a file: %v", err)
	}
}

// FuzzConvert checks that no file crashes the conversion, and that each refusal has a remedy.
func FuzzConvert(f *testing.F) {
	f.Add(`{image: a, ports: ["80:80", "127.0.0.1:1:2/udp"], volumes: ["./a:/a", /b], user: "a:1", tmpfs: "/t:size=1m"}`)
	f.Add(`{image: a, deploy: {placement: {constraints: ["node.labels.a==b"]}}, x-shoal: {url: a.example}, healthcheck: {test: a}}`)
	f.Fuzz(func(t *testing.T, service string) {
		if strings.Contains(service, "..") || strings.Contains(service, "~") {
			return // stay in the test's directory
		}
		project, _, err := example{compose: "services:\n  web: " + service}.load(t)
		if err != nil {
			return
		}
		for _, finding := range compose.Convert(compose.Input{Project: project, Cluster: nodes("amd64")}).Findings {
			if finding.Severity == compose.Refusal && finding.Remedy == "" {
				t.Errorf("no remedy: %s", finding)
			}
		}
	})
}
