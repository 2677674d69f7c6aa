package compose

// This file keeps the secrets that variables put into a command line or a label out of the pod, which the role view reads.

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"shoal/peer/apps/release/variables"
)

// RiskVisibleSecret is the value of --allow that accepts a secret in an annotation.
const RiskVisibleSecret = "visible-secret"

const (
	// wordVariable begins the names of the variables that hold the words of command lines.
	wordVariable = "SHOAL_WORD_"
	// leastLabelSecret is the length below which a value would match unrelated labels.
	leastLabelSecret = 6
)

// secretsIn returns the names of the secrets that a text has, among those that some keys of a service refer to.
func (c *converter) secretsIn(s *service, text string, keys ...string) (names []string) {
	for _, key := range keys {
		isLabel := key != "command" && key != "entrypoint" && key != "healthcheck"
		for _, v := range c.Project.Confidential[s.key(key)] {
			if strings.Contains(text, v.Value) && (!isLabel || len(v.Value) >= leastLabelSecret) {
				names = append(names, v.Name)
			}
		}
	}
	return names
}

// shownBy returns the names of a service's secrets that a pod template shows, sorted.
func (c *converter) shownBy(s *service, pod *corev1.PodTemplateSpec) (names []string) {
	for _, container := range pod.Spec.Containers {
		for _, word := range slices.Concat(container.Command, container.Args) {
			names = append(names, c.secretsIn(s, unescape(word), "command", "entrypoint")...)
		}
		for _, probe := range execProbes(&container) {
			names = append(names, c.secretsIn(s, unescape(strings.Join(probe.Command, "\x00")), "healthcheck")...)
		}
	}
	for name := range s.Labels {
		names = append(names, c.secretsIn(s, pod.Annotations[name], "labels")...)
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

// unescape is the reverse of literal.
func unescape(word string) string { return strings.ReplaceAll(word, "$$", "$") }

func execProbes(container *corev1.Container) (probes []*corev1.ExecAction) {
	for _, probe := range []*corev1.Probe{container.StartupProbe, container.ReadinessProbe} {
		if probe != nil && probe.Exec != nil {
			probes = append(probes, probe.Exec)
		}
	}
	return probes
}

// hideSecrets follows nameJobs and introduceDefaults. What has run to its end with a visible secret stays as it is until it changes, because
// it must not run again.
func (c *converter) hideSecrets() {
	var undecided []*service
	for _, s := range c.services {
		c.checkAnnotations(s)
		switch old := s.deployed; {
		case len(c.shownBy(s, &s.pod)) == 0:
		case old == nil || len(c.shownBy(s, &old.PodTemplateSpec)) == 0:
			c.hideWords(s)
		case s.job && !s.isScheduled():
			undecided = append(undecided, s)
		case !old.Exited || !s.runsAsDeployed():
			c.note(s.key(""), "restarts once, because %s moves from its pod into its Secret; everybody who may view the namespace could "+
				"read the value, so change it", strings.Join(c.shownBy(s, &s.pod), ", "))
			c.hideWords(s)
		}
	}
	c.keepJobsOfVariables()
	for _, s := range undecided {
		if s.workload != s.deployed.JobName {
			c.hideWords(s)
		}
	}
}

// runsAsDeployed reports whether a service has its deployed image, command line and environment.
func (s *service) runsAsDeployed() bool {
	old := &s.deployed.Spec.Containers[0]
	return s.keepsImage() && slices.Equal(old.Command, s.container.Command) && slices.Equal(old.Args, s.container.Args) &&
		variables.EnvironmentOf(*old) == variables.EnvironmentOf(*s.container)
}

// hideWords moves each word with a secret into the service's environment, and leaves out each label with one.
func (c *converter) hideWords(s *service) {
	hidden := hiddenWords{}
	inCommand := slices.Concat(c.Project.Confidential[s.key("command")], c.Project.Confidential[s.key("entrypoint")])
	for _, arguments := range [][]string{s.container.Command, s.container.Args} {
		for i, argument := range arguments {
			arguments[i] = hidden.rewrite(unescape(argument), inCommand, variables.Literal, "$(%s)")
		}
	}
	// A probe's command line gets no values of Secrets, but its process has the container's environment.
	for _, probe := range execProbes(s.container) {
		if len(c.secretsIn(s, unescape(strings.Join(probe.Command, "\x00")), "healthcheck")) == 0 {
			continue
		}
		script := "exec"
		for _, argument := range probe.Command {
			script += " " + cmp.Or(hidden.rewrite(unescape(argument), c.Project.Confidential[s.key("healthcheck")], shellQuote, `"$%s"`), "''")
		}
		probe.Command = literal([]string{"/bin/sh", "-c", script})
	}
	c.dropSecretLabels(s, s.pod.Annotations, "labels", s.Labels)
	if len(hidden) > 0 {
		c.extendEnvironment(s, hidden)
	}
}

// hiddenWords are by the names of their variables.
type hiddenWords map[string]string

// rewrite replaces the words of an argument that have a secret by references in some format, and quotes the rest. The rest stays readable,
// because the nodes and the diagnosis recognize the programs of health checks.
func (h hiddenWords) rewrite(argument string, secrets []Variable, quote func(string) string, reference string) string {
	const spaces = " \t\n"
	isHidden := make([]bool, len(argument))
	for _, secret := range secrets {
		for at := range len(argument) {
			if strings.HasPrefix(argument[at:], secret.Value) {
				end := at + len(secret.Value)
				end += strings.IndexAny(argument[end:]+" ", spaces)
				for i := strings.LastIndexAny(argument[:at], spaces) + 1; i < end; i++ {
					isHidden[i] = true
				}
			}
		}
	}
	var out strings.Builder
	for begin, end := 0, 0; begin < len(argument); begin = end {
		for end < len(argument) && isHidden[end] == isHidden[begin] {
			end++
		}
		if isHidden[begin] {
			fmt.Fprintf(&out, reference, h.nameOf(argument[begin:end]))
		} else {
			out.WriteString(quote(argument[begin:end]))
		}
	}
	return out.String()
}

func (h hiddenWords) nameOf(word string) string {
	for name, other := range h {
		if other == word {
			return name
		}
	}
	name := fmt.Sprint(wordVariable, len(h)+1)
	h[name] = word
	return name
}

var plainWord = regexp.MustCompile(`^[-\w./]+$`)

func shellQuote(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// extendEnvironment replaces the Secret of a service's environment. `peer env set --deploy` keeps the variables that it does not know.
func (c *converter) extendEnvironment(s *service, more map[string]string) {
	if old := variables.EnvironmentOf(*s.container); old != "" {
		c.result.Objects = slices.DeleteFunc(c.result.Objects, func(o Object) bool { return o.Object == c.added["Secret/"+old].Object })
		delete(c.added, "Secret/"+old)
		delete(c.result.SecretSources, old)
	}
	environment := map[string]*string{}
	maps.Copy(environment, s.Environment)
	for name, value := range more {
		environment[name] = &value
	}
	s.Environment = environment
	c.convertEnvironment(s)
}

// dropSecretLabels removes the annotations that stand for labels with a secret. Only the conversion reads a proxy's labels.
func (c *converter) dropSecretLabels(s *service, annotations map[string]string, key string, labels map[string]string) {
	for _, name := range sortedKeys(labels) {
		if secrets := c.secretsIn(s, annotations[name], key); len(secrets) > 0 {
			delete(annotations, name)
			c.note(s.key(key), "the label %s is not stored, because it has the value of %s", name, secrets[0])
		}
	}
}

// checkAnnotations cannot leave an annotation out, because some tool is meant to read it.
func (c *converter) checkAnnotations(s *service) {
	for _, name := range sortedKeys(s.Annotations) {
		if secrets := c.secretsIn(s, s.Annotations[name], "annotations"); len(secrets) > 0 {
			c.refuseUnless(RiskVisibleSecret, s.key("annotations"), "pass the value in `environment`",
				"the value of %s would be stored outside a Secret, where everybody who may view the namespace reads it", secrets[0])
		}
	}
}
