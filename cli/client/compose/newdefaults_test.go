package compose_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/api/equality"

	"shoal/cli/client/compose"
	"shoal/internal/rules/imagename"
)

// upgrade is a project in a cluster whose node has the image "imported" with a VOLUME.
func upgrade(services string) corpusProject {
	volumes := imagename.Volumes{}
	volumes.Add("docker.io/library/imported:latest", []string{"/var/lib/rows"})
	return corpusProject{
		name: "shop", Files: map[string]string{"uploads/default.png": "1"},
		Cluster: compose.Cluster{Nodes: []compose.Node{{Name: "a", Architecture: "amd64", ImageVolumes: volumes}}},
		text:    "volumes: {files: {}}\nservices:\n  seed: {image: app, x-shoal: {job: true}}\n  " + strings.ReplaceAll(services, "; ", "\n  "),
	}
}

// deployedAs07 relies on the corpus, which shows that this conversion has the hash of the released one.
func deployedAs07(t *testing.T, in compose.Input) stored {
	t.Helper()
	objects := stored{}
	for _, object := range compose.ConvertAs07(in).Objects {
		manifest, err := object.Manifest()
		if err != nil {
			t.Fatal(err)
		}
		objects.add(t, manifest)
	}
	return objects
}

func TestNewDefaultsRunNoJob(t *testing.T) {
	const tmpfs, shares = "its tmpfs is now new", "it shares a volume"
	for name, c := range map[string]struct {
		services  string
		restarts  map[string]string
		newClaims []string
		losses    []string
	}{
		"a tmpfs":       {services: "web: {image: app, tmpfs: /run}; db: {image: database}", restarts: map[string]string{"web": tmpfs}},
		"a Job's tmpfs": {services: "migrate: {image: app, tmpfs: /run, x-shoal: {job: true}}"},
		"a limit of restarts": {
			services: `web: {image: app, restart: "on-failure:3"}; once: {image: app, restart: "on-failure:3", x-shoal: {job: true}}`,
			restarts: map[string]string{"web": "its limit of restarts now applies"},
		},
		"read-only code": {services: `web: {image: app, scale: 2, volumes: ["./uploads:/uploads:ro"]}`},
		"a copy": {
			`web: {image: app, scale: 2, volumes: ["./uploads:/uploads"]}`,
			map[string]string{"web": "./uploads is now a claim"}, []string{"path ./uploads"}, []string{"/uploads"},
		},
		"the volumes of replicas": {
			"web: {image: database, scale: 2, volumes: [/cache]}", map[string]string{"web": "each replica now keeps /cache in a claim"},
			[]string{
				"service web at /cache", "service web at /cache (replica 2)",
				"service web at /var/lib/rows", "service web at /var/lib/rows (replica 2)",
			},
			[]string{"/cache", "/var/lib/rows"},
		},
		"an imported image": {
			"db: {image: imported, pull_policy: never}",
			map[string]string{"db": "/var/lib/rows is now a claim"}, []string{"service db at /var/lib/rows"}, []string{"/var/lib/rows"},
		},
		"an imported image in a volume": {services: `db: {image: imported, pull_policy: never, volumes: ["files:/var/lib"]}`},
		"a schedule's neighbours": {
			`dump: {image: database, volumes: ["files:/f"], x-shoal: {schedule: "@daily"}}; web: {image: app, volumes: ["files:/f"]}; ` +
				`migrate: {image: app, volumes: ["files:/f"], x-shoal: {job: true}}`,
			map[string]string{"web": shares, "dump": "/var/lib/rows is now a claim"}, []string{"service dump at /var/lib/rows"}, nil,
		},
	} {
		t.Run(name, func(t *testing.T) {
			project := upgrade(c.services)
			project.Restarts, project.NewClaims = c.restarts, c.newClaims
			in := project.input(t, "admin")
			old := deployedAs07(t, in)
			next, result := deployOver(t, in, old, c.losses...)
			project.wantRestarts(t, old, next, result)
			before, after := project.undisturbed(old), project.undisturbed(next)
			if added := len(next) - len(old); added != len(c.newClaims) {
				t.Errorf("%d objects are added, want the claims %q", added, c.newClaims)
			}
			wantNoDisruption(t, before, after, nil)
			for _, loss := range result.Losses {
				if !strings.Contains(loss.Remedy, "peer compose cp") {
					t.Errorf("%s does not say how to save the files", loss)
				}
			}
			again, result := deployOver(t, in, next)
			if !equality.Semantic.DeepEqual(next, again) || strings.Contains(fmt.Sprint(result.Findings), "restarts once") {
				t.Errorf("a second deployment changes the release: %v", result.Findings)
			}
		})
	}
}

func TestChosenMountEndsTheRefusalOfACopy(t *testing.T) {
	const web = `web: {image: app, scale: 2, volumes: ["./uploads:/uploads%s"]%s}`
	old := deployedAs07(t, upgrade(fmt.Sprintf(web, "", "")).input(t, "admin"))
	_, result := deployOver(t, upgrade(fmt.Sprintf(web, "", "")).input(t, "admin"), old, "/uploads")
	if !slices.Equal(result.Copies, []string{"web"}) || len(result.Mirrored) != 1 {
		t.Errorf("the copies are those of %q, and the claims %q are mirrored", result.Copies, result.Mirrored)
	}
	for _, chosen := range []string{fmt.Sprintf(web, ":ro", ""), fmt.Sprintf(web, "", ", x-shoal: {sync: [/uploads]}")} {
		if _, result := deployOver(t, upgrade(chosen).input(t, "admin"), old); len(result.Copies)+len(result.Mirrored) > 0 {
			t.Errorf("%s: the copies are those of %q, and the claims %q are mirrored", chosen, result.Copies, result.Mirrored)
		}
	}
	// One replica has had a claim all along, but its first pod would not get the copies' files either.
	deployOver(t, upgrade(`web: {image: app, volumes: ["./uploads:/uploads"]}`).input(t, "admin"), old, "/uploads")
}

func TestEditedTmpfsRunsTheKeptJob(t *testing.T) {
	in := upgrade("migrate: {image: app, tmpfs: /run, x-shoal: {job: true}}").input(t, "admin")
	upgraded, _ := deployOver(t, in, deployedAs07(t, in))
	edited, _ := deployOver(t, upgrade(`migrate: {image: app, tmpfs: "/run:exec", x-shoal: {job: true}}`).input(t, "admin"), upgraded)
	wantAllJobsRun(t, upgraded, edited)
}

func TestNewDefaultsLeaveAFinishedServiceAlone(t *testing.T) {
	const service = `import: {image: app, restart: "no", tmpfs: /run, healthcheck: {test: "true"}%s}`
	old := deployedAs07(t, upgrade(fmt.Sprintf(service, ", command: [a, b]")).input(t, "admin"))
	for keys, runs := range map[string]bool{", command: [a, b]": false, ", command: [a]": true, ", command: [a, b], user: \"1\"": true} {
		in := upgrade(fmt.Sprintf(service, keys)).input(t, "admin")
		workload, _ := compose.WorkloadOf(old["Deployment/import"])
		workload.Exited = true
		in.Cluster.Workloads = []compose.Workload{workload}
		next, _ := deployOver(t, in, nil)
		pod := next["Deployment/import"].(*appsv1.Deployment).Spec.Template
		if isSame := equality.Semantic.DeepEqual(pod, workload.PodTemplateSpec); isSame == runs || runs && pod.Annotations["shoal.io/tmpfs"] == "" {
			t.Errorf("with %s, the pod is %+v", keys, pod)
		}
	}
}
