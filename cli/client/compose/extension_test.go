package compose_test

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"sigs.k8s.io/yaml"

	"shoal/cli/client/compose"
)

var rewrite = flag.Bool("rewrite", false, "regenerate the JSON Schema of x-shoal")

const schemaFile = "../../../docs/x-shoal.schema.json"

func TestSchemaIsCurrent(t *testing.T) {
	schema, err := compose.Schema()
	if err == nil && *rewrite {
		err = os.WriteFile(schemaFile, schema, 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}
	if published, _ := os.ReadFile(schemaFile); !bytes.Equal(published, schema) {
		t.Errorf("%s is out of date: run `just reference`", schemaFile)
	}
	if bytes.Contains(schema, []byte(`"description": ""`)) {
		t.Error("a key of x-shoal has no tag help")
	}
}

func webWith(keys string) string { return "services: {web: {image: a, x-shoal: {" + keys + "}}}" }

func TestSchemaJudgesFiles(t *testing.T) {
	schema, err := jsonschema.NewCompiler().Compile(schemaFile)
	if err != nil {
		t.Fatal(err)
	}
	manual, _ := os.ReadFile("../../../docs/compose-reference.md")
	documented := regexp.MustCompile("(?s)\n## x-shoal\n.*?```yaml\n(.*?)```").FindSubmatch(manual)
	if documented == nil {
		t.Fatal("the manual has no example of x-shoal")
	}
	for file, valid := range map[string]bool{
		string(documented[1]): true, webWith(`port: "${PORT:-80}", compress: $ON, data: $DIRS`): true, "volumes: {a: null}": true,
		"volumes: {a: {x-shoal: {backup: false, size: 5GB}}}": true, "volumes: {a: {x-shoal: {backup: never}}}": false,
		webWith("hots: a"): false, webWith("compress: maybe"): false, webWith("port: http"): false, "x-shoal: {volumes: replicated}": false,
	} {
		var value any
		if err := yaml.Unmarshal([]byte(file), &value); err != nil {
			t.Fatal(err)
		}
		if err := schema.Validate(value); (err == nil) != valid {
			t.Errorf("%s: want valid %t: %v", file, valid, err)
		}
	}
}

func TestExtensionTakesVariables(t *testing.T) {
	run(t, []example{{
		name: "every type",
		compose: `
x-shoal: {volumes: {size: "${SIZE}", class: "${UNSET:-}"}}
services:
  web:
    image: a
    volumes: ["./a:/a", "./b:/b", "rows:/rows"]
    x-shoal: {URL: "http://${HOST}", port: "${PORT:-81}", compress: "${ON}", access_log: "${LOG:-false}", job: "${UNSET:-}", data: "${DATA}"}
volumes: {rows: {x-shoal: {backup: "${BACKUP}"}}}`,
		files: map[string]string{".env": "HOST=a.example\nON=Yes\nSIZE=5GB\nDATA=/a, /b\nBACKUP=off", "a/f": "", "b/f": ""},
		want: `
Ingress/web:
  metadata: {annotations: {shoal.io/compress: "true", shoal.io/access-log: null}}
  spec: {rules: [{host: a.example, http: {paths: [{backend: {service: {port: {number: 81}}}}]}}]}
PersistentVolumeClaim/b-*: {metadata: {annotations: {compose.shoal.io/sync: null}}}
PersistentVolumeClaim/rows:
  metadata: {annotations: {shoal.io/backup: "false"}}
  spec: {storageClassName: local, resources: {requests: {storage: 5G}}}`,
	}})
}

func TestExtensionNamesKeyFileAndForm(t *testing.T) {
	const plain = "services: {web: {image: a}}\n"
	run(t, []example{
		{name: "a boolean", compose: webWith("job: maybe"), refusals: []string{`job: compose.yaml has the value "maybe": write true or false`}},
		{name: "a number", compose: webWith("port: 80.5"), refusals: []string{`port: compose.yaml has the value "80.5": write a whole number`}},
		{name: "a list", compose: webWith("data: {a: b}"), refusals: []string{"x-shoal.data: compose.yaml has a mapping here: write a list"}},
		{name: "a text", compose: webWith("host: [a]"), refusals: []string{"x-shoal.host: compose.yaml has a list here"}},
		{name: "a choice", compose: webWith("socket: keep"), refusals: []string{`has the value "keep": write drop`}},
		{
			name: "a mapping", compose: plain + "x-shoal: {volumes: replicated}",
			refusals: []string{"x-shoal.volumes: compose.yaml has no mapping here: write a mapping with the keys class, size"},
		},
		{
			name: "an override", compose: webWith("job: 7, socket: drop"),
			files:    map[string]string{"compose.override.yaml": "x-a: &a {socket: 7}\nservices: {web: {x-shoal: {<<: *a}}}"},
			refusals: []string{"job: compose.yaml has", "socket: compose.override.yaml has"},
		},
		{
			name: "an included file", compose: "include: [more.yaml]", files: map[string]string{"more.yaml": webWith("job: 7")},
			refusals: []string{"job: more.yaml has"},
		},
	})
}

func TestExtensionPassword(t *testing.T) {
	login := func(auth string) string { return webWith("url: a.example, basic_auth: " + auth) }
	const missing = "basic_auth.password: compose.yaml has no value for it"
	run(t, []example{
		{
			name: "a variable", compose: login(`{user: anna, password: "${PASSWORD}"}`), files: map[string]string{".env": "PASSWORD='a b:$c'"},
			remarks: []string{"public at https://a.example/, with a password"},
			want: `
Ingress/web: {metadata: {annotations: {"*/auth-type": basic, "*/auth-secret": "web-users-*"}}}
Secret/web-users-*: {text: {auth: "anna:{SSHA}*"}}`,
		},
		{name: "an unset variable", compose: login(`{user: anna, password: "${PASSWORD}"}`), refusals: []string{missing}},
		{name: "no password", compose: login(`{user: anna}`), refusals: []string{missing}},
		{name: "an empty key", compose: login(`"${UNSET}"`), refusals: []string{"write a mapping with the keys user, password"}},
		{name: "a colon", compose: login(`{user: "a:b", password: c}`), refusals: []string{"basic_auth.user"}},
		{name: "no URL", compose: webWith("basic_auth: {user: a, password: b}"), refusals: []string{"the password has no URL"}},
	})
	for _, auth := range []string{"{user: a, password: 98765}", "a:98765"} {
		if err := fmt.Sprint(example{compose: login(auth)}.convert(t).Err()); !strings.Contains(err, "basic_auth") || strings.Contains(err, "98765") {
			t.Errorf("%s: %s", auth, err)
		}
	}
}

func TestStickySessions(t *testing.T) {
	labeled := func(keys string, labels ...string) string {
		text := "x-shoal: {ingress: labels}\nservices:\n  web:\n    image: a\n    x-shoal: {" + keys + "}\n    labels:\n" +
			"      - traefik.http.routers.web.rule=Host(`a.example`)\n"
		for _, label := range labels {
			text += "      - traefik.http.services.web.loadBalancer.sticky" + label + "\n"
		}
		return text
	}
	has := func(annotations string) string { return "Ingress/web*: {metadata: {annotations: " + annotations + "}}" }
	own := has(`{"*/affinity": cookie, "*/session-cookie-name": shoal-web}`)
	run(t, []example{
		{name: "the key", compose: webWith("url: a.example, sticky: true"), want: own},
		{name: "no URL", compose: webWith("sticky: true"), refusals: []string{"x-shoal.sticky: the service has no URL"}},
		{name: "the label", compose: labeled("", ".cookie=true"), want: own},
		{name: "the group alone", compose: labeled("", "=true"), want: own}, // https://github.com/traefik/traefik/issues/5518
		{
			name: "options", compose: labeled("", ".cookie.name=io", ".cookie.sameSite=strict", ".cookie.httpOnly=true", ".cookie.maxAge=60"),
			want: has(`{"*/affinity": cookie, "*-cookie-name": io, "*-cookie-samesite": Strict, "*-cookie-max-age": "60"}`),
		},
		{name: "off", compose: labeled("", ".cookie=false"), want: has("null")},
		{name: "the key overrides the label", compose: labeled("sticky: false", ".cookie=true"), want: has("null")},
		{name: "an unknown option", compose: labeled("", ".cookie.color=red"), refusals: []string{"cookie.color=red of its service"}},
	})
}
