package compose

import (
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/tree"

	"shoal/internal/spelling"
	"shoal/internal/warning"
)

// verdict is what the conversion does with a key.
type verdict int

const (
	// mapped keys are converted, by compose-go or by this package. Each key below a mapped key needs a rule of its own. The other verdicts
	// also cover the keys below.
	mapped verdict = iota
	// silent keys have no effect that a deployed service could notice.
	silent
	warned
	refused
)

type rule struct {
	verdict verdict
	// reason follows "ignored: " or "not supported: ".
	reason, remedy string
}

const (
	useManifest = "remove the key, or deploy this service from a manifest"
	useName     = "remove the key, and reach the service by its name"
	useLimits   = "use cpus and mem_limit"
)

// ruleGroups has a rule for every key of compose-go's schema; TestKeysCoverTheSchema compares the two. Keys are relative to the prefix.
var ruleGroups = []struct {
	prefix, keys string
	rule
}{
	{"", "name services services.* networks networks.* volumes volumes.* secrets secrets.* configs configs.*", rule{}},
	{"", "include version", rule{verdict: silent}}, // compose-go consumes them
	{"", "jobs", rule{refused, "jobs with triggers", "make the job a service with `x-shoal: {job: true}`, or with x-shoal.schedule"}},
	{"", "models", rule{refused, "Docker Model Runner", "run the model server as a service"}},

	{"services.*.", `annotations annotations.* cap_add cap_drop cgroup command configs container_name cpu_period cpu_quota cpus depends_on
		depends_on.* depends_on.*.condition depends_on.*.required depends_on.*.restart dns dns_opt dns_search entrypoint env_file
		env_file.[].format env_file.[].path env_file.[].required environment environment.* expose extends extends.file extends.service
		extra_hosts extra_hosts.* group_add hostname image init ipc label_file labels labels.* links mem_limit mem_reservation network_mode pid
		platform privileged profiles pull_policy read_only restart runtime scale secrets security_opt shm_size stdin_open stop_grace_period
		sysctls sysctls.* tmpfs tty user uts working_dir`, rule{}},
	{"services.*.", "stop_signal ulimits ulimits.* ulimits.*.soft ulimits.*.hard", rule{}},
	{"services.*.", "attach isolation userns_mode", rule{verdict: silent}},
	{"services.*.", "logging", rule{warned, "nodes keep and rotate the logs; read them with `peer logs`", ""}},
	{"services.*.", "develop", rule{warned, "files are not watched; run `peer up` again", ""}},
	{"services.*.", "domainname", rule{warned, "write the full name in hostname", ""}},
	{"services.*.", "pull_refresh_after", rule{warned, "images are updated by `peer up --pull`", ""}},
	{"services.*.", "pids_limit deploy.resources.limits.pids", rule{warned, "the limit is set per node, with `peer join --pod-max-pids`", ""}},
	{"services.*.", "mem_swappiness memswap_limit", rule{warned, "pods do not swap", ""}},
	{"services.*.", "blkio_config cgroup_parent cpu_count cpu_percent cpu_shares cpuset oom_kill_disable oom_score_adj storage_opt",
		rule{warned, "pods have no such control; " + useLimits, ""}},
	{"services.*.", "cpu_rt_period cpu_rt_runtime", rule{refused, "real-time scheduling", "remove the key"}},
	{"services.*.", "credential_spec", rule{refused, "Windows containers", "remove the key"}},
	{"services.*.", "devices device_cgroup_rules",
		rule{refused, "access to single devices", "mount the device in volumes and set `privileged: true`, or use a device plugin"}},
	{"services.*.", "external_links", rule{refused, "containers outside the project", "reach a service of another project as SERVICE.PROJECT"}},
	{"services.*.", "models", rule{refused, "Docker Model Runner", "run the model server as a service"}},
	{"services.*.", "provider", rule{refused, "provider plugins", "run the dependency as a service, or pass its address in environment"}},
	{"services.*.", "pre_start", rule{refused, "hooks", "make the hook a service, and depend on it with service_completed_successfully"}},
	{"services.*.", "post_start pre_stop", rule{refused, "hooks", "run the command in the entrypoint, or deploy this service from a manifest"}},
	{"services.*.", "umask", rule{refused, "a umask", "set it in the entrypoint"}},
	{"services.*.", "use_api_socket", rule{refused, "nodes do not run Docker", useManifest}},
	{"services.*.", "volumes_from", rule{refused, "another container's mounts", "declare a named volume, and mount it in both services"}},
	{"services.*.", "mac_address networks.*.mac_address networks.*.ipv4_address networks.*.ipv6_address networks.*.link_local_ips",
		rule{refused, "pods have no fixed addresses", useName}},

	{"services.*.", "networks networks.* networks.*.aliases", rule{}},
	{"services.*.networks.*.", "priority gw_priority", rule{verdict: silent}},
	{"services.*.networks.*.", "driver_opts interface_name", rule{warned, "a pod has one interface, eth0", ""}},
	{"services.*.networks.*.", "use_service_name_alias", rule{verdict: silent}},

	{"services.*.", "healthcheck", rule{}},
	{"services.*.healthcheck.", "disable interval retries start_interval start_period test timeout", rule{}},

	{"services.*.", "ports", rule{}},
	{"services.*.ports.[].", "app_protocol host_ip mode protocol published target", rule{}},
	{"services.*.ports.[].", "name", rule{verdict: silent}},

	{"services.*.", "volumes", rule{}},
	{"services.*.volumes.[].", `bind bind.create_host_path bind.propagation image image.subpath read_only source target tmpfs tmpfs.mode tmpfs.size
		type volume volume.nocopy volume.subpath`, rule{}},
	{"services.*.volumes.[].", "bind.selinux consistency volume.labels", rule{verdict: silent}},
	{"services.*.volumes.[].", "bind.recursive", rule{warned, "a bind mount includes the mounts below it", ""}},
	{"services.*.secrets.[].", "source target mode uid gid", rule{}},
	{"services.*.configs.[].", "source target mode uid gid", rule{}},

	{"services.*.", "gpus deploy.resources.reservations.devices", rule{}},
	{"services.*.gpus.[].", "capabilities count device_ids driver", rule{}},
	{"services.*.deploy.resources.reservations.devices.[].", "capabilities count device_ids driver", rule{}},
	{"services.*.", "gpus.[].options deploy.resources.reservations.devices.[].options", rule{warned, "the device plugin configures devices", ""}},

	{"services.*.", "deploy", rule{}},
	{"services.*.deploy.", `endpoint_mode labels labels.* mode placement placement.constraints placement.max_replicas_per_node replicas resources
		resources.limits resources.limits.cpus resources.limits.memory resources.reservations resources.reservations.cpus
		resources.reservations.memory restart_policy restart_policy.condition restart_policy.max_attempts update_config
		update_config.failure_action update_config.monitor update_config.order update_config.parallelism`, rule{}},
	{"services.*.deploy.", "placement.preferences", rule{warned, "the scheduler spreads replicas over nodes and zones", ""}},
	{"services.*.deploy.", "restart_policy.delay restart_policy.window", rule{warned, "containers restart with an exponential back-off", ""}},
	{"services.*.deploy.", "update_config.delay", rule{warned, "update_config.monitor sets the time between two steps", ""}},
	{"services.*.deploy.", "rollback_config update_config.max_failure_ratio", rule{warned, "a failed release is rolled back as a whole", ""}},
	{"services.*.deploy.", "resources.reservations.generic_resources", rule{refused, "Swarm's generic resources", useManifest}},

	{"services.*.", "build", rule{}},
	{"services.*.build.", `additional_contexts additional_contexts.* args args.* cache_from cache_to context dockerfile dockerfile_inline
		extra_hosts extra_hosts.* labels labels.* network no_cache platforms pull secrets secrets.[].source secrets.[].target shm_size ssh ssh.*
		target`, rule{}},
	{"services.*.build.", "isolation secrets.[].uid secrets.[].gid secrets.[].mode", rule{verdict: silent}},
	{"services.*.build.", "provenance sbom tags", rule{warned, "only the image itself is pushed, under the service's name", ""}},
	{"services.*.build.", "no_cache_filter ulimits", rule{warned, "the option is not passed to the builder", ""}},
	{"services.*.build.", "entitlements privileged",
		rule{refused, "privileged builds", "build the image yourself, run `peer image push`, and name it in image"}},

	{"networks.*.", "external external.name internal", rule{}},
	{"networks.*.", "attachable enable_ipv4 labels name", rule{verdict: silent}},
	{"networks.*.", "driver", rule{}},
	{"networks.*.", "driver_opts enable_ipv6 ipam", rule{warned, "all pods are on the cluster's pod network", ""}},

	{"volumes.*.", "driver driver_opts driver_opts.* external external.name name", rule{}},
	{"volumes.*.", "labels", rule{verdict: silent}},

	{"secrets.*.", "environment external external.name file name", rule{}},
	{"configs.*.", "content environment external external.name file name", rule{}},
	{"", "secrets.*.labels configs.*.labels", rule{verdict: silent}},
	{"", "secrets.*.driver secrets.*.driver_opts", rule{refused, "secret plugins", "use file or environment, or an external Secret"}},
	{"", "secrets.*.template_driver configs.*.template_driver", rule{refused, "templates", "use `content` with ${VARIABLES}, or a finished file"}},
}

// rules are by pattern.
var rules = func() map[tree.Path]rule {
	all := map[tree.Path]rule{}
	for _, group := range ruleGroups {
		for key := range strings.FieldsSeq(group.keys) {
			all[tree.Path(group.prefix+key)] = group.rule
		}
	}
	return all
}()

var unknownKey = rule{refused, "this version of Shoal does not know the key", "remove the key, or upgrade the client"}

// child returns the pattern of a key below a pattern.
func child(pattern tree.Path, key string) tree.Path {
	if _, named := rules[pattern.Next(tree.PathMatchAll)]; named {
		return pattern.Next(tree.PathMatchAll)
	}
	return pattern.Next(key)
}

func ruleOf(path tree.Path) rule {
	var pattern tree.Path
	for _, key := range path.Parts() {
		pattern = child(pattern, key)
	}
	if r, known := rules[pattern]; known {
		return r
	}
	return unknownKey
}

// NearestKey returns the known key that is spelled most like key, among those below a dotted path such as "services.web.ports.0". It may be "".
func NearestKey(parent, key string) string {
	var pattern tree.Path
	for part := range strings.SplitSeq(parent, ".") {
		if _, named := rules[pattern.Next(tree.PathMatchAll)]; !named && part != "" && strings.Trim(part, "0123456789") == "" {
			pattern = pattern.Next(tree.PathMatchList)
		} else if part != "" {
			pattern = child(pattern, part)
		}
	}
	if extensions[pattern] != nil && resemblesExtension(key) {
		return extension
	}
	var known []string
	for path := range rules {
		if path.Parent() == pattern && path.Last() != tree.PathMatchAll {
			known = append(known, path.Last())
		}
	}
	slices.Sort(known)
	return spelling.Nearest(key, known)
}

// UnmappedKeys returns the keys of a merged Compose model that have a value, and that the conversion ignores with a warning or refuses.
func UnmappedKeys(model map[string]any) []tree.Path {
	var found []tree.Path
	var walk func(value any, path, pattern tree.Path)
	walk = func(value any, path, pattern tree.Path) {
		switch value := value.(type) {
		case []any:
			for _, item := range value {
				walk(item, path.Next(tree.PathMatchList), pattern.Next(tree.PathMatchList))
			}
		case map[string]any:
			for key, item := range value {
				next := child(pattern, key)
				r, known := rules[next]
				switch {
				case !known && strings.HasPrefix(key, "x-") && !isStrayExtension(pattern, key), known && r.verdict == silent, isUnset(item):
				case known && r.verdict == mapped:
					walk(item, path.Next(key), next)
				default:
					found = append(found, path.Next(key))
				}
			}
		}
	}
	walk(model, "", "")
	slices.Sort(found)
	return slices.Compact(found)
}

// isUnset reports whether a value asks for nothing, as `privileged: false` and `devices: []` do.
func isUnset(value any) bool {
	switch value := value.(type) {
	case []any:
		return len(value) == 0
	case map[string]any:
		return len(value) == 0
	}
	return value == nil || value == false || value == "" || value == "false"
}

// checkKeys reports the unmapped keys, except those of services that are not deployed and of what only such services use.
func (c *converter) checkKeys() {
	used := c.Project.WithoutUnnecessaryResources()
	inUse := map[string][]string{
		"services": used.ServiceNames(), "networks": used.NetworkNames(), "volumes": used.VolumeNames(),
		"secrets": used.SecretNames(), "configs": used.ConfigNames(),
	}
	for _, path := range c.Project.Unmapped {
		parts := path.Parts()
		if names, named := inUse[parts[0]]; named && len(parts) > 1 && !slices.Contains(names, tree.Path(parts[1]).String()) {
			continue
		}
		key := strings.ReplaceAll(path.String(), ".[]", "")
		switch r := ruleOf(path); {
		case strings.HasPrefix(path.Last(), "x-"):
			c.refuseStrayExtension(key, path.Last())
		case r.verdict == warned:
			c.warn(warning.Ignored, key, "ignored: %s", r.reason)
		default:
			c.refuse(key, r.remedy, "not supported (%s)", r.reason)
		}
	}
}
