package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal/internal/rules/preview"
	"shoal/internal/testkit/polling"
)

const previewCompose = `
services:
  web:
    environment: {PUBLIC_URL: "${SHOAL_URL_WEB:?}"}
    ports: ["8080:8080"]
    deploy: {replicas: 2}
    depends_on: {seed: {condition: service_completed_successfully}}
  db: {build: ., command: httpd -f -p 8080 -h /rows, volumes: ["rows:/rows"], stop_grace_period: 1s, deploy: {update_config: {monitor: 1s}}}
  seed: {build: ., command: [busybox, sh, -c, "echo seeded >/rows/index.html"], volumes: ["rows:/rows"]}
volumes: {rows: {}}
`

// previewIsConfined plays the pipeline of a branch, whose credential has only the role preview.
func previewIsConfined(t *testing.T, s *team) {
	s.owner.does(t, "peer set keep-deleted 1h")
	ci := s.clone(t, "shop-pr.conf")
	files := &project{dir: ci.dir}
	files.write(t, ".env", "API_KEY=live\nSMTP_PASSWORD=mail\n")
	files.write(t, "www/index.html", "branch")
	namespace := preview.Namespace("shop", "pr-42")
	host := preview.Host("web", namespace, "preview.example.net")

	files.write(t, "compose.preview.yaml", `services: {web: {volumes: ["/srv:/srv"]}}`)
	ci.fails(t, "peer up --preview pr-42 --yes", "a preview has no access to its host")
	ci.fails(t, `peer up --preview "" --yes`, "is empty")
	ci.fails(t, `peer logs --preview ""`, "is empty")
	ci.fails(t, "peer logs --preview pr-42 --stage staging", "leave one out")
	ci.fails(t, "peer up --yes", "forbidden")
	ci.fails(t, "peer ps --preview pr-42", "has no preview pr-42")
	files.write(t, "compose.preview.yaml", previewCompose)
	ci.fails(t, "peer up --preview pr-41 --yes", "the build context has", "add the line `.env` to .dockerignore")
	ci.does(t, "echo .env >>.dockerignore")
	wants(t, ci.does(t, manualBlock(t, "previews", "peer down --preview")), "Created preview pr-42", "Good", "shop-pr", host, "Deleted preview pr-42")
	wants(t, ci.does(t, "peer down --preview pr-42 --yes"), "There is no preview")

	ci.does(t, "peer up --preview pr-42 --yes -o json >~/release.json")
	var result struct {
		URLs    []string
		Expires time.Time
	}
	must(t, json.Unmarshal([]byte(read(t, filepath.Join(ci.home, "release.json"))), &result))
	if fmt.Sprint(result.URLs) != "[http://"+host+"/]" || time.Until(result.Expires) < preview.DefaultTTL-time.Hour {
		t.Errorf("the result is %+v", result)
	}
	s.serves(t, host, "branch")
	variables := ci.does(t, "peer compose --preview pr-42 exec web busybox env")
	wants(t, variables, "API_KEY=sandbox", "PUBLIC_URL=http://"+host)
	if strings.Contains(variables, "SMTP_PASSWORD") {
		t.Errorf("the preview has read .env:\n%s", variables)
	}
	wants(t, s.clone(t, "ben.conf").does(t, "peer previews; peer releases --preview pr-42"), host, namespace)

	previewReachesNoProduction(t, s, ci, namespace)
	previewExpires(t, s, ci, namespace)
}

func previewReachesNoProduction(t *testing.T, s *team, ci *person, namespace string) {
	for _, command := range []string{"get secrets -n shop", "get pods -n shop", "env list", "logs -n shop --since 1h", "down --yes"} {
		ci.fails(t, "peer "+command, "forbidden")
	}
	ci.fails(t, "peer create ingress other -n "+namespace+" --rule 'shop.example.test/other=web:8080'", "in a preview, a hostname has the form")
	address := func(namespace, kind, service, field string) string {
		return s.kubectl(t, "get", kind, "-n", namespace, "-l", "compose.shoal.io/service="+service, "-o", "jsonpath={.items[0]."+field+"}")
	}
	fetch := " exec web busybox timeout 3 busybox wget -qO- http://%s:8080/"
	wants(t, ci.does(t, fmt.Sprintf("peer compose --preview pr-42"+fetch, address(namespace, "pods", "db", "status.podIP"))), "seeded")
	// The preview's own policy cannot open what the cluster's denies.
	ci.does(t, `peer create -n `+namespace+` -f - <<<'---
{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: open}, spec: {podSelector: {}, policyTypes: [Egress], egress: [{}]}}'`)
	for _, production := range []string{address("shop", "pods", "web", "status.podIP"), address("shop", "services", "web", "spec.clusterIP")} {
		s.owner.does(t, fmt.Sprintf("peer compose"+fetch, production))
		ci.fails(t, fmt.Sprintf("peer compose --preview pr-42"+fetch, production))
	}
}

func previewExpires(t *testing.T, s *team, ci *person, namespace string) {
	volume := s.kubectl(t, "get", "pvc", "rows", "-n", namespace, "-o", "jsonpath={.spec.volumeName}")
	dir := s.kubectl(t, "get", "pv", volume, "-o", "jsonpath={.spec.local.path}")
	wants(t, read(t, filepath.Join(dir, "data", "index.html")), "seeded")
	wants(t, ci.does(t, "peer up --preview pr-42 --ttl 1m --yes"), "Renewed preview pr-42", "No changes")
	polling.Until(t, time.Second, time.Minute+2*soon, "nothing of the preview remains", func(ctx context.Context) error {
		if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("the directory %s exists: %v", dir, err)
		}
		out, err := s.owner.try(ctx, "peer previews; peer get namespaces,pv,clusternetworkpolicies,imagetags,pods,ingresses,secrets -A")
		if err != nil || strings.Contains(out, namespace) || !strings.Contains(out, "has no previews") {
			return errors.Join(errors.New(out), err)
		}
		return nil
	})
	s.owner.fails(t, "peer undo --yes namespace/"+namespace, "was a preview")
	s.owner.does(t, "peer set keep-deleted off; peer ps")
}
