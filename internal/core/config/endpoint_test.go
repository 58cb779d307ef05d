package config

import (
	"os"
	"path/filepath"
	"testing"
)

func TestRecallEndpoint(t *testing.T) {
	const plain, there = "s3://b/p", "s3://b/p?endpoint=https://s3.example"
	for name, c := range map[string]struct {
		url, env, kept string
		used           bool // the data directory has cached a keyring
		want           string
		ignored        bool
	}{
		"new":                           {url: plain, env: "s3.example", want: there},
		"the URL wins":                  {url: there, env: "https://other.example", want: there},
		"not S3":                        {url: "gs://b/p", env: "s3.example", want: "gs://b/p"},
		"an older store stays":          {url: plain, env: "s3.example", used: true, want: plain, ignored: true},
		"recorded":                      {url: plain, kept: "https://s3.example", used: true, want: there},
		"the service has a new address": {url: plain, env: "s3.example", kept: "https://old.example", used: true, want: there},
		"the first start failed":        {url: plain, kept: "https://s3.example", want: plain},
	} {
		cfg := Default()
		cfg.Data.Dir, cfg.Engine.URL = t.TempDir(), c.url
		for file, has := range map[string]bool{"keyring": c.used, EndpointFile: c.kept != ""} {
			if !has {
				continue
			}
			if err := os.WriteFile(filepath.Join(cfg.Data.Dir, file), []byte(c.kept+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		ignored := cfg.RecallEndpoint(func(key string) string { return map[string]string{"AWS_ENDPOINT": c.env}[key] })
		if cfg.Engine.URL != c.want || ignored != c.ignored {
			t.Errorf("%s: %s, ignored %v; want %s, %v", name, cfg.Engine.URL, ignored, c.want, c.ignored)
		}
	}
}

// A bucket whose service only the environment names must be found without that environment.
func TestWithSDKEndpoint(t *testing.T) {
	env := map[string]string{"AWS_ENDPOINT_URL": "https://s3.example.org", "AWS_REGION": "garage"}
	for where, want := range map[string]string{
		"s3://b/p?path-style=true":          "s3://b/p?endpoint=https://s3.example.org&path-style=true&region=garage",
		"s3://b/p?endpoint=https://nas.lan": "s3://b/p?endpoint=https://nas.lan",
		"az://c/p":                          "az://c/p",
	} {
		if got := WithSDKEndpoint(func(name string) string { return env[name] }, where); got != want {
			t.Errorf("%s: %s, want %s", where, got, want)
		}
	}
	if got := WithSDKEndpoint(func(string) string { return "" }, "s3://b/p"); got != "s3://b/p" {
		t.Errorf("without an endpoint: %s", got)
	}
}
