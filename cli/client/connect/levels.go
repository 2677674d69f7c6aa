package connect

import (
	"encoding/json"
	"io"
	"net/http"
	"path"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/version"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/transport"

	"shoal/internal/logapi"
	"shoal/peer/wire/levelcheck"
)

// CheckLevel returns the transport wrapper of Shoal's own commands. It refuses a peer that is more than one release apart from this binary.
// kubectl's verbs do without it.
func CheckLevel(config *rest.Config) transport.WrapperFunc {
	prefix := ""
	if server, _, err := rest.DefaultServerUrlFor(config); err == nil { // the client that is built from config reports the error
		prefix = server.Path
	}
	check := &levelcheck.Client{KindOf: kindOf, ProbePath: path.Join("/", prefix, "version"), Predates07: predates07}
	return check.Wrap
}

func kindOf(r *http.Request) levelcheck.Kind {
	dir, last := path.Split(r.URL.Path)
	switch {
	case path.Base(path.Dir(path.Clean(dir))) == "pods" && slices.Contains([]string{"exec", "attach", "portforward"}, last):
		return levelcheck.Exempt // the transport of a stream can send no probe, and the command has read the pod before
	case r.Method == http.MethodGet, r.Method == http.MethodHead, strings.Contains(r.URL.Path, logapi.Prefix):
		return levelcheck.Read
	}
	return levelcheck.Write
}

// For 0.7: only its version of Kubernetes tells it from the releases before it, which all report this one.
const kubernetesBefore07 = "v1.37.2"

// predates07 reads /version. Unlike a peer, an upstream server of that version reports its commit.
func predates07(response *http.Response) bool {
	var info version.Info
	err := json.NewDecoder(io.LimitReader(response.Body, 64<<10)).Decode(&info)
	return err == nil && info.GitVersion == kubernetesBefore07 && info.GitCommit == ""
}
