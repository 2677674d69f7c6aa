package up

import (
	"os"
	"path/filepath"
	"testing"

	"shoal/cli/client/compose/load"
	"shoal/peer/wire/releaseapi"
)

func TestOriginStoresNoCredentials(t *testing.T) {
	for remote, want := range map[string]string{
		"git@example.com:Team/Shop.git":                           "example.com/team/shop",
		"ssh://git@example.com:2222/team/shop.git/":               "example.com/team/shop",
		"https://ci-token:s3cret@example.com/team/shop.git":       "example.com/team/shop",
		"https://s3cret@example.com/team/shop?access_token=again": "example.com/team/shop",
		"user:s3cret@example.com:team/shop":                       "example.com/team/shop",
		"https://user:12/s3cret@example.com/team/shop":            "",
		"https://user:s3/cret@example.com/team/shop":              "",
		"/srv/git/shop.git":                                       "",
		"file:///srv/git/shop.git":                                "",
		`C:\git\shop`:                                             "",
	} {
		if got := repositoryName(remote); got != want {
			t.Errorf("%s is stored as %q, want %q", remote, got, want)
		}
	}
}

func TestOriginIsRefusedOnlyOnEvidence(t *testing.T) {
	root := t.TempDir()
	for dir, services := range map[string]string{
		"shop/docker": "web: {image: shop:1}", "blog/docker": "web: {image: blog:1}", "copy/docker": "web: {image: shop:2}, cache: {image: redis}",
	} {
		file := filepath.Join(root, dir, "compose.yaml")
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte("services: {"+services+"}"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	at := func(dir string, remotes ...string) releaseapi.Origin {
		origin := releaseapi.Origin{Directory: filepath.Join(root, dir), Path: dir}
		for _, remote := range remotes {
			origin.Repositories = append(origin.Repositories, repositoryName(remote))
		}
		return origin
	}
	const shop, remote = "shop/docker", "git@example.com:team/shop"
	for name, c := range map[string]struct {
		deployed, own releaseapi.Origin
		other         bool
	}{
		"SSH and HTTPS":           {at(shop, remote), at(shop, "https://example.com/scm/team/shop.git"), false},
		"a host alias":            {at(shop, remote), at(shop, "work:team/shop"), false},
		"Azure's two forms":       {at(shop, "git@ssh.example.com:v3/org/team/shop"), at(shop, "https://example.com/org/team/_git/shop"), false},
		"a fork with an upstream": {at(shop, remote), at(shop, "git@example.com:ann/shop", remote), false},
		"another repository":      {at(shop, remote), at(shop, "git@example.com:team/blog"), true},
		"a monorepo":              {at(shop, remote), at("copy/docker", remote), true},
		"moved in its repository": {at("old/docker", remote), at(shop, remote), false},
		"an archive":              {at(shop, remote), at("copy/docker"), false},
		"another machine":         {at("elsewhere/docker"), at("blog/docker"), false},
		"a neighbour without Git": {at(shop), at("blog/docker"), true},
	} {
		project, _, err := load.Project(t.Context(), load.Options{Dir: c.own.Directory})
		if err != nil {
			t.Fatal(err)
		}
		if other := otherProject(t.Context(), c.deployed, c.own, project, false); (other != "") != c.other {
			t.Errorf("%s: the other project is %q", name, other)
		}
		if got := isUnrelated(c.deployed, c.own); got != (name == "an archive" || name == "another machine" || name == "a neighbour without Git") {
			t.Errorf("%s: unrelated is %t", name, got)
		}
	}
}
