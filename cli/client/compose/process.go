package compose

import (
	"cmp"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/composepod"
	"shoal/internal/rules/probing"
	"shoal/internal/warning"
	"shoal/peer/apps/release/variables"
)

// convertProcess sets the image, the command line, the environment and the annotations.
func (c *converter) convertProcess(s *service) {
	s.container.Image = cmp.Or(s.image.Reference, s.Image, s.name)
	s.container.ImagePullPolicy = corev1.PullIfNotPresent
	if s.PullPolicy == types.PullPolicyNever && s.Build == nil && s.image.Reference == "" {
		s.container.ImagePullPolicy = corev1.PullNever
		s.image.Volumes = c.volumesOnNodes(s.Image)
		c.warn(warning.Incomplete, s.key("pull_policy"), "the image must be on the nodes, and its health check is not read: declare it in the file")
	}
	s.usePullSecret(s.image.PullSecret)
	c.convertCommand(s)
	c.convertEnvironment(s)
	s.container.WorkingDir, s.container.TTY, s.container.Stdin = s.WorkingDir, s.Tty, s.StdinOpen
	// Docker waits 10 s. The Kubernetes default of 30 s would add downtime for programs that ignore SIGTERM.
	s.pod.Spec.TerminationGracePeriodSeconds = new(int64(seconds(s.StopGracePeriod, 10)))
	s.pod.Annotations[annotations.OOMKill] = annotations.OOMKillProcess
	c.convertStopSignal(s)
	c.convertUlimits(s)
	c.annotate(s.pod.Annotations, s.key("labels"), s.Labels)
	c.annotate(s.pod.Annotations, s.key("annotations"), s.Annotations)
}

// isNodeImage reports whether only the nodes have the service's image.
func (s *service) isNodeImage() bool { return s.container.ImagePullPolicy == corev1.PullNever }

// volumesOnNodes returns the paths that an image declares on any node.
func (c *converter) volumesOnNodes(image string) (paths []string) {
	for _, node := range c.Cluster.Nodes {
		paths = append(paths, node.ImageVolumes.Of(image)...)
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}

func (s *service) usePullSecret(name string) {
	if secret := (corev1.LocalObjectReference{Name: name}); name != "" && !slices.Contains(s.pod.Spec.ImagePullSecrets, secret) {
		s.pod.Spec.ImagePullSecrets = append(s.pod.Spec.ImagePullSecrets, secret)
	}
}

// convertCommand maps entrypoint and command. Compose resets the image's value with an empty list, where Kubernetes would use the image's value.
func (c *converter) convertCommand(s *service) {
	command, args := []string(s.Entrypoint), []string(s.Command)
	switch {
	case command != nil && strings.Join(command, "") == "":
		s.pod.Annotations[noEntrypointAnnotation] = "true"
		if command, args = args, nil; command == nil {
			command = s.image.Cmd
		}
		if len(command) == 0 && (s.image.Reference != "" || s.Command != nil || s.isNodeImage()) {
			c.refuse(s.key("entrypoint"), "set command", "the entrypoint is empty, and there is no command")
		}
	case command == nil && args != nil && len(args) == 0:
		command = s.image.Entrypoint
	}
	s.container.Command, s.container.Args = literal(command), literal(args)
}

// literal keeps Kubernetes from expanding $(NAME) and $$ in a command line.
func literal(words []string) []string {
	var escaped []string
	for _, word := range words {
		escaped = append(escaped, strings.ReplaceAll(word, "$", "$$"))
	}
	return escaped
}

// convertEnvironment stores the variables in a Secret, because Compose files do not say which values are confidential.
func (c *converter) convertEnvironment(s *service) {
	data, keys := map[string][]byte{}, map[string]string{}
	for name, value := range s.Environment {
		switch {
		case value == nil: // `- NAME` without a value on this machine keeps the image's value
			continue
		case len(validation.IsRelaxedEnvVarName(name)) > 0:
			c.refuse(s.key("environment"), "use printable ASCII characters", "%q is not a valid variable name", name)
			continue
		case len(validation.IsConfigMapKey(name)) > 0:
			keys[name] = withHash(Name(name), hash(nil, name))
		default:
			keys[name] = name
		}
		data[keys[name]] = []byte(*value)
	}
	if len(data) > 0 {
		variables.SetEnvironment(s.container, c.addSecret(s.key("environment"), s, s.name+"-env", data), keys)
	}
}

func secretName(name string, salt []byte, data map[string][]byte) string {
	return withHash(Name(name), hash(salt, data))
}

// addSecret adds an immutable Secret that is named after its content, so a change replaces the pods and a rollback finds the old values.
func (c *converter) addSecret(source string, s *service, name string, data map[string][]byte) string {
	secret := secretName(name, c.Salt, data)
	c.add(source, corev1.SchemeGroupVersion, &corev1.Secret{ObjectMeta: c.meta(s, secret), Immutable: new(true), Data: data})
	c.result.SecretSources[secret] = name
	c.result.Targets[source] = variables.Target{Secret: secret, Prefix: variables.Stem(secret), Source: name}
	return secret
}

func (c *converter) annotate(into map[string]string, key string, labels map[string]string) {
	var invalid []string
	for _, name := range sortedKeys(labels) {
		if len(validation.IsQualifiedName(strings.ToLower(name))) > 0 {
			invalid = append(invalid, name)
			continue
		}
		into[name] = labels[name]
	}
	if len(invalid) > 0 {
		c.warn(warning.Ignored, key, "ignored, because they are not valid names of annotations: %s", strings.Join(invalid, ", "))
	}
}

// seconds rounds a duration up.
func seconds(d *types.Duration, otherwise int32) int32 {
	if d == nil {
		return otherwise
	}
	return int32(min(max(math.Ceil(time.Duration(*d).Seconds()), 0), math.MaxInt32))
}

// healthCheck merges the service's health check over the image's, field by field as Docker does. It returns no command if there is no check.
func (s *service) healthCheck() (command []string, check types.HealthCheckConfig) {
	for _, layer := range []*types.HealthCheckConfig{s.image.HealthCheck, s.HealthCheck} {
		if layer == nil {
			continue
		}
		if len(layer.Test) > 0 {
			check.Test = layer.Test
		}
		check.Disable, check.Retries = layer.Disable, cmp.Or(layer.Retries, check.Retries)
		check.Interval, check.Timeout = cmp.Or(layer.Interval, check.Interval), cmp.Or(layer.Timeout, check.Timeout)
		check.StartInterval, check.StartPeriod = cmp.Or(layer.StartInterval, check.StartInterval), cmp.Or(layer.StartPeriod, check.StartPeriod)
	}
	switch {
	case check.Disable || len(check.Test) < 2 || check.Test[0] == "NONE":
		return nil, check
	case check.Test[0] != "CMD-SHELL":
		return check.Test[1:], check
	case len(s.image.Shell) > 0:
		return slices.Concat(s.image.Shell, check.Test[1:]), check
	}
	return slices.Concat([]string{"/bin/sh", "-c"}, check.Test[1:]), check
}

// Docker's defaults for health checks.
const (
	defaultInterval      = 30
	defaultTimeout       = 30
	defaultRetries       = 3
	defaultStartInterval = 5
)

// convertHealthCheck adds no liveness probe, because Docker does not restart unhealthy containers.
func (c *converter) convertHealthCheck(s *service) {
	command, check := s.healthCheck()
	if command == nil || s.job {
		return
	}
	probe := func(period, failures int32) *corev1.Probe {
		return &corev1.Probe{
			ProbeHandler:   corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: literal(command)}},
			TimeoutSeconds: cmp.Or(seconds(check.Timeout, 0), defaultTimeout), PeriodSeconds: period, FailureThreshold: failures,
		}
	}
	var retries int32
	if check.Retries != nil {
		retries = int32(min(*check.Retries, math.MaxInt32))
	}
	s.container.StartupProbe = probe(cmp.Or(seconds(check.StartInterval, 0), 1), math.MaxInt32)
	s.container.ReadinessProbe = probe(cmp.Or(seconds(check.Interval, 0), defaultInterval), cmp.Or(retries, defaultRetries))
}

// annotateStartPeriod tells the nodes when Docker checks a container that starts. The probes have the rest of its schedule.
func (s *service) annotateStartPeriod(workload map[string]string) {
	_, check := s.healthCheck()
	if period := seconds(check.StartPeriod, 0); period > 0 && s.container.StartupProbe != nil {
		workload[composepod.StartPeriodAnnotation] = probing.FormatStartPeriod(period, cmp.Or(seconds(check.StartInterval, 0), defaultStartInterval))
	}
}

// callsItself returns the name by which the health check seems to connect to its own service, as in "http://NAME", "NAME:80" or "-h NAME".
func (s *service) callsItself() []string {
	command, _ := s.healthCheck()
	var names []string
	for _, name := range append([]string{s.name}, s.aliases...) {
		host := regexp.QuoteMeta(name)
		pattern := `(?i)(://|@|-h ?|-host(name)?[ =]|-z )` + host + `($|[^\w.-])|(^|[\s"'=])` + host + `:\d`
		if !s.job && regexp.MustCompile(pattern).MatchString(strings.Join(command, " ")) {
			names = append(names, name)
		}
	}
	return names
}
