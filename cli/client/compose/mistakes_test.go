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
