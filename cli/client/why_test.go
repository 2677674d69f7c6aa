package client

import (
	"strings"
	"testing"
	"time"
)

func TestWhyTarget(t *testing.T) {
	for typed, want := range map[string]string{
		"web": " default/web", "shop/web": " shop/web", "svc/web": "svc default/web", "pvc data": "pvc default/data",
		"deployments.apps/web": "deployments.apps default/web", "node/peer-1": "node default/peer-1",
		"https://me:hush@Shop.example/cart?token=hush": "URL default/https://shop.example/cart",
		"shop.example/cart":                            "URL default///shop.example/cart",
		"web:80":                                       "URL default///web:80/", "a/b/c": "names no object", "svc/": "names no object",
		"soup web": "is not a kind",
		"http://":  "is not a URL",
	} {
		var c whyCommand
		c.Object, c.Name, _ = strings.Cut(typed, " ")
		ref, err := c.target("default")
		if got := ref.Kind + " " + ref.String(); err == nil && got != want || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q is %q, %v; want %q", typed, got, err, want)
		}
	}
}

func TestWhyMeanings(t *testing.T) {
	for want, c := range map[string]whyCommand{
		"release default/web,  release/web": {Object: "release/web"},
		"release release/web,  release/web": {Object: "release/web", Namespace: "release"},
		"release shop/web,  release/web":    {Object: "release/web", Namespace: "shop"},
		"ingress default/web,  ingress/web": {Object: "ingress/web"},
		" release/web":                      {Object: "web", Namespace: "release"},
	} {
		ref, err := c.target("default")
		got := ref.Kind + " " + ref.String()
		if other, ambiguous := c.otherMeaning(ref); ambiguous {
			got += ", " + other.Kind + " " + other.String()
		}
		if got != want || err != nil {
			t.Errorf("%s with -n %q means %q, %v; want %q", c.Object, c.Namespace, got, err, want)
		}
	}
}

func TestSilenceFlags(t *testing.T) {
	now := time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC)
	for want, c := range map[string]silenceCommand{
		"name what to silence":          {For: "2h"},
		"or else --all alone":           {All: true, Namespace: "shop", For: "2h"},
		"--for must be a duration":      {All: true, For: "0s"},
		`did you mean "ShoalJobFailed"`: {Alert: "JobFailed", For: "2h"},
		"for a namespace use -n":        {Object: "shop/web", For: "2h"},
	} {
		if _, err := c.silence(now); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v, want %q", c, err, want)
		}
	}
	s, err := (&silenceCommand{Object: "no/peer-2", Namespace: "shop", For: "7d"}).silence(now)
	if err != nil || s.Subject != "node/peer-2" || s.Namespace != "" || !s.Until.Equal(now.AddDate(0, 0, 7)) {
		t.Errorf("%+v, %v", s, err)
	}
}
