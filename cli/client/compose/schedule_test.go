package compose_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	batchv1 "k8s.io/api/batch/v1"

	"shoal/cli/client/compose"
	"shoal/peer/wire/releaseapi"
)

func TestConvertSchedules(t *testing.T) {
	run(t, []example{{
		name: "a dump that extends its server",
		compose: `
services:
  app:
    image: a
    restart: always
    environment: {TZ: Europe/Berlin}
    volumes: ["uploads:/uploads"]
    deploy: {replicas: 2}
    depends_on: {migrate: {condition: service_completed_successfully}}
    x-shoal: {url: "https://shop.example.com", port: 80}
  migrate: {image: a}
  dump: {extends: app, command: [/backup.sh], x-shoal: {schedule: " 0  3 * * *"}}
  retried: {image: a, restart: "on-failure:2", x-shoal: {schedule: "@hourly"}}
volumes: {uploads: {}}`,
		remarks: []string{"dump.deploy.replicas: ignored", "dump.x-shoal.url: ignored", `schedule "0 3 * * *" in the time zone Europe/Berlin`},
		want: `
CronJob/dump:
  spec:
    schedule: 0 3 * * *
    timeZone: Europe/Berlin
    concurrencyPolicy: Forbid
    suspend: false
    jobTemplate:
      metadata: {labels: {compose.shoal.io/service: dump}, annotations: {shoal.io/after: "job/migrate-*:optional"}}
      spec:
        parallelism: 1
        backoffLimit: 0
        podFailurePolicy: {rules: [{action: Ignore}]}
        template:
          spec:
            restartPolicy: Never
            containers: [{envFrom: [{secretRef: {name: dump-env-*}}], volumeMounts: [{mountPath: /uploads, subPath: data}]}]
CronJob/retried: {spec: {timeZone: UTC, jobTemplate: {spec: {backoffLimit: 2}}}}
Service/dump: null
Ingress/dump: null`,
	}, {
		name: "lines of a crontab",
		compose: `
services:
  weekend: {image: a, x-shoal: {schedule: "0 3 * * 6-7"}}
  monthly: {image: a, x-shoal: {schedule: "0 3 1-7 * */7"}}`,
		remarks: []string{`monthly.x-shoal.schedule: "0 3 1-7 * */7" runs on each day that matches the day of the month or the day of the week`},
		want: `
CronJob/weekend: {spec: {schedule: "0 3 * * 6,0"}}`,
	}, {
		name:   "anonymous volumes",
		images: map[string]compose.Image{"dump": {Volumes: []string{"/data", "/kept"}}},
		compose: `
services:
  dump: {image: db, volumes: [/dumps, "kept:/kept"], x-shoal: {schedule: "@daily"}}
volumes: {kept: {}}`,
		want: `
PersistentVolumeClaim/dump-data-*: {}
PersistentVolumeClaim/dump-dumps-*: {}
CronJob/dump:
  spec:
    jobTemplate:
      spec: {template: {spec: {volumes: [{persistentVolumeClaim: {}}, {persistentVolumeClaim: {}}, {persistentVolumeClaim: {}}]}}}`,
	}, {
		name: "mistakes",
		compose: `
services:
  a: {image: a, x-shoal: {schedule: "0 0 30 2 *"}}
  b: {image: a, x-shoal: {schedule: "@daily", job: true}}
  c: {image: a, environment: {TZ: Europe/Berln}, x-shoal: {schedule: "@daily"}}
  d: {image: a, depends_on: [c]}
  e: {image: a, x-shoal: {schedule: " "}}`,
		refusals: []string{
			"it would never run", "runs once at each start time", `"Europe/Berln" is none`, "c is scheduled", "is not a valid schedule",
		},
	}})
}

func TestScheduledPartHasItsPod(t *testing.T) {
	result := example{compose: `services: {dump: {image: a, environment: {A: b}, x-shoal: {schedule: "@daily"}}}`}.convert(t)
	var parts []compose.Part
	for _, object := range result.Objects {
		data, _ := object.Manifest() // convert has validated it
		part, err := compose.ReadPart(releaseapi.Manifest{Object: data})
		if err != nil {
			t.Fatal(err)
		}
		parts = append(parts, part)
	}
	oneOff, err := compose.NewOneOff(parts, compose.OneOffOptions{Service: "dump", ID: "1"}, nil, nil)
	if err != nil || len(oneOff.Secrets) != 1 {
		t.Errorf("the one-off pod is %+v: %v", oneOff, err)
	}
	cronJob := &parts[len(parts)-1]
	if err := cronJob.MakeDormant(); err != nil || !cronJob.Suspended || cronJob.Annotations[releaseapi.StoppedAnnotation] == "" {
		t.Errorf("the dormant CronJob is %s: %v", cronJob.Object, err)
	}
}

func TestConvertStrategiesOnVolumes(t *testing.T) {
	const (
		recreates = "{type: Recreate}"
		surges    = "{rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}"
		oneByOne  = "{rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}"
		reads     = `volumes: ["vol:/v:ro"]`
		writes    = `volumes: ["vol:/v"]`
	)
	var examples []example
	for _, c := range [][]string{ // the keys, the strategy, and perhaps a remark
		{reads, surges},
		{writes, recreates},
		{`volumes: ["vol:/a", "vol:/b:ro"]`, recreates},
		{writes + ", scale: 0", recreates},
		{writes + ", scale: 2", surges},
		{writes + ", deploy: {update_config: {order: start-first}}", recreates, "set `x-shoal: {rolling: true}`"},
		{writes + ", x-shoal: {rolling: true}", surges},
		{writes + `, x-shoal: {rolling: true}, ports: ["127.0.0.1:81:80"]`, recreates, "x-shoal.rolling: ignored"},
		{writes + ", scale: 2, x-shoal: {rolling: false}", recreates},
		{`volumes: ["/srv/v:/v"]`, recreates},
		{`volumes: ["/srv/v:/v"], x-shoal: {rolling: true}`, surges},
		{reads + ", deploy: {update_config: {order: stop-first}}", recreates},
		{reads + ", mem_limit: 1g", surges},
		{reads + ", mem_reservation: 1g", recreates},
		{reads + ", mem_reservation: 1g, deploy: {update_config: {order: start-first}}", surges},
		{reads + ", mem_reservation: 1g, scale: 2", oneByOne},
	} {
		examples = append(examples, example{
			name: c[0], compose: fmt.Sprintf("{services: {web: {image: a, %s}}, volumes: {vol: {}}}", c[0]), remarks: c[2:],
			want: "Deployment/web: {spec: {strategy: " + c[1] + "}}",
		})
	}
	run(t, append(examples, example{
		name: "an unready new pod gets no requests", compose: "{services: {web: {image: a, " + reads + "}}, volumes: {vol: {}}}",
		want: "Service/web: {spec: {publishNotReadyAddresses: null}}",
	}))
}

// A reader that was re-created so far gets another strategy, but neither a new pod nor a new run of the project's Jobs.
func TestRollingRestartsNothing(t *testing.T) {
	const project = `{services: {web: {image: a, volumes: ["vol:/v:ro"]%s}, seed: {image: a, x-shoal: {job: true}}}, volumes: {vol: {}}}`
	describe := func(keys string) (strategy, rest string) {
		result := example{compose: fmt.Sprintf(project, keys)}.convert(t)
		all := view(t, result)
		job := slices.IndexFunc(result.Objects, func(o compose.Object) bool { _, is := o.Object.(*batchv1.Job); return is })
		return fmt.Sprint(all["Deployment/web"]), fmt.Sprint(all["pod/web"], all["podmeta/web"], result.Objects[job].Object.(*batchv1.Job).Name)
	}
	oldStrategy, before := describe(", x-shoal: {rolling: false}")
	newStrategy, after := describe("")
	if !strings.Contains(oldStrategy, "Recreate") || !strings.Contains(newStrategy, "RollingUpdate") || before != after {
		t.Errorf("before: %s\n%s\nafter: %s\n%s", oldStrategy, before, newStrategy, after)
	}
}
