package load

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"
	"unicode/utf8"

	"shoal/cli/client/compose"
)

// checkout writes files into a directory called shop.
func checkout(t *testing.T, files map[string]string) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "shop")
	for name, text := range files {
		file := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func mustLoad(t *testing.T, o Options, files map[string]string) (*compose.Project, *Variables) {
	t.Helper()
	o.Dir = checkout(t, files)
	project, variables, _, err := WithVariables(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	return project, variables
}

func environmentOf(project *compose.Project, service string) string {
	data, _ := json.Marshal(project.Services[service].Environment) // only strings
	return strings.ReplaceAll(string(data), `"`, "")
}

func everything(string) bool { return true }

func TestLostVariables(t *testing.T) {
	const shop = `
x-unused: {A: $UNUSED}
include: [cache/compose.yaml]
services:
  web:
    image: web
    environment: ["API_KEY=${API_KEY}", "SIGNING=${SIGNING:-dev}", SMTP, "TAG=$TAG", "LITERAL=$$UNUSED"]
    env_file: [web.env, {path: local.env, required: false}]
  db: {image: db, environment: {PASSWORD: }, volumes: ["${DATA:-./data}:/data"]}
`
	owner := map[string]string{
		"compose.yaml": shop, "web.env": "URL=db://$VIA_FILE", "local.env": "LOCAL=1", "cache/.env": "CACHE=1",
		"cache/compose.yaml": "services: {cache: {image: c, environment: {A: $CACHE}}}",
		".env":               "API_KEY=1\nSIGNING=2\nSMTP=3\nPASSWORD=4\nVIA_FILE=5\nUNUSED=6\nDATA=./d",
	}
	_, deployed := mustLoad(t, Options{Environ: []string{"TAG=1"}}, owner)
	last := deployed.Next(nil, everything)
	if got, want := fmt.Sprint(last),
		"map[.env:[API_KEY DATA PASSWORD SIGNING SMTP VIA_FILE] cache/.env:[CACHE] local.env:[LOCAL] the shell:[TAG] web.env:[URL]]"; got != want {
		t.Fatalf("the sources are %s, want %s", got, want)
	}
	all := map[string]string{"API_KEY": "1", "SIGNING": "2", "SMTP": "3", "PASSWORD": "4", "VIA_FILE": "5", "DATA": "./d"}
	onlyWeb := func(service string) bool { return service == "web" }
	for name, c := range map[string]struct {
		remove, env      string
		options          Options
		scope            Scope
		missing, dropped string
	}{
		"the same files":        {},
		"a fresh clone":         {remove: ".env", missing: ".env:[API_KEY DATA PASSWORD SIGNING SMTP VIA_FILE]"},
		"one service":           {remove: ".env", scope: onlyWeb, missing: ".env:[API_KEY SIGNING SMTP VIA_FILE]"},
		"stored variables":      {remove: ".env", options: Options{Stored: all}},
		"a line has left":       {env: "API_KEY=1\nSIGNING=2\nVIA_FILE=5", scope: onlyWeb, dropped: ".env:[SMTP]"},
		"an optional file":      {remove: "local.env", missing: "local.env:[LOCAL]"},
		"an included file":      {remove: "cache/.env", missing: "cache/.env:[CACHE]"},
		"the shell has changed": {options: Options{Environ: []string{}}, dropped: "the shell:[TAG]"},
		"another env file": {
			remove: ".env", options: Options{EnvFiles: []string{os.DevNull}}, scope: onlyWeb, dropped: ".env:[API_KEY SIGNING SMTP VIA_FILE]",
		},
		"the shell of CI": {
			remove: ".env", options: Options{Environ: []string{"TAG=1", "API_KEY=", "SIGNING=2", "SMTP=3", "VIA_FILE=5"}}, scope: onlyWeb,
			dropped: ".env:[API_KEY]",
		},
	} {
		files := maps.Clone(owner)
		delete(files, c.remove)
		if c.env != "" {
			files[".env"] = c.env
		}
		if c.options.Environ == nil {
			c.options.Environ = []string{"TAG=1"}
		}
		if c.scope == nil {
			c.scope = everything
		}
		_, v := mustLoad(t, c.options, files)
		missing, dropped := v.Lost(last, c.scope)
		if got, want := fmt.Sprint(missing, dropped), "map["+c.missing+"] map["+c.dropped+"]"; got != want {
			t.Errorf("%s: missing and dropped are %s, want %s", name, got, want)
		}
		if next := v.Next(last, onlyWeb); c.remove != ".env" && !strings.Contains(fmt.Sprint(next[".env"]), "PASSWORD") {
			t.Errorf("%s: a deployment of web forgets the variables of db: %v", name, next)
		}
	}
}

func TestStoredVariablesOverrideAndStandIn(t *testing.T) {
	files := map[string]string{"compose.yaml": `{name: "${APP:-shop}", services: {web: {image: a, env_file: .env},
  db: {image: a, environment: ["A=${A:?}", B]}}}`}
	stored := Options{Stored: map[string]string{"A": "stored $x", "B": "stored", "APP": "other"}, Environ: []string{"B=shell"}}
	project, v := mustLoad(t, stored, files)
	if got := project.Name + environmentOf(project, "web") + environmentOf(project, "db"); got !=
		"shop{A:stored $x,APP:other,B:stored}{A:stored $x,B:stored}" {
		t.Errorf("a fresh clone has %s", got)
	}
	last := v.Next(nil, everything)
	files[".env"] = "A=file\nAPP=shop\nC=$A"
	project, v = mustLoad(t, stored, files)
	findings := fmt.Sprint(v.Findings(everything))
	if got := environmentOf(project, "web"); got != "{A:stored $x,APP:other,B:stored,C:stored $x}" ||
		!strings.Contains(findings, "of A, APP override other values in .env") ||
		!strings.Contains(findings, "of B override other values in the shell") {
		t.Errorf("beside .env, web has %s, and the findings are %s", got, findings)
	}
	for want, secret := range map[string]map[string]string{"map[the stored variables:[B]] map[]": nil, "map[] map[the stored variables:[B]]": {}} {
		_, v = mustLoad(t, Options{Stored: secret}, files)
		if got := fmt.Sprint(v.Lost(last, everything)); got != want {
			t.Errorf("with the stored variables %#v, missing and dropped are %s, want %s", secret, got, want)
		}
	}
	_, _, err := Project(t.Context(), Options{Dir: checkout(t, files), Stored: map[string]string{"COMPOSE_PROFILES": "x"}})
	if !strings.Contains(fmt.Sprint(err), "COMPOSE_PROFILES cannot be stored") {
		t.Errorf("a stored COMPOSE_PROFILES: %v", err)
	}
}

func TestStageNeverGetsTheValuesOfProduction(t *testing.T) {
	files := map[string]string{
		"docker-compose.yml": "{x-shoal: {cluster: eu}, services: {web: {image: a, env_file: .env, environment: {A: $A, B: $B}}}}",
		".env":               "COMPOSE_PROJECT_NAME=store\nA=production\nB=production",
		".env.staging":       "A=staging", "compose.staging.yaml": "{name: other, x-shoal: {cluster: test}, services: {web: {image: b}}}",
	}
	project, _ := mustLoad(t, Options{Stage: "staging"}, files)
	if got := project.Name + " " + project.Services["web"].Image + environmentOf(project, "web"); got != "store-staging b{A:staging,B:}" {
		t.Errorf("the stage is %s", got)
	}
	if id, err := Identify(Options{Dir: project.WorkingDir, Stage: "staging"}); err != nil || id.Base != "store" || id.Cluster != "test" {
		t.Errorf("the identity is %+v, %v", id, err)
	}
	if project, _ = mustLoad(t, Options{Stage: Preview}, files); environmentOf(project, "web") != "{A:,B:}" {
		t.Errorf("a preview has %s", environmentOf(project, "web"))
	}
	for want, edits := range map[string]map[string]string{
		"docker-compose.staging.yml does not exist": {"compose.staging.yaml": ""},
		"keep one":        {"docker-compose.staging.yml": "{}"},
		".env.staging":    {".env.staging": ""},
		"mounts .env":     {"compose.staging.yaml": `services: {web: {volumes: ["./.env:/app/.env"]}}`},
		"the value of B ": {"compose.staging.yaml": "include: [db.yaml]", "db.yaml": "services: {db: {image: a, environment: [A, B]}}"},
	} {
		edited := maps.Clone(files)
		maps.Copy(edited, edits)
		maps.DeleteFunc(edited, func(_, text string) bool { return text == "" })
		if _, _, err := Project(t.Context(), Options{Dir: checkout(t, edited), Stage: "staging"}); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("the error is %v, want one with %q", err, want)
		}
	}
	for _, name := range []string{"", " ", "preview", "Staging", "-f", "../x", "a.b"} {
		if err := new(Stage).Set(name); err == nil {
			t.Errorf("%q is a stage", name)
		}
	}
}

func TestIdentifyNeedsNoVariables(t *testing.T) {
	for _, text := range []string{`image: "${TAG:?}"`, `image: a, volumes: ["${DATA}:/data"]`, `image: a, read_only: $FLAG`} {
		o := Options{Dir: checkout(t, map[string]string{"compose.yaml": "{name: My_Store, services: {web: {" + text + "}}}"})}
		if id, err := Identify(o); err != nil || id.Name != "my_store" || Check(t.Context(), o) != nil {
			t.Errorf("%s: %+v, %v, %v", text, id, err, Check(t.Context(), o))
		}
	}
	if err := Check(t.Context(), Options{Dir: checkout(t, map[string]string{"compose.yaml": "services: {web: {imgae: a}}"})}); err == nil {
		t.Error("an unknown key passes the check")
	}
}

func TestMessagesHaveNoSecret(t *testing.T) {
	const plain = "services: {web: {image: a, environment: {A: $API_KEY}}}"
	type files = map[string]string
	for want, project := range map[string]files{
		".env, line 2: unterminated":     {".env": "A=1\nAPI_KEY=\"hunter2\nB=2\n"},
		"line 2: expected NAME=VALUE":    {".env": "API_KEY=-----BEGIN KEY-----\nhunter2+hunter2/\n-----END KEY-----\n"},
		".env, line 1: a value has a ${": {".env": "API_KEY=hunter2${"},
		".env, line 1: a $ begins":       {".env": "API_KEY=$2a$10$hunter2/x"},
		"a.env, line 1: unterminated":    {"compose.yaml": "services: {web: {image: a, env_file: a.env}}", "a.env": "A='hunter2"},
		"unterminated quoted value":      {"compose.yaml": "include: [{path: db.yaml, env_file: a.env}]", "db.yaml": plain, "a.env": "A='hunter2"},
		"a ${ that begins no variable":   {"compose.yaml": "services: {web: {image: a, label_file: a.env}}", "a.env": "A=hunter2${"},
		"services.web.environment.A":     {"compose.yaml": `services: {web: {image: a, environment: {A: "hunter2${"}}}`},
		"${API_KEY}":                     {"compose.yaml": "services: {web: {image: a, read_only: $API_KEY}}", ".env": "API_KEY=hunter2"},
	} {
		if project["compose.yaml"] == "" {
			project["compose.yaml"] = plain
		}
		_, warnings, err := Project(t.Context(), Options{Dir: checkout(t, project)})
		if got := fmt.Sprint(warnings, err); !strings.Contains(got, want) || strings.Contains(got, "hunter2") {
			t.Errorf("the messages are %s, want %q and no secret", got, want)
		}
	}
}

func TestFindingsNameValuesOutsideSecrets(t *testing.T) {
	project, v := mustLoad(t, Options{Environ: []string{"CI_TOKEN=t", "BUILD=7"}}, map[string]string{
		".env": "PASSWORD=db\nDB_USER=shop\nDB=postgres://a:b@db/shop\nTAG=1", "base.yaml": "services: {base: {entrypoint: [run, $DB]}}",
		"compose.yaml": `services:
  cache: {image: "a:$TAG", command: "serve --requirepass ${PASSWORD}", labels: ["token=$CI_TOKEN", "build=$BUILD"]}
  db: {image: a, environment: [PASSWORD], command: "sh -c 'db $$PASSWORD'", healthcheck: {test: [CMD, ready, db, "${DB_USER:-x}"]}}
  web: {image: a, extends: {file: base.yaml, service: base}}`,
	})
	var got []string
	for _, f := range v.Findings(everything) {
		got = append(got, fmt.Sprint(f.Severity == compose.Warning, " ", f.Key, " ", strings.Fields(f.Message)[3]))
	}
	if want := "[false services.db.healthcheck DB_USER]"; fmt.Sprint(got) != want {
		t.Errorf("the findings are %v, want %s", got, want)
	}
	got = nil
	for key, secrets := range project.Confidential {
		got = append(got, key+" "+secrets[0].Name)
	}
	slices.Sort(got)
	if want := "[services.cache.command PASSWORD services.cache.labels CI_TOKEN services.web.entrypoint DB]"; fmt.Sprint(got) != want {
		t.Errorf("the secrets are %v, want %s", got, want)
	}
}

func TestParseEnvReadsFilesAsTheyAreSaved(t *testing.T) {
	const text = "# comment\nexport A=ä # comment\nCERT=\"one\\ntwo\\n\"\nKEY='one\ntwo'\nHASH='$2a$10$x'\nURL=db://${A}/$HOME\nHOME\nEMPTY=\n"
	want := map[string]string{"A": "ä", "CERT": "one\ntwo\n", "KEY": "one\ntwo", "HASH": "$2a$10$x", "URL": "db://ä/h", "HOME": "h", "EMPTY": ""}
	windows, wide := "\ufeff"+strings.ReplaceAll(text, "\n", "\r\n"), []byte{}
	for _, unit := range utf16.Encode([]rune(windows)) {
		wide = append(wide, byte(unit), byte(unit>>8))
	}
	for _, saved := range []string{text, windows, string(wide)} {
		if got, warnings, err := ParseEnv(strings.NewReader(saved), ".env", []string{"HOME=h", "EMPTY=shell", "A=shell"}, ""); err != nil ||
			fmt.Sprint(warnings) != "[.env takes HOME from this shell]" || !maps.Equal(got, want) {
			t.Errorf("%q has %q, %v, %v", saved, got, warnings, err)
		}
	}
}

func FuzzFormatEnv(f *testing.F) {
	for _, value := range []string{"", "a b #c", `"'`, `\`, `a\`, `\"`, `\\n`, "$A ${B} $$", `\$`, "one\r\ntwo\n", "\tä "} {
		f.Add(value)
	}
	f.Fuzz(func(t *testing.T, value string) {
		if !utf8.ValidString(value) || strings.ContainsRune(value, 0) {
			return
		}
		text := FormatEnv(map[string]string{"A": value, "B": "b"})
		if got, _, err := ParseEnv(strings.NewReader(text), "file", nil, ""); err != nil || got["A"] != value || got["B"] != "b" {
			t.Errorf("%q was written as %q, and read as %q, %v", value, text, got, err)
		}
	})
}

func TestEnvFileFromAPipeLoadsTwice(t *testing.T) {
	read, write, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer read.Close()
	if _, err := write.WriteString("A=piped\n"); err != nil || write.Close() != nil {
		t.Fatal(err)
	}
	for range 2 {
		o := Options{EnvFiles: []string{fmt.Sprint("/dev/fd/", read.Fd())}}
		if project, _ := mustLoad(t, o, map[string]string{"compose.yaml": "services: {web: {image: a, environment: [A]}}"}); environmentOf(
			project, "web") != "{A:piped}" {
			t.Errorf("web has %s", environmentOf(project, "web"))
		}
	}
}

func TestInSuggestions(t *testing.T) {
	const message = "`peer up`, `peer compose up web`, `peer compose -p shop-test down`, `peer upgrade`"
	const want = "`peer up --stage test`, `peer compose --stage test up web`, `peer compose -p shop-test down`, `peer upgrade`"
	if got := Stage("test").InSuggestions(message); got != want || Stage("").InSuggestions(message) != message {
		t.Errorf("the message is %s", got)
	}
}

func TestEmptiedFindsOnlySecretsThatNobodyRemoved(t *testing.T) {
	const text = `services: {web: {image: a, env_file: web.env,
  environment: {A: "${APP_KEY:-}", B: "${DEBUG:-}", C: "${DB:-}", D: "${MAIL_TOKEN:-}"}}}`
	const url = "postgres://a:b@db/shop"
	shell := []string{"APP_KEY=a", "DEBUG=1", "DB=" + url}
	load := func(environ []string, dotEnv, webEnv string) *Variables {
		_, v := mustLoad(t, Options{Environ: environ}, map[string]string{"compose.yaml": text, ".env": dotEnv, "web.env": webEnv})
		return v
	}
	last := load(shell, "MAIL_TOKEN=a", "S3_SECRET=a").Next(nil, everything)
	for name, c := range map[string]struct {
		now  *Variables
		want string
	}{
		"another shell":        {load(nil, "MAIL_TOKEN=a", "S3_SECRET=a"), "map[the shell:[APP_KEY DB]]"},
		"without DEBUG":        {load([]string{shell[0], shell[2]}, "MAIL_TOKEN=a", "S3_SECRET=a"), "map[]"},
		"moved into .env":      {load(nil, "MAIL_TOKEN=a\nAPP_KEY=a\nDB=a", "S3_SECRET=a"), "map[]"},
		"lines have left":      {load(shell, "", ""), "map[]"},
		"a pipeline's blanks":  {load(shell, "MAIL_TOKEN=", "S3_SECRET="), "map[.env:[MAIL_TOKEN] web.env:[S3_SECRET]]"},
		"a blank in the shell": {load(append(shell[1:], "APP_KEY="), "MAIL_TOKEN=a", "S3_SECRET=a"), "map[the shell:[APP_KEY]]"},
	} {
		deployed := func(name string) string { return map[string]string{"DB": url}[name] }
		if got := fmt.Sprint(c.now.Emptied(last, everything, deployed)); got != c.want {
			t.Errorf("%s: emptied are %s, want %s", name, got, c.want)
		}
	}
}
