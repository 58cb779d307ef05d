package remote_test

import (
	"context"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// No mount delays snapshots for long or loses its session for them, and the log names those that they miss.
func TestWriteBackIsBounded(t *testing.T) {
	for name, c := range map[string]struct {
		wait   time.Duration
		logged string
	}{
		"healthy":     {},
		"reader":      {},
		"old":         {0, "earlier release"},
		"failing":     {0, "write-back failed"},
		"stuck":       {session.WriteBackTimeout, "did not answer"},
		"unreachable": {session.LockLease, "unreachable for"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				var log strings.Builder
				r.stop()
				r.log = slog.New(slog.NewTextHandler(&log, nil))
				r.start()
				var asked atomic.Int32
				var offline atomic.Bool
				resumed := make(chan struct{})
				fs := r.client(func(o *remote.Options) {
					o.Host, o.QuietDoor = "laptop", "fuse"
					o.Dial = func(ctx context.Context) (net.Conn, error) {
						if offline.Load() {
							return nil, net.ErrClosed
						}
						return r.dial(ctx)
					}
					if name == "old" {
						return
					}
					o.WriteBack = func(context.Context) error {
						asked.Add(1)
						switch name {
						case "stuck":
							<-resumed
						case "failing":
							return fsapi.TimedOut
						}
						return nil
					}
				})
				flags := vfs.OpenRead | vfs.OpenWrite
				if name == "reader" {
					flags = vfs.OpenRead
				}
				_, f, err := fs.Create(t.Context(), fsapi.Root, fsapi.RootIno, "f", vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o644}, flags)
				r.ok(err)
				defer f.Close()
				id := r.server.List()[0].ID
				if name == "unreachable" {
					offline.Store(true)
					r.cut()
				}
				start := time.Now()
				for range 3 {
					r.server.WriteBack(t.Context(), r.vol.ID)
				}
				if took := time.Since(start).Round(time.Second); took != c.wait {
					t.Errorf("three snapshots waited %v, want %v", took, c.wait)
				}
				if text := log.String(); !strings.Contains(text, c.logged) || strings.Count(text, "host=laptop") != min(len(c.logged), 1) {
					t.Errorf("the log has %q, want %q", text, c.logged)
				}

				time.Sleep(time.Minute)
				offline.Store(false)
				close(resumed)
				time.Sleep(time.Minute)
				asked.Store(0)
				r.server.WriteBack(t.Context(), r.vol.ID)
				if got, want := asked.Load() == 1, name != "reader" && name != "old"; got != want || !r.server.HasSession(id) {
					t.Errorf("afterwards: asked %v, want %v; has its session: %v", got, want, r.server.HasSession(id))
				}
			})
		})
	}
}
