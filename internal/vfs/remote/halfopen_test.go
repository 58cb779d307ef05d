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

// A mount has lost its session, and its next handshake breaks half way. No server waits for the session that this began.
func TestBrokenHandshakeDelaysNoRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		var dials atomic.Int32
		fs := r.client(func(o *remote.Options) {
			o.Dial = func(ctx context.Context) (net.Conn, error) {
				switch dials.Add(1) {
				case 3:
					time.Sleep(time.Second) // until the old session has ended
				case 4: // the second bulk connection
					return nil, net.ErrClosed
				}
				return r.dial(ctx)
			}
		})
		r.server.Disconnect("here")
		time.Sleep(5 * time.Second)
		r.stop()
		r.start()
		start := time.Now()
		_, err := fs.Statfs(t.Context(), fsapi.RootIno)
		r.ok(err)
		if took := time.Since(start); took >= session.ReclaimTimeout {
			t.Errorf("the grace period took %v", took)
		}
	})
}
