package remote_test

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// hearing is a connection that counts what comes.
type hearing struct {
	net.Conn
	reads *atomic.Int64
}

func (c hearing) Read(p []byte) (int, error) {
	c.reads.Add(1)
	return c.Conn.Read(p)
}

// TestToldTogether: a client hears of all changes, and is not woken for each of those that it knows nothing of.
func TestToldTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		var reads, told atomic.Int64
		idle := r.client(func(o *remote.Options) {
			dial := o.Dial
			o.SelectiveNotices = false
			o.Dial = func(ctx context.Context) (net.Conn, error) {
				c, err := dial(ctx)
				return hearing{c, &reads}, err
			}
		})
		defer idle.Watch(func(fsapi.Change) { told.Add(1) })()
		busy := r.client(nil)
		time.Sleep(time.Second)
		before := reads.Load()
		const files = 200
		for i := range files {
			_, err := busy.Mknod(t.Context(), fsapi.Root, fsapi.RootIno, fmt.Sprint(i), vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o644})
			r.ok(err)
			time.Sleep(time.Millisecond)
		}
		time.Sleep(time.Second)
		if n := reads.Load() - before; n > files/4 {
			t.Errorf("woken %d times for %d files", n, files)
		}
		if told.Load() < files {
			t.Errorf("heard of %d changes, of %d files", told.Load(), files)
		}
	})
}
