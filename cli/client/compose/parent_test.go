package compose_test

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/internal/rules/networks"
)

// staged is the project shop with its stage staging.
type staged struct {
	compose, own string
	files        map[string]string
	options      load.Options
	// ignored is the .gitignore of a repository that tracks all other files. Without it, there is no repository.
	ignored string
	// production and deployed are the releases of the project and of the stage that the user can read.
	production, deployed *compose.Result
	allowed              []string
	cluster              compose.Cluster
}

func (s staged) with(own string) staged {
	s.own = cmp.Or(s.own, "{}") + "\n---\n" + own
	return s
}

func (s staged) asProduction(t *testing.T) *compose.Result {
	return example{compose: s.compose, files: s.files}.convert(t)
}

// asOf06 converts the stage without its parent.
func (s staged) asOf06(t *testing.T) *compose.Result {
	in := s.input(t)
	in.Parent = nil
	return compose.Convert(in)
}

func (s staged) input(t *testing.T) compose.Input {
	t.Helper()
	options := s.options
	options.Dir = filepath.Join(t.TempDir(), "shop")
	options.Stage = cmp.Or(options.Stage, "staging")
	own := "compose." + string(options.Stage.Shared()) + ".yaml"
	writeFiles(t, options.Dir, map[string]string{"compose.yaml": s.compose, own: cmp.Or(s.own, "{}")})
	writeFiles(t, options.Dir, s.files)
	if s.ignored != "" {
		writeFiles(t, options.Dir, map[string]string{".gitignore": s.ignored})
		if out, err := exec.Command("sh", "-c", `cd "$0" && git init -q && git add .`, options.Dir).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	project, _, err := load.Project(t.Context(), options)
	if err != nil {
		t.Fatal(err)
	}
	parent, warnings, err := load.Parent(t.Context(), options, project, nil)
	if err != nil || len(warnings) > 0 {
		t.Fatal(err, warnings)
	}
	in := compose.Input{Project: project, Parent: parent, Cluster: s.cluster}
	in.Allowed = s.allowed
	parent.Workloads, parent.Secrets, _, _ = contentsOf(s.production)
	in.Cluster.Workloads, _, in.Cluster.OwnIngresses, in.Cluster.NamespaceServices = contentsOf(s.deployed)
	return in
}

func contentsOf(release *compose.Result) (w []compose.Workload, d compose.SecretData, i []networkingv1.Ingress, s []corev1.Service) {
	for _, object := range cmp.Or(release, &compose.Result{}).Objects {
		switch o := object.Object.(type) {
		case *corev1.Secret:
			d = append(d, o.Data)
		case *networkingv1.Ingress:
			i = append(i, *o)
		case *corev1.Service:
			s = append(s, *o)
		}
		if workload, is := compose.WorkloadOf(object.Object); is {
			w = append(w, workload)
		}
	}
	return w, d, i, s
}

// outcome is what the comparison with the parent says.
type outcome struct {
	*compose.Result
	// verdict is "", "warned" or "refused".
	verdict, text string
}

func (s staged) want(t *testing.T, verdict string, texts ...string) outcome {
	t.Helper()
	o := outcome{Result: compose.Convert(s.input(t))}
	checkResult(t, o.Result)
	for _, f := range o.Findings {
		if f.Severity == compose.Refusal || f.Severity == compose.Warning && strings.Contains(f.Message, "project shop") {
			o.text += f.String() + "\n"
			o.verdict = map[compose.Severity]string{compose.Warning: "warned", compose.Refusal: "refused"}[f.Severity]
		}
	}
	if o.verdict != verdict || slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(o.text, text) }) {
		t.Errorf("with %q, the stage is %q, want %q with %q:\n%s", s.own, o.verdict, verdict, texts, o.text)
	}
	return o
}

// lines returns the two lines that the first finding suggests.
func (o outcome) lines(t *testing.T) (own, share string) {
	t.Helper()
	found := regexp.MustCompile("add `(.*?)` to compose.*? add `(.*?)`(,|\n)").FindStringSubmatch(o.text)
	if found == nil {
		t.Fatalf("no lines are suggested:\n%s", o.text)
	}
	return found[1], found[2]
}

// wantSamePods also covers the names of Jobs.
func wantSamePods(t *testing.T, before, after *compose.Result) {
	t.Helper()
	old, _, _, _ := contentsOf(before)
	next, _, _, _ := contentsOf(after)
	if !slices.EqualFunc(old, next, func(a, b compose.Workload) bool { return a.JobName == b.JobName && a.String() == b.String() }) {
		t.Errorf("the workloads change from %v to %v", old, next)
	}
}

const (
	withSeed   = "services:\n  seed: {image: a, x-shoal: {job: true}}\n  web: {image: a, "
	withLabels = "\nx-shoal: {ingress: labels}"
	withShare  = "\nvolumes: {share: {driver_opts: {type: nfs, o: addr=192.0.2.1, device: ':/share'}}}"
)

// Dokploy's previews mount production's volumes: https://github.com/Dokploy/dokploy/issues/4311
func TestStageInheritsNoExternal(t *testing.T) {
	covered := map[string]bool{}
	for want, text := range map[string]string{
		"the URL shop.example/api":       `x-shoal: {url: "https://shop.example/api"}}`,
		"the URL www.example/":           `x-shoal: {url: [list.example, www.example], redirect: true}}`,
		"the URL labeled.example/":       "expose: [80], labels: [\"traefik.http.routers.web.rule=Host(`labeled.example`)\"]}" + withLabels,
		"the URL proxied.example/":       "expose: [80], environment: [VIRTUAL_HOST=proxied.example]}" + withLabels,
		"the published port 8085/TCP":    `ports: ["8085:80"]}`,
		"the published port 5432/TCP":    `ports: ["127.0.0.1:5432:5432"]}`,
		"the node's network":             `network_mode: host}`,
		"the host path /srv/db":          `volumes: ["/srv/db:/data"], x-shoal: {host: a}}`,
		"the host path /dev/ttyUSB0":     `volumes: ["/dev/ttyUSB0:/dev/ttyUSB0"]}`,
		"the NFS share 192.0.2.1:/share": "volumes: [share:/data]}" + withShare,
		"the shared network proxy":       "networks: [proxy]}\nnetworks: {proxy: {external: true}}",
	} {
		t.Run(want, func(t *testing.T) {
			s := staged{compose: withSeed + text}
			refused := s.want(t, "refused", "stage staging would share "+want+" with project shop", "compose.staging.yaml")
			for _, object := range refused.Objects {
				classify(t, object, func(_, field string) { covered["!"+field] = true })
			}
			own, share := refused.lines(t)
			s.with(own).want(t, "")
			wantSamePods(t, s.asOf06(t), s.with(share).want(t, "").Result)

			allowed := s
			allowed.allowed = regexp.MustCompile(`--allow (\S+)`).FindStringSubmatch(refused.text)[1:]
			allowed.want(t, "warned", "shares "+want)

			s.deployed = s.asOf06(t)
			s.production = s.asProduction(t)
			s.want(t, "refused", "would share "+want, own)
			wantSamePods(t, s.deployed, s.with(share).want(t, "").Result)
		})
	}
	for field := range strings.FieldsSeq(strings.Join(slices.Collect(maps.Values(classifiedFields)), " ")) {
		if strings.HasPrefix(field, "!") && !covered[field] {
			t.Errorf("no case has the field %s", field)
		}
	}
}

func TestStageComparison(t *testing.T) {
	const (
		data     = `services: {db: {image: a, volumes: ["/srv/db:/data"], x-shoal: {host: a}}}`
		variable = `services: {db: {image: a, volumes: ["${DATA:?}:/data"], ports: ["8085:80"]}}`
		noPort   = "services: {db: {ports: !reset []}}"
	)
	for name, c := range map[string]struct {
		staged
		verdict, text string
	}{
		// https://github.com/docker/compose/issues/2260
		"ports are appended": {staged{compose: `services: {web: {image: a, ports: ["80:80"]}}`, own: `services: {web: {ports: ["81:80"]}}`},
			"refused", "ports: !override"},
		// https://github.com/moby/moby/issues/25323
		"another address is appended": {
			staged{compose: `services: {web: {image: a, ports: ["3306:3306"]}}`, own: `services: {web: {ports: ["127.0.0.1:3307:3306"]}}`},
			"refused", "3306",
		},
		"a list of URLs": {
			staged{compose: "services: {a: {image: a, x-shoal: {url: [shop.example, auto]}}}"},
			"refused", `url: ["https://staging.shop.example", auto]`,
		},
		"an automatic URL": {staged{compose: "services: {web: {image: a, x-shoal: {url: auto}}}"}, "", ""},
		"an address pool":  {staged{compose: `services: {web: {image: a, ports: ["80:80"]}}`, cluster: compose.Cluster{AddressPool: true}}, "", ""},
		"another node":     {staged{compose: data, own: "services: {db: {x-shoal: {host: b}}}"}, "", ""},
		"other labels": {staged{
			compose: `services: {db: {image: a, volumes: ["/srv/db:/data"], deploy: {placement: {constraints: [node.labels.env == live]}}}}`,
			own:     "services: {db: {deploy: {placement: {constraints: !override [node.labels.env != live]}}}}",
		}, "", ""},
		"another cluster": {staged{compose: data, own: "x-shoal: {cluster: test}"}, "", ""},
		"a mention": {staged{compose: data, own: `services: {copy: {image: a, volumes: ["/srv/db:/from:ro"]}}`},
			"refused", "services.db.volumes"},
		"extends":            {staged{compose: data, own: "services: {db: {extends: {file: compose.yaml, service: db}}}"}, "refused", "/srv/db"},
		"files of each node": {staged{compose: `services: {a: {image: a, volumes: ["/etc/localtime:/etc/localtime", "/dev/dri:/dev/dri"]}}`}, "", ""},
		"nobody writes":      {staged{compose: `services: {a: {image: a, volumes: ["/srv/media:/media:ro"]}}`}, "refused", "path /srv/media"},
		"production writes": {staged{
			compose: `services: {a: {image: a, volumes: ["/srv/db:/db:ro"]}, b: {image: a, volumes: ["/srv/db/rows:/rows"]}}`,
			own:     `services: {b: {volumes: ["/srv/other:/rows"]}}`,
		}, "refused", "services.a.volumes"},
		// https://github.com/coollabsio/coolify/issues/7802
		"local files and volumes": {staged{
			compose: "services: {a: {image: a, volumes: [./scripts:/scripts:ro, ./data:/data, rows:/rows], networks: [net]}}\n" +
				"volumes: {rows: {}}\nnetworks: {net: {}}", files: map[string]string{"scripts/run": "a"}, ignored: "data",
		}, "", ""},
		"a profile": {staged{
			compose: `services: {a: {image: a}, db: {image: a, profiles: [db], volumes: ["/srv/db:/data"]}}`,
			options: load.Options{Profiles: []string{"db"}},
		}, "refused", "/srv/db"},
		"other variables": {staged{compose: variable, own: noPort, files: map[string]string{".env": "DATA=/a", ".env.staging": "DATA=/b"}}, "", ""},
		"copied variables": {
			staged{compose: variable, own: noPort, files: map[string]string{".env": "DATA=/a", ".env.staging": "DATA=/a"}}, "refused", "path /a",
		},
		"the shell's variables": {
			staged{compose: variable, own: noPort, files: map[string]string{".env": "DATA=/a"}, options: load.Options{Environ: []string{"DATA=/b"}}},
			"", "",
		},
		"a fresh clone":            {staged{compose: variable, own: noPort, options: load.Options{Stored: map[string]string{"DATA": "/b"}}}, "", ""},
		"a fresh clone and a port": {staged{compose: variable, options: load.Options{Stored: map[string]string{"DATA": "/b"}}}, "refused", "8085"},
		"a fresh clone and production": {staged{
			compose: variable, own: noPort, options: load.Options{Stored: map[string]string{"DATA": "/srv/db"}},
			production: example{compose: data}.convert(t),
		}, "refused", "/srv/db"},
		"a missing env file": {staged{
			compose: `services: {a: {image: a, env_file: live.env, ports: ["8085:80"]}}`, own: "services: {a: {env_file: !reset []}}",
		}, "refused", "8085"},
		"a deployed stage moves to production's node": {
			staged{compose: data, deployed: staged{compose: data, own: "services: {db: {x-shoal: {host: b}}}"}.asOf06(t)}, "refused", "/srv/db",
		},
	} {
		t.Run(name, func(t *testing.T) { c.want(t, c.verdict, c.text) })
	}
}

func TestStageSecretFiles(t *testing.T) {
	for name, text := range map[string]string{
		"env_file": "env_file: [common.env, live.key]}",
		"secrets":  "secrets: [key]}\nsecrets: {key: {file: ./live.key}}",
		"configs":  "configs: [key]}\nconfigs: {key: {file: ./live.key}}",
		"volumes":  "volumes: [./live.key:/key:ro]}",
	} {
		for _, options := range []load.Options{{}, asPreview("", false)} {
			t.Run(fmt.Sprint(name, options.Stage), func(t *testing.T) {
				s := staged{compose: withSeed + text, options: options, ignored: "*.key", files: map[string]string{
					"live.key": "BUCKET=live", "common.env": "LOG=info", "live.staging.key": "BUCKET=test", "live.preview.key": "BUCKET=test",
				}}
				s.want(t, map[bool]string{true: "", false: "refused"}[name == "env_file"]) // a bucket's name is no secret
				s.production = s.asProduction(t)
				own, share := s.want(t, "refused", "services.web."+name+": ", "would share the file ./live.key").lines(t)
				all := fmt.Sprint(view(t, s.with(own).want(t, "").Result))
				if strings.Contains(all, "BUCKET:live") || strings.Contains(all, "=live") {
					t.Errorf("with %s, the stage has production's content: %s", own, all)
				}
				s.with(share).want(t, "")

				s.deployed = s.asOf06(t)
				s.want(t, "refused")

				s.files["live.key"] = "API_KEY=generated"
				s.want(t, "refused", "would get the file ./live.key", "--allow shared-resource")
				s.allowed = []string{"shared-resource"} // a pipeline has generated the file
				s.want(t, "warned")
			})
		}
	}
}

func TestStageEnvFiles(t *testing.T) {
	s := staged{
		compose: "services: {web: {image: a, env_file: .env.production}}", own: "services: {web: {env_file: .env.staging}}", ignored: ".env*",
		files: map[string]string{
			".env.production": "\ufeffS3_BUCKET=live\r\nLOG=info\r\nDB_PASSWORD=old\r\n", ".env.staging": "DB_PASSWORD=test\nLOG=a",
		},
	}
	s.production = s.asProduction(t)
	s.want(t, "refused", "./.env.production (S3_BUCKET)", `env_file: !override ["./.env.staging"]`)
	s.files[".env.production"] = "S3_BUCKET=renamed\nDB_PASSWORD=old"
	s.want(t, "refused")
	s.files[".env.production"] = "S3_BUCKET=live\nDB_PASSWORD=generated"
	s.want(t, "")
	s.files[".env.production"] = "S3_BUCKET=live\nS3_SECRET=generated"
	s.want(t, "refused", "(S3_BUCKET, S3_SECRET)")
	s.files[".env.production"] = "DB_PASSWORD=old"
	s.want(t, "")
}

func TestStageCopiesNoSecretFiles(t *testing.T) {
	for _, options := range []load.Options{{}, asPreview("", false)} {
		s := staged{
			compose: "services: {web: {image: a, volumes: [.:/app:ro, ./keys:/keys:ro], secrets: [key]}}\nsecrets: {key: {file: keys/live}}",
			own:     "secrets: {key: {file: keys/test}}", ignored: ".env\nlive", options: options,
			files: map[string]string{".env": "A=live", "keys/live": "live", "keys/test": "test"},
		}
		in := s.input(t)
		root, keys := in.Project.Paths[in.Project.WorkingDir], in.Project.Paths[filepath.Join(in.Project.WorkingDir, "keys")]
		if !root.Omits(".env") || !root.Omits("keys/live") || !keys.Omits("live") || keys.Omits("test") || root.Omits("compose.yaml") {
			t.Errorf("%s lacks %v and %v", options.Stage, root.Withheld, keys.Withheld)
		}
		if findings := fmt.Sprint(compose.Convert(in).Findings); !strings.Contains(findings, "another stage: .env, keys/live") {
			t.Errorf("the findings are %s", findings)
		}
	}

	dir := filepath.Join(t.TempDir(), "shop")
	writeFiles(t, dir, map[string]string{
		"compose.yaml": "services: {a: {image: a, volumes: [.:/app]}}", "compose.test.yaml": "{}", "live.env": "A=a",
		"compose.qa.yaml": "{}", ".env.qa": "A=qa", ".env.test": "A=test", ".env.example": "A=",
	})
	if err := os.Symlink("live.env", filepath.Join(dir, ".env")); err != nil {
		t.Fatal(err)
	}
	for stage, want := range map[load.Stage]string{"": "[]", "test": "[.env live.env .env.qa]"} {
		project, _, err := load.Project(t.Context(), load.Options{Dir: dir, Stage: stage})
		if err != nil || fmt.Sprint(project.Paths[dir].Withheld) != want {
			t.Errorf("stage %q lacks %v, want %s: %v", stage, project.Paths[dir].Withheld, want, err)
		}
	}
}

func TestStageReservesNames(t *testing.T) {
	s := staged{
		compose: "services: {blog: {image: a}, debug: {image: a, profiles: [debug]}}\nnetworks: {default: {name: proxy, external: true}}",
		own:     "services: {mail: {image: a}}\nnetworks: {default: {name: proxy}}", options: load.Options{Profiles: []string{"debug"}},
	}
	wantReserved := func(s staged, verdict, want string) outcome {
		t.Helper()
		o := s.want(t, verdict)
		_, _, _, services := contentsOf(o.Result)
		member, err := networks.Of(&services[len(services)-1])
		if err != nil || member.Parent != "shop" || member.Stage != "staging" || fmt.Sprint(member.Reserved) != want || member.Offers["mail"] == "" {
			t.Errorf("the membership is %+v, want %s to be reserved: %v", member, want, err)
		}
		return o
	}
	wantReserved(s, "", "[blog]")
	wantReserved(s.with("services: {blog: {networks: {default: {aliases: [blog]}}}}"), "", "[]")
	s.deployed = s.asOf06(t)
	s.want(t, "refused", "loses the name blog", "aliases: [blog]", "--allow lost-name")
	allowed := s
	allowed.allowed = []string{"lost-name"}
	wantReserved(allowed, "warned", "[blog]")
	s.production = example{compose: s.compose, options: s.options}.convert(t)
	s.deployed = wantReserved(s, "", "[blog debug]").Result
	s.production = nil
	wantReserved(s, "", "[blog debug]")
}

func TestPreviewNamesItsSchedules(t *testing.T) {
	const text = `services: {web: {image: a}, mail: {image: a, x-shoal: {schedule: "@daily"}}}`
	const line = "services: {mail: {scale: 0}}"
	run(t, []example{
		{name: "on", compose: text, options: asPreview("", false), remarks: []string{"runs in the preview too", line}, want: "CronJob/mail: {}"},
		{
			name: "off", compose: text, options: asPreview("", false), files: map[string]string{"compose.preview.yaml": line},
			want: "{CronJob/mail: null, Deployment/mail: null}",
		},
	})
}
