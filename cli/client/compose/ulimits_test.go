package compose_test

import "testing"

func TestConvertStopSignalAndUlimits(t *testing.T) {
	const search = `services: {a: {image: a, stop_signal: quit, ulimits: {nproc: 65535, core: 0, memlock: {soft: -1, hard: -1}}}}`
	const converted = `podmeta/a: {annotations: {shoal.io/stop-signal: SIGQUIT, shoal.io/ulimits: "core=0:0,memlock=-1:-1,nproc=65535:65535"}}`
	if findings := (example{compose: search}).convert(t).Findings; len(findings) > 0 {
		t.Errorf("findings: %v", findings)
	}
	run(t, []example{{
		name: "both keys", compose: search, want: converted,
	}, {
		name: "interpolated", compose: `services: {a: {image: a, ulimits: {nofile: {soft: "${SOFT:-10}", hard: "${HARD:-20}"}}}}`,
		want: `podmeta/a: {annotations: {shoal.io/ulimits: "nofile=10:20"}}`,
	}, {
		name: "above the node's", compose: `services: {a: {image: a, ulimits: {rtprio: 99}}}`,
		remarks: []string{"rtprio is lowered to the node's own limit, usually 0, unless cap_add has SYS_RESOURCE"},
	}, {
		name: "invalid", compose: `services: {a: {image: a, stop_signal: SIGNONE, ulimits: {files: 1, nofile: {soft: 2, hard: 1}}}}`,
		remarks: []string{`ignored: "SIGNONE" is not a signal`, `"files" is not a resource limit`, "soft limit of nofile exceeds"},
		want:    `podmeta/a: {annotations: {shoal.io/stop-signal: null, shoal.io/ulimits: null}}`,
	}})
}
