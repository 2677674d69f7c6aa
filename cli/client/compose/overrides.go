package compose

import (
	"cmp"
	"fmt"
	"net"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"
)

// origin is the place in the Compose files that an external resource comes from.
type origin struct {
	inherited
	// service is nil for a network.
	service *service
	// fields are the keys of Parent.Named that can name the resource, with all keys below them.
	fields []string
	// names reports whether a value of those keys does.
	names func(key, value string) bool
	// token is the resource as a variable would have it.
	token string
}

func isBelow(key, parent string) bool { return strings.HasPrefix(key+".", parent+".") }

func (o origin) isNamed(named map[string][]string) bool {
	for key, values := range named {
		if slices.ContainsFunc(o.fields, func(field string) bool { return isBelow(key, field) }) &&
			slices.ContainsFunc(values, func(value string) bool { return o.names(key, value) }) {
			return true
		}
	}
	return false
}

// isBorrowed reports whether the parent has the resource only because it was given a variable of the stage.
func (o origin) isBorrowed(borrowed map[string][]string) bool {
	isPart := func(value string) bool { return strings.Contains(o.token, value) || strings.Contains(value, o.token) }
	for key, values := range borrowed {
		if slices.ContainsFunc(o.fields, func(field string) bool { return isBelow(field, key) }) && slices.ContainsFunc(values, isPart) {
			return true
		}
	}
	return false
}

// ServiceLine returns a line for a Compose file that sets one key of a service.
func ServiceLine(service, key, value string) string {
	return fmt.Sprintf("services: {%s: {%s: %s}}", service, key, value)
}

// QuoteValue returns a text as a value of a Compose file.
func QuoteValue(text string) string { return strconv.Quote(strings.ReplaceAll(text, "$", "$$")) }

// MountLine returns a line for a Compose file that replaces what a service mounts at a target.
func MountLine(service, source, target string, readOnly bool) string {
	if readOnly {
		target += ":ro"
	}
	return ServiceLine(service, "volumes", "["+QuoteValue(source+":"+target)+"]")
}

func (c *converter) originOf(object Object, e external) origin {
	o := origin{inherited: inherited{key: object.Source, what: e.String(), risk: RiskSharedResource}, token: e.id}
	label := object.Object.(metav1.Object).GetLabels()[ServiceLabel]
	if i := slices.IndexFunc(c.services, func(s *service) bool { return s.name == label }); i >= 0 {
		o.service = c.services[i]
	}
	switch s := o.service; e.kind {
	case externalURL:
		o.traceURL(e, c.Parent.Stage)
	case externalPort:
		o.tracePort(e)
	case externalHostNetwork:
		o.key = s.key("network_mode")
		o.token = "host"
		o.fields = []string{o.key}
		o.names = func(_, value string) bool { return value == "host" }
		o.Override = Override{ServiceLine(s.Name, "network_mode", "bridge"), ServiceLine(s.Name, "network_mode", "host")}
	case externalHostPath:
		o.key = s.key("volumes")
		o.fields = []string{o.key + ".source"}
		o.names = func(_, value string) bool { return path.Clean(value) == e.id }
		o.Override = Override{MountLine(s.Name, e.id+"-"+c.Parent.Stage, e.target, e.readOnly), MountLine(s.Name, e.id, e.target, e.readOnly)}
	case externalNFS:
		mount := s.Volumes[slices.IndexFunc(s.Volumes, func(v types.ServiceVolumeConfig) bool { return path.Clean(v.Target) == e.target })]
		device := c.Project.Volumes[mount.Source].DriverOpts["device"]
		o.key = s.key("volumes")
		o.token = e.id + " " + device
		o.fields = []string{"volumes." + mount.Source + ".driver_opts.device"}
		o.names = func(_, value string) bool { return value == device }
		o.Own = fmt.Sprintf("volumes: {%s: !override {}}", mount.Source)
		o.Share = fmt.Sprintf("volumes: {%s: {driver_opts: {device: %s}}}", mount.Source, QuoteValue(device))
	case externalNetwork:
		name := strings.TrimPrefix(object.Source, "networks.")
		o.fields = []string{object.Source + ".name", object.Source + ".external"}
		o.names = func(_, value string) bool { return value != "false" }
		o.Own = fmt.Sprintf("networks: {%s: !override {}}", name)
		o.Share = fmt.Sprintf("networks: {%s: {name: %s}}", name, QuoteValue(c.Project.Networks[name].Name))
	}
	return o
}

func (o *origin) tracePort(e external) {
	number, protocol, _ := strings.Cut(e.id, "/")
	o.key = o.service.key("ports")
	o.token = number
	o.fields = []string{o.key + ".published"}
	o.names = func(_, value string) bool { return value == number || strings.HasPrefix(value, number+"-") }
	published := number
	if e.host != "" {
		published = net.JoinHostPort(e.host, number)
	}
	// Compose appends a list of ports to the inherited one.
	o.Own = ServiceLine(o.service.Name, "ports", "!override []")
	o.Share = ServiceLine(o.service.Name, "ports", fmt.Sprintf(`["%s:%s/%s"]`, published, e.target, strings.ToLower(protocol)))
}

// traceURL finds a hostname in x-shoal, or in the labels or the variables that a proxy would read.
func (o *origin) traceURL(e external, stage string) {
	s := o.service
	o.risk = RiskSameURL
	o.token = cmp.Or(e.host, strings.TrimPrefix(e.id, "*"))
	o.fields = []string{o.key}
	mention := regexp.MustCompile(`(?i)(^|[^\w.-])(` + regexp.QuoteMeta(o.token) + `)($|[^\w.-])`)
	o.names = func(_, value string) bool { return mention.MatchString(value) }
	line := func(format, value string) {
		key, text, _ := strings.Cut(format, ": ")
		o.Own = ServiceLine(s.Name, key, fmt.Sprintf(text, QuoteValue(mention.ReplaceAllString(value, "${1}"+stage+".${2}${3}"))))
		o.Share = ServiceLine(s.Name, key, fmt.Sprintf(text, QuoteValue(value)))
	}
	switch key := strings.TrimPrefix(o.key, s.key("")+"."); key {
	case "labels":
		o.fields = append(o.fields, s.key("deploy.labels"))
		for format, labels := range map[string]map[string]string{"labels: {%q: %%s}": s.Labels, "deploy: {labels: {%q: %%s}}": s.deploy.Labels} {
			for _, name := range sortedKeys(labels) {
				if strings.HasSuffix(name, ".rule") && mention.MatchString(labels[name]) {
					line(fmt.Sprintf(format, name), labels[name])
				}
			}
		}
	case "environment":
		o.fields = append(o.fields, s.key("env_file"))
		o.names = func(key, value string) bool {
			return strings.Contains(key+value, "VIRTUAL_HOST") && mention.MatchString(value)
		}
		line("environment: {VIRTUAL_HOST: %s}", ptr.Deref(s.Environment["VIRTUAL_HOST"], e.host))
	default:
		o.fields = []string{s.key(extension)}
		var urls []string
		for _, at := range s.sites {
			text := QuoteValue(strings.TrimSuffix(at.String(), "/"))
			if at.auto {
				text = autoURL
			}
			urls = append(urls, text)
		}
		list := strings.Join(urls, ", ")
		if len(urls) > 1 {
			list = "[" + list + "]"
		}
		o.Own = ServiceLine(s.Name, extension, "{url: "+strings.ReplaceAll(list, "://", "://"+stage+".")+"}")
		o.Share = ServiceLine(s.Name, extension, "{url: "+list+"}")
	}
}
