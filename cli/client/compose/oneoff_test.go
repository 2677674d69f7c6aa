package compose_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/cli/client/compose"
)

func TestOneOffBesideItsServer(t *testing.T) {
	parts := partsOf(t, `{services: {db: {image: db, volumes: ["rows:/rows"]}}, volumes: {rows: {}}}`)
	template := parts[slices.IndexFunc(parts, func(p compose.Part) bool { return p.Pod != nil })].Pod
	running := []corev1.Pod{{ObjectMeta: template.ObjectMeta, Spec: template.Spec}}
	image := compose.Image{Entrypoint: []string{"entrypoint.sh"}, Cmd: []string{"postgres"}}
	for command, want := range map[string]string{
		"":                      "a second db",
		"postgres":              "a second db",
		"postgres -c fsync=off": "runs the same program",
		"-c fsync=off":          "runs the same program",
		"psql -h db":            "[]",
	} {
		options := compose.OneOffOptions{Service: "db", ID: "1", Image: image}
		if command != "" {
			options.Command = strings.Fields(command)
		}
		oneOff, err := compose.NewOneOff(parts, options, running, nil)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(oneOff.Warnings)
		}
		if !strings.Contains(got, want) {
			t.Errorf("run db %s: %s, want %s", command, got, want)
		}
	}
}

func TestOneOffMountsTheClaimOfAPath(t *testing.T) {
	parts := partsOf(t, `services: {tool: {image: a}}`)
	project := parts[slices.IndexFunc(parts, func(p compose.Part) bool { return p.Pod != nil })].Pod.Labels[compose.ProjectLabel]
	claim := func(name, source string) corev1.PersistentVolumeClaim {
		return corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{
			Name: name, Labels: map[string]string{compose.ProjectLabel: project}, Annotations: map[string]string{compose.SourceAnnotation: source},
		}}
	}
	options := compose.OneOffOptions{
		Service: "tool", ID: "1", Files: &compose.Project{Project: &types.Project{Name: "shop", WorkingDir: "/shop"}},
		Claims: []corev1.PersistentVolumeClaim{claim("stored", "path ./data"), claim("rows", "volume rows")},
	}
	for source, want := range map[string]string{
		"shop_rows":      "rows/data at /x",
		"/shop/data/old": "stored/data/old at /x",
		"/shop":          "a copy at /x, stored/data at /x/data",
		"/shop/database": "a copy at /x",
		"unknown":        "there is no such volume",
	} {
		options.Mounts = []types.ServiceVolumeConfig{{Type: types.VolumeTypeVolume, Source: source, Target: "/x"}}
		if strings.HasPrefix(source, "/") {
			options.Mounts[0].Type = types.VolumeTypeBind
		}
		oneOff, err := compose.NewOneOff(parts, options, nil, nil)
		if err != nil {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v", source, err)
			}
			continue
		}
		var mounts []string
		for _, mount := range oneOff.Pod.Spec.Containers[0].VolumeMounts {
			volumes, what := oneOff.Pod.Spec.Volumes, "a copy"
			if v := volumes[slices.IndexFunc(volumes, func(v corev1.Volume) bool { return v.Name == mount.Name })]; v.EmptyDir == nil {
				what = v.PersistentVolumeClaim.ClaimName + "/" + mount.SubPath
			}
			mounts = append(mounts, what+" at "+mount.MountPath)
		}
		if got := strings.Join(mounts, ", "); got != want {
			t.Errorf("%s: %s, want %s", source, got, want)
		}
	}
}

func TestOneOffShellIsNoSecondServer(t *testing.T) {
	for command, refused := range map[string]bool{"sh": false, "/bin/bash -l": false, "sh -c serve": true, "sh start.sh": true} {
		parts := partsOf(t, `{services: {tools: {image: a, command: `+command+`, volumes: ["rows:/rows"]}}, volumes: {rows: {}}}`)
		template := parts[slices.IndexFunc(parts, func(p compose.Part) bool { return p.Pod != nil })].Pod
		options := compose.OneOffOptions{Service: "tools", ID: "1", Command: strings.Fields(command)}
		_, err := compose.NewOneOff(parts, options, []corev1.Pod{{ObjectMeta: template.ObjectMeta, Spec: template.Spec}}, nil)
		if (err != nil) != refused {
			t.Errorf("run tools %s: %v", command, err)
		}
	}
}

func TestOneOffNamesTheServiceThatHasItsVolumeElsewhere(t *testing.T) {
	parts := partsOf(t, `{services: {tools: {image: a, volumes: ["web:/a", "db:/b"]}}, volumes: {web: {}, db: {}}}`)
	var pods []corev1.Pod
	for _, name := range []string{"web", "db"} {
		source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}}
		pod := corev1.Pod{Spec: corev1.PodSpec{NodeName: "node-" + name, Volumes: []corev1.Volume{{VolumeSource: source}}}}
		pod.Labels = map[string]string{compose.ServiceLabel: name}
		pods = append(pods, pod)
	}
	run, err := compose.NewOneOff(parts, compose.OneOffOptions{Service: "tools", ID: "1", Command: []string{"sh"}}, pods, nil)
	if err != nil || len(run.Warnings) != 1 || !strings.Contains(run.Warnings[0], "`peer stop db`") {
		t.Errorf("%+v, %v", run, err)
	}
}
