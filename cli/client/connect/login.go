package connect

import (
	"encoding/json"
	"net/url"
	"regexp"
	"strings"

	"k8s.io/apimachinery/pkg/runtime"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
)

// loginExtension is the extension of a kubeconfig's cluster entry in which `peer setup` records a Login.
const loginExtension = "shoal.io/ssh"

// Login says how to run `peer` as root on a node.
type Login struct {
	// Target is ssh's destination, [USER@]HOST. Port is empty for the default.
	Target string `json:"target"`
	Port   string `json:"port,omitempty"`
	Sudo   bool   `json:"sudo,omitempty"`
	// Binary is the path of `peer`; on some distributions sudo does not search /usr/local/bin.
	Binary string `json:"binary"`
}

// Record stores the login in a kubeconfig's cluster entry.
func (l Login) Record(cluster *clientcmdapi.Cluster) {
	text, _ := json.Marshal(l) // strings and a bool always encode
	if cluster.Extensions == nil {
		cluster.Extensions = map[string]runtime.Object{}
	}
	cluster.Extensions[loginExtension] = &runtime.Unknown{Raw: text, ContentType: runtime.ContentTypeJSON}
}

// RecordedLogin returns the login in a cluster entry, if it has one.
func RecordedLogin(cluster *clientcmdapi.Cluster) (login Login, found bool) {
	stored, found := cluster.Extensions[loginExtension].(*runtime.Unknown)
	found = found && json.Unmarshal(stored.Raw, &login) == nil && login.Target != ""
	return login, found
}

// LoginOf returns the login for the current context. Without a recorded one, it is fallback with the server's hostname as the target.
func LoginOf(config *clientcmdapi.Config, fallback Login) Login {
	current := config.Contexts[config.CurrentContext]
	if current == nil || config.Clusters[current.Cluster] == nil {
		return fallback
	}
	cluster := config.Clusters[current.Cluster]
	if login, found := RecordedLogin(cluster); found {
		return login
	}
	if server, err := url.Parse(cluster.Server); err == nil && server.Hostname() != "" {
		fallback.Target = server.Hostname()
	}
	return fallback
}

// Command is the shell line that runs `peer` with args on the node.
func (l Login) Command(args []string) string {
	words := []string{"ssh", "-t"}
	if l.Port != "" {
		words = append(words, "-p", Quote(l.Port))
	}
	if words = append(words, Quote(l.Target)); l.Sudo {
		words = append(words, "sudo")
	}
	for _, arg := range append([]string{l.Binary}, args...) {
		words = append(words, Quote(Quote(arg))) // for the local shell and for the node's
	}
	return strings.Join(words, " ")
}

var safeWord = regexp.MustCompile(`^[\w@%+=:,./-]+$`)

// Quote makes text one word of a POSIX shell.
func Quote(text string) string {
	if safeWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
