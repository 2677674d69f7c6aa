package compose_test

import (
	"fmt"
	"strings"
	"testing"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
)

func TestLoadExplainsMisspellings(t *testing.T) {
	const worker = "services: {a: {image: a}, b: {image: a, profiles: [worker]}}"
	for want, e := range map[string]example{
		"services.a.port is an unknown key: did you mean ports?":   {compose: "services: {a: {image: a, port: [80]}}"},
		"services.a.zzz is an unknown key":                         {compose: "services: {a: {image: a, zzz: 1}}"},
		"healthcheck.tset is an unknown key: did you mean test?":   {compose: "services: {a: {image: a, healthcheck: {tset: x}}}"},
		": volume is an unknown key: did you mean volumes?":        {compose: "services: {a: {image: a}}\nvolume: {}"},
		"profile wroker; the profiles are: worker":                 {compose: worker, options: load.Options{Profiles: []string{"wroker"}}},
		"COMPOSE_PROFILES: no service has the profile wroker; the": {compose: worker, files: map[string]string{".env": "COMPOSE_PROFILES=wroker"}},
	} {
		if _, warnings, err := e.load(t); !strings.Contains(fmt.Sprint(warnings, err), want) {
			t.Errorf("no %q in %v, %v", want, warnings, err)
		}
	}
}

func TestConvertFindsCRLFScriptsAndPeerPorts(t *testing.T) {
	got := fmt.Sprint(example{
		compose: `services: {a: {image: a, ports: ["7443:80", "10250:81"], volumes: ["./e.sh:/e.sh:ro", "./bin:/b:ro", "./ok.sh:/ok.sh:ro"]}}`,
		files:   map[string]string{"e.sh": "#!/bin/sh\r\n", "bin/f": "#!/bin/sh\r\n", "ok.sh": "#!/bin/sh\necho \r\n"},
		cluster: compose.Cluster{PeerPort: 7443},
	}.convert(t).Findings)
	for text, want := range map[string]bool{
		"./e.sh has CRLF": true, "./bin/f has CRLF": true, "ok.sh has CRLF": false, "listen on 7443/TCP": true, "listen on 10250/TCP": true,
	} {
		if strings.Contains(got, text) != want {
			t.Errorf("%q: want %t in %s", text, want, got)
		}
	}
}

func TestConvertFindsStrayExtensions(t *testing.T) {
	const meant = ": this key has no effect; did you mean x-shoal?"
	for project, want := range map[string]string{
		"services: {a: {image: a, x-shaol: {job: true}}}":                                 "services.a.x-shaol" + meant,
		"services: {a: {image: a}}\nx-Shoal: {volumes: {class: replicated}}":              "x-Shoal" + meant,
		"services: {a: {image: a, volumes: ['db:/v']}}\nvolumes: {db: {x-shol: {a: b}}}":  "volumes.db.x-shol" + meant,
		"services: {a: {image: a, deploy: {x-shoal: {host: a}}}}":                         "services.a.deploy.x-shoal: x-shoal has no effect here",
		"services: {x-shaol: {image: a, x-shoal: {job: true}, environment: [x-shaol=a]}}": "",
		"services: {a: {image: a}}\nx-shell: a\nx-school: a\nx-shoal-defaults: a":         "",
	} {
		got := fmt.Sprint(example{compose: project}.convert(t).Err())
		if !strings.Contains(got, want) || want == "" && strings.Contains(got, "x-shoal") {
			t.Errorf("%s: want %q in %s", project, want, got)
		}
	}
	for _, key := range []string{"x_shoal", "X-Shoal", "shoal"} {
		for _, project := range []string{"services: {a: {image: a, KEY: {job: true}}}", "services: {a: {image: a}}\nKEY: {ingress: labels}"} {
			_, _, err := example{compose: strings.Replace(project, "KEY", key, 1)}.load(t)
			if !strings.Contains(fmt.Sprint(err), key+" is an unknown key: did you mean x-shoal?") {
				t.Errorf("%s in %s: %v", key, project, err)
			}
		}
	}
}

func TestConvertExplainsSizes(t *testing.T) {
	const service = "services: {a: {image: a, volumes: ['db:/v']}}\n"
	volume := func(size string) string { return service + "volumes: {db: {x-shoal: {size: " + size + "}}}" }
	run(t, []example{
		{name: "1GB", compose: volume("1GB"), want: "PersistentVolumeClaim/db: {spec: {resources: {requests: {storage: 1G}}}}"},
		{name: "a word", compose: volume("large"), refusals: []string{"such as 500Mi"}},
		{name: "millibytes", compose: volume("512m"), remarks: []string{"thousandths of a byte: write 512Mi or 512M"}},
		{
			name: "the project's", compose: volume("null") + "\nx-shoal: {volumes: {size: 2.5 gib}}",
			want: "PersistentVolumeClaim/db: {spec: {resources: {requests: {storage: 2560Mi}}}}",
		},
	})
}
