package e2e

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"shoal/internal/testkit/polling"
)

// blogCompose reaches outside its namespace in every way that one node offers. Its arguments are the image and a directory of the node.
const blogCompose = `
name: blog
x-service: &service
  {image: %q, stop_grace_period: 1s, deploy: {update_config: {monitor: 1s}}, environment: ["WHO=${COMPOSE_PROJECT_NAME}"]}
services:
  web:
    <<: *service
    command: [busybox, sh, -c, "echo $$WHO >/www/index.html; exec httpd -f -p 8080 -h /www"]
    env_file: [{path: db.env, required: false}]
    volumes: [".:/app:ro"]
    ports: ["8085:8080"]
    x-shoal: {url: "http://blog.example.test"}
  db: {<<: *service, profiles: [db], command: [busybox, sh, -c, "echo $$WHO >>/data/rows; exec busybox sleep 1000"], volumes: ["%s:/data"]}
networks: {default: {name: proxy, external: true}}
`

const blogStaging = `
services:
  web: {ports: !override [], env_file: !override [], x-shoal: {url: "http://staging.blog.example.test", port: 8080}}
  db: {volumes: ["/data"]}
networks: {default: {name: proxy}}
`

// stagesTakeNothing deploys a second project. Its stage comes first, and so has the older names on the shared network.
func stagesTakeNothing(t *testing.T, s *team) {
	image, data := s.imageOf(t, "shop"), t.TempDir()
	blog := &team{cluster: s.cluster, owner: newPerson(t, s.Peers[0].Host, "SHOAL_DATA_DIR="+s.Peers[0].Dir)}
	owner, files := blog.owner, &project{dir: blog.owner.dir}
	for name, text := range map[string]string{
		"compose.yaml": fmt.Sprintf(blogCompose, image, data), "compose.staging.yaml": "services: {}", ".gitignore": ".env\n*.env\n",
		".env": "API_KEY=of-production\n", "db.env": "DB_PASSWORD=of-production\n",
		"edge.yaml": fmt.Sprintf("{name: edge, services: {proxy: {image: %q, stop_grace_period: 1s, deploy: {update_config: {monitor: 1s}}}}, "+
			"networks: {default: {name: proxy, external: true}}}", image),
	} {
		files.write(t, name, text)
	}
	owner.does(t, `git init -q -b main; git add .; git commit -qm first; peer up --yes -f edge.yaml; peer env set --stage staging A=a
		peer access add blog-ci -n blog-staging --role edit -o ../ci.conf`)
	const deployStage = "peer up --yes --profile db --stage staging"
	shared := []string{"the URL blog.example.test/", "the published port 8085/TCP", "the host path " + data, "the shared network proxy"}
	ci := blog.clone(t, "../ci.conf")
	const secretFile = "would share the file ./db.env (DB_PASSWORD)"
	owner.does(t, "peer env import db.env") // before production runs, only that proves whose file it is
	owner.fails(t, deployStage, append(shared, secretFile)...)
	ci.fails(t, deployStage, shared...)

	files.write(t, "compose.staging.yaml", blogStaging)
	wants(t, owner.does(t, deployStage), "not copied from .", "stay those of project blog")
	s.serves(t, "staging.blog.example.test", "blog-staging")
	reaches := func(name, want string) {
		t.Helper()
		polling.Until(t, often, soon, "the proxy gets "+want+" from "+name, func(ctx context.Context) error {
			out, _ := owner.try(ctx, "peer compose -f edge.yaml exec proxy busybox wget -qO- http://"+name+":8080/")
			if !strings.HasSuffix(strings.TrimSpace(strings.Split(out, "\n")[0]), want) {
				return errors.New(out)
			}
			return nil
		})
	}
	reaches("blog-staging-web-1", "blog-staging")
	reaches("web", "bad address 'web:8080'")
	owner.does(t, "peer up --yes --profile db")
	reaches("web", "blog")

	owner.does(t, "git checkout -q compose.staging.yaml")
	owner.fails(t, deployStage, append(shared[:3:3], secretFile)...)
	ci.fails(t, deployStage, shared[:3]...)
	previewTakesNothing(t, blog)

	s.serves(t, "blog.example.test", "blog")
	if rows := read(t, filepath.Join(data, "rows")); rows != "blog\n" {
		t.Errorf("production's directory has the rows %q", rows)
	}
	out := owner.does(t, "peer compose --stage staging exec web busybox sh -c 'busybox env; busybox cat /app/.env /app/*.env; true'")
	if strings.Contains(out, "of-production") || !strings.Contains(out, "WHO=blog-staging") {
		t.Errorf("the stage has:\n%s", out)
	}
	wants(t, owner.does(t, "peer compose exec web busybox sh -c 'busybox env; busybox cat /app/.env'"), "API_KEY=of-", "DB_PASSWORD=of-")
	owner.does(t, "peer delete namespace blog blog-staging edge --wait=false; peer access remove blog-ci --yes; peer access remove blog-pr --yes")
}

func previewTakesNothing(t *testing.T, blog *team) {
	const deploy = "peer up --yes --preview pr-1"
	blog.owner.fails(t, deploy, "the preview would share the file ./db.env (DB_PASSWORD)", "compose.preview.yaml")
	wants(t, blog.owner.does(t, "peer previews; peer access add blog-pr -n blog --role preview -o ../pr.conf"), "has no previews")

	pr := blog.clone(t, "../pr.conf")
	pr.does(t, "echo DB_PASSWORD=generated >db.env; echo API_KEY=of-production >.env")
	pr.fails(t, deploy, "the preview would get the file ./db.env (DB_PASSWORD)", "--allow shared-resource")
	const generated = deploy + " --allow shared-resource"
	pr.fails(t, generated, "peer create rolebinding pull-USER -n shop --clusterrole shoal:image-puller", "because nothing was deployed to it")
	blog.owner.does(t, "peer create rolebinding pull-blog-pr -n shop --clusterrole shoal:image-puller --user blog-pr")
	wants(t, pr.does(t, generated), "Created preview pr-1", "the preview shares the file ./db.env (DB_PASSWORD)")
	out := pr.does(t, "peer compose --preview pr-1 exec web busybox sh -c 'busybox env; busybox cat /app/.env /app/.gitignore; true'")
	wants(t, out, "DB_PASSWORD=generated", "*.env")
	if strings.Contains(out, "of-production") {
		t.Errorf("the preview has production's .env:\n%s", out)
	}
	pr.does(t, "peer down --preview pr-1 --yes")
}
