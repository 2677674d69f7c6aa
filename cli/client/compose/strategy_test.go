package compose_test

import (
	"fmt"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"shoal/cli/client/compose"
	"shoal/internal/rules/onewriter"
)

// https://github.com/kubernetes/kompose/issues/264
func TestSingleWriterIsRecreatedOnEveryStorage(t *testing.T) {
	const (
		recreates = "{type: Recreate}"
		surges    = "{rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}"
		oneByOne  = "{rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}"
		project   = `
services: {web: {image: a, %s}}
volumes:
  vol: {}
  shared: {external: true}
  nas: {driver_opts: {type: nfs, o: "addr=192.0.2.9", device: ":/a"}}
  archive: {driver_opts: {type: nfs, o: "addr=192.0.2.9,ro", device: ":/b"}}`
	)
	shared := corev1.PersistentVolumeClaim{}
	shared.Name = "shared"
	shared.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteMany}
	cases := [][]string{ // the keys, the strategy, and perhaps a remark
		{`x-shoal: {rolling: false}`, recreates},
		{`x-shoal: {rolling: false}, scale: 2`, recreates},
		{`volumes: ["archive:/v"]`, surges},
		{`volumes: ["/etc/localtime:/etc/localtime", "/dev/net/tun:/dev/net/tun", "/dev/null:/etc/motd"]`, surges},
	}
	for _, source := range []string{"nas", "shared", "/dev/ttyUSB0"} {
		writes := fmt.Sprintf(`volumes: ["%s:/v"]`, source)
		reads := fmt.Sprintf(`volumes: ["%s:/v:ro"]`, source)
		cases = append(cases, [][]string{
			{writes, recreates},
			{fmt.Sprintf(`volumes: ["%s:/v", "vol:/other:ro"]`, source), recreates},
			{writes + ", deploy: {update_config: {order: start-first}}", recreates, "the old pod stops first, because it writes to"},
			{writes + ", x-shoal: {rolling: true}", surges},
			{writes + ", scale: 2, mem_reservation: 1g", surges},
			{writes + ", scale: 2, x-shoal: {rolling: false}", recreates},
			{reads, surges},
			{reads + ", deploy: {update_config: {order: stop-first}}", oneByOne},
		}...)
	}
	var examples []example
	for _, c := range cases {
		examples = append(examples, example{
			name: c[0], compose: fmt.Sprintf(project, c[0]), cluster: compose.Cluster{Claims: []corev1.PersistentVolumeClaim{shared}},
			remarks: c[2:], want: "Deployment/web: {spec: {strategy: " + c[1] + ", template: {spec: {affinity: null}}}}",
		})
	}
	run(t, examples)
}

func TestOnlyRollingAllowsASecondWriterInDrains(t *testing.T) {
	const project = `
services: {web: {image: a, volumes: ["nas:/v"], %s}}
volumes: {nas: {driver_opts: {type: nfs, o: "addr=192.0.2.9", device: ":/a"}}}`
	var examples []example
	for keys, annotations := range map[string]string{
		"x-shoal: {rolling: true}":  `{shoal.io/concurrent-writers: "true"}`,
		"x-shoal: {rolling: false}": "null",
		"scale: 1":                  "null",
	} {
		want := "Deployment/web: {metadata: {annotations: " + annotations + "}}"
		examples = append(examples, example{name: keys, compose: fmt.Sprintf(project, keys), want: want})
	}
	run(t, examples)
}

func TestOnlyWorkerRollsOnlyIfItListens(t *testing.T) {
	const ifListening = "{compose.shoal.io/overlap: if-listening}"
	var examples []example
	for keys, annotations := range map[string]string{
		"scale: 1":                           ifListening,
		`expose: ["9000"]`:                   ifListening,
		`healthcheck: {test: [CMD, "true"]}`: ifListening,
		"scale: 2":                           "null",
		`ports: ["8080:80"]`:                 "null",
		"x-shoal: {rolling: true}":           "null",
		"deploy: {update_config: {order: start-first}}": "null",
	} {
		want := "Deployment/web: {metadata: {annotations: " + annotations + "}, spec: {strategy: {type: RollingUpdate}}}"
		examples = append(examples, example{name: keys, compose: "services: {web: {image: a, " + keys + "}}", want: want})
	}
	run(t, examples)
}

// The shard leader re-creates a single writer whatever its strategy says. So it must see no writer where the conversion sees none.
func TestLeaderRollsWhatTheConversionRolls(t *testing.T) {
	for _, source := range []string{"/etc/passwd", "/etc/ssl/certs", "/usr/share/zoneinfo", "/usr/src", "/run/dbus", "/srv/db", "./data"} {
		for _, keys := range []string{"scale: 1", "x-shoal: {rolling: true}"} {
			project := fmt.Sprintf(`services: {web: {image: a, volumes: ["%s:/v"], %s}}`, source, keys)
			for _, object := range (example{compose: project}).convert(t).Objects {
				d, is := object.Object.(*appsv1.Deployment)
				if is && d.Spec.Strategy.RollingUpdate != nil && len(onewriter.Written(d, &d.Spec.Template.Spec)) > 0 {
					t.Errorf("%s would be re-created", project)
				}
			}
		}
	}
}
