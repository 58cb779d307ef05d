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
