package daemon

import (
	"context"
	"log/slog"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/test/harness"
)

// A server with all its loops and default schedules idles through a simulated day, which includes the daily jobs.
func TestIdleDayOfBucket(t *testing.T) {
	harness.NightlyOnly(t)
	for name, configure := range map[string]func(cfg *config.Config, url string){
		"drive": func(cfg *config.Config, url string) {
			cfg.Drives = []config.Drive{{Name: "cloud", Path: url, Tier: "hot"}}
		},
		"store": func(cfg *config.Config, url string) { cfg.Engine.Kind, cfg.Engine.URL = "bucket", url },
		"lease": func(cfg *config.Config, url string) {
			cfg.Engine.Kind, cfg.Engine.URL, cfg.Engine.Lease = "bucket", url, true
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cfg, url := config.Default(), "file://"+t.TempDir()
				cfg.Data.Dir = filepath.Join(t.TempDir(), "data")
				configure(&cfg, url)
				r := &threeDrives{stack: newStack(nil, cfg, slog.New(slog.DiscardHandler), nil), t: t}
				r.must(r.open(t.Context(), datadir.OpenOrCreate))
				defer func() { r.must(r.close(context.Background())) }()
				r.must(r.start(t.Context()))
				v, err := r.store.Volumes.Get("main")
				r.must(err)
				r.fs = v.Local
				r.write("file", false)
				time.Sleep(time.Hour)
				count := func() (n int64) {
					for _, part := range []string{"", "/keys", "/meta", "/drive"} {
						c := r.store.Meter.Counts(url + part).Requests()
						n += c.Gets + c.Heads + c.Lists
					}
					return n
				}
				before := count()
				time.Sleep(24 * time.Hour)
				reads := count() - before
				t.Logf("%d reads", reads)
				if reads == 0 || reads > 500 {
					t.Errorf("%d reads in an idle day, want 1 to 500", reads)
				}
			})
		})
	}
}
