package remote_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// TestSessionsOfNodes: the session of a node's doors holds up a new server only while that node may come back.
func TestSessionsOfNodes(t *testing.T) {
	const host = session.NodeHostPrefix + "two"
	for _, c := range []struct {
		name      string
		host      string
		away      bool
		restarted bool
		least     time.Duration // that others wait
		most      time.Duration
	}{
		{"reachable", host, false, false, session.ReclaimTimeout, time.Minute},
		{"unreachable", host, true, false, session.CacheLeaseDuration, session.ReclaimTimeout},
		{"restarted", host, false, true, 0, session.CacheLeaseDuration},
		{"a mount", "two", true, true, session.ReclaimTimeout, time.Minute},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				var dead atomic.Bool
				r.client(func(o *remote.Options) {
					o.Host, o.Timeout = c.host, time.Second
					o.Dial = func(ctx context.Context) (net.Conn, error) {
						if dead.Load() {
							return nil, fsapi.NoDevice
						}
						return r.dial(ctx)
					}
				})
				dead.Store(true)
				r.stop()
				r.unreachable = c.away
				r.start()
				begun := time.Now()
				if c.restarted {
					r.server.NodeStarted(c.host, "another process")
				}
				r.ok(r.server.AwaitGrace(t.Context(), r.vol.ID))
				if waited := time.Since(begun); waited < c.least || waited >= c.most {
					t.Errorf("others waited for %v, want %v to %v", waited, c.least, c.most)
				}
			})
		})
	}
}
