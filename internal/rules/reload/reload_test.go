package reload

import (
	"fmt"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// pairs reads "key=value;key=value", in which @ stands for Reloader's domain.
func pairs(text string) map[string]string {
	all := map[string]string{}
	for pair := range strings.SplitSeq(strings.ReplaceAll(text, "@", domain), ";") {
		if key, value, ok := strings.Cut(pair, "="); ok {
			all[key] = value
		}
	}
	return all
}

// workload refers to ConfigMaps and Secrets in every way that containers can.
func workload(own, template string) *appsv1.StatefulSet {
	name := func(name string) corev1.LocalObjectReference { return corev1.LocalObjectReference{Name: name} }
	w := &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Annotations: pairs(own)}}
	w.Spec.Template.Annotations = pairs(template)
	w.Spec.Template.Spec = corev1.PodSpec{
		ImagePullSecrets: []corev1.LocalObjectReference{name("pull")},
		InitContainers: []corev1.Container{{EnvFrom: []corev1.EnvFromSource{
			{ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: name("init")}},
			{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: name("init"), Optional: new(true)}},
		}}},
		Containers: []corev1.Container{{Env: []corev1.EnvVar{
			{Value: "plain"},
			{ValueFrom: &corev1.EnvVarSource{ConfigMapKeyRef: &corev1.ConfigMapKeySelector{LocalObjectReference: name("env")}}},
			{ValueFrom: &corev1.EnvVarSource{SecretKeyRef: &corev1.SecretKeySelector{LocalObjectReference: name("env")}}},
		}}},
		Volumes: []corev1.Volume{
			{VolumeSource: corev1.VolumeSource{ConfigMap: &corev1.ConfigMapVolumeSource{LocalObjectReference: name("volume")}}},
			{VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: "volume"}}},
			{VolumeSource: corev1.VolumeSource{Projected: &corev1.ProjectedVolumeSource{Sources: []corev1.VolumeProjection{
				{ConfigMap: &corev1.ConfigMapProjection{LocalObjectReference: name("projected")}},
				{Secret: &corev1.SecretProjection{LocalObjectReference: name("projected")}},
			}}}},
		},
	}
	return w
}

func config(ref, value, annotations string) Config {
	return Config{Ref: parseRef(ref), Annotations: pairs(annotations), Data: map[string][]byte{"key": []byte(value)}, Revision: 10}
}

// history plans one state after another, and returns what each rolled for.
func history(w *appsv1.StatefulSet, states ...[]Config) string {
	rules, _ := RulesOf(w)
	in := Input{Rules: rules, UID: "uid", Key: []byte("key")}
	var rolled [][]string
	for _, state := range states {
		in.Configs = nil
		for _, c := range state {
			if rules.Follows(c.Ref) {
				in.Configs = append(in.Configs, c)
			}
		}
		var changed []string
		in.Note, changed = Plan(in)
		rolled = append(rolled, changed)
	}
	return fmt.Sprint(rolled)
}

func TestRulesSelectObjects(t *testing.T) {
	const configMaps = "configmap/env configmap/init configmap/projected configmap/volume"
	const secrets = "secret/env secret/init secret/projected secret/volume"
	for _, c := range []struct{ own, template, object, want string }{
		{"", "", "", ""},
		{"@auto=true", "", "", configMaps + " " + secrets},
		{"", "@auto=True", "", configMaps + " " + secrets},
		{"@auto=false", "@auto=true", "", ""},
		{"secret.@auto=true", "", "", secrets},
		{"@auto=false;configmap.@auto=true", "", "", configMaps},
		{"@auto=true", "", "@ignore=true", ""},
		{"@search=true", "", "", ""},
		{"@search=true", "", "@match=true", configMaps + " " + secrets},
		{"secret.@reload=other, env", "", "", "secret/env secret/other"},
		{"configmap.@reload=p.*,oth", "", "", "configmap/projected configmap/pull"},
		{"configmap.@reload=(,env", "", "", "configmap/env"},
		{"secret.@auto=true;secrets.exclude.@reload=env, init", "", "", "secret/projected secret/volume"},
	} {
		var before, after []Config
		for _, kind := range []string{ConfigMap, Secret} {
			for _, name := range []string{"init", "env", "volume", "projected", "pull", "other"} {
				before, after = append(before, config(kind+"/"+name, "1", "")), append(after, config(kind+"/"+name, "2", c.object))
			}
		}
		if got := history(workload(c.own, c.template), before, after, after); got != "[[] ["+c.want+"] []]" {
			t.Errorf("%+v: rolled for %s", c, got)
		}
	}
}

// Reloader missed objects that were deleted and created again: https://github.com/stakater/Reloader/issues/600
func TestPlanFollowsRecreatedObjects(t *testing.T) {
	for ref, annotations := range map[string]string{"secret/env": "@auto=true", "secret/a.b": "secret.@reload=a.b"} {
		one, two := []Config{config(ref, "1", "")}, []Config{config(ref, "2", "")}
		if got := history(workload(annotations, ""), nil, one, nil, one, nil, two); got != "[[] [] [] [] [] ["+ref+"]]" {
			t.Errorf("%s: rolled for %s", ref, got)
		}
	}
	if got := history(workload("@auto=true", ""), nil, []Config{config("secret/init", "1", "")}); got != "[[] [secret/init]]" {
		t.Errorf("an optional Secret was created, and the pods rolled for %s", got)
	}
}

func TestPlanDigests(t *testing.T) {
	rules, _ := RulesOf(workload("@auto=true", ""))
	in := Input{Rules: rules, UID: "uid", Key: []byte("key"), Configs: []Config{config("secret/env", "1", "")}}
	first, _ := Plan(in)
	if other, _ := Plan(Input{Rules: rules, UID: "uid", Key: []byte("other"), Configs: in.Configs}); other == first {
		t.Error("the digest does not depend on the cluster's key")
	}
	in.Configs = []Config{config("secret/env", "2", "")}
	for name, c := range map[string]struct {
		edit func(*Input)
		want int
	}{
		"changed":                    {func(*Input) {}, 1},
		"changed after the template": {func(in *Input) { in.Replaced = 9 }, 1},
		"changed with the template":  {func(in *Input) { in.Replaced = 10 }, 0},
		"another workload's note":    {func(in *Input) { in.UID = "copy" }, 0},
		"a malformed note":           {func(in *Input) { in.Note = first[:20] }, 0},
		"a byte moved into the key": {func(in *Input) {
			in.Configs = []Config{{Ref{Secret, "env"}, nil, map[string][]byte{"key1": nil}, 10, ""}}
		}, 1},
	} {
		in := in
		in.Note = first
		c.edit(&in)
		if _, changed := Plan(in); len(changed) != c.want {
			t.Errorf("%s: rolled for %q", name, changed)
		}
	}
}

func TestCheckWarnings(t *testing.T) {
	for annotations, want := range map[string]string{
		"@auto=true;deployment.@pause-period=5m": "",
		"@auto=yes":                              `unknown value "yes"`,
		"secret.@reload=a,(":                     `"(" is neither a name`,
		"deployment.@pause-period=5":             "not a duration",
		"@match=true":                            "put it on the ConfigMap or Secret",
		"secrets.@reload=a":                      "is not supported",
	} {
		if err := Check(workload(annotations, "")); (err == nil) != (want == "") || err != nil && strings.Count(err.Error(), want) != 1 {
			t.Errorf("%s: got %v, want %q", annotations, err, want)
		}
	}
	// https://github.com/stakater/Reloader/issues/250
	meta := metav1.ObjectMeta{Annotations: pairs("@auto=true")}
	if Check(&corev1.Pod{ObjectMeta: meta}) == nil || Check(&batchv1.CronJob{ObjectMeta: meta}) == nil {
		t.Error("no warning for a kind that is not reloaded")
	}
}

// Reloader crashed on a pattern that is not a regular expression: https://github.com/stakater/Reloader/pull/1193
func TestRulesIgnoreOnlyTheEntriesBeyondTheirLimits(t *testing.T) {
	for value, warning := range map[string]string{
		"env,settings[":                              "neither a name nor a regular expression",
		strings.Repeat(`\pL{900},`, 30) + "env":      "the expressions of a workload may have 10000 characters",
		"(abcdefghijkl){1000},e.*":                   "the regular expression is too large",
		"env," + strings.Repeat("name,", maxEntries): "only the first 1000 entries count",
	} {
		rules, err := RulesOf(workload("secret.@reload="+value, ""))
		if err == nil || !strings.Contains(err.Error(), warning) || !rules.Follows(Ref{Secret, "env"}) {
			t.Errorf("%.40s: follows %v, with the warning %v", value, rules.Follows(Ref{Secret, "env"}), err)
		}
	}
	many := strings.Repeat("a-config-map-with-a-long.name,", 500) + strings.Repeat("app-[a-z0-9]{10},", 100)
	if _, err := RulesOf(workload("configmap.@reload="+many, "")); err != nil {
		t.Errorf("500 names and 100 patterns: %v", err)
	}
}
