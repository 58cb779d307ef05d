package local_test

import (
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// A client that gives up on a copy empties its temporary source, and closes the destination.
func TestWaitingCopyOfAbandonedFiles(t *testing.T) {
	for _, event := range []string{"the source is emptied", "the destination is closed"} {
		runIntentTest(t, event, func(r *intentRig) {
			from, err := r.fs.Open(r.ctx, fsapi.Root, r.path("1").Ino, rw)
			r.ok(err)
			_, to, err := r.fs.Create(r.ctx, fsapi.Root, fsapi.RootIno, "to", vfs.NewNode{Mode: 0o644}, rw)
			r.ok(err)
			r.unplugDrive()
			data := noise(9, 2<<20)
			r.write(to, data, 0)
			copied := make(chan int64)
			go func() {
				n, _ := from.CopyRange(r.ctx, 0, to, 0, 2<<20)
				copied <- n
			}()
			time.Sleep(time.Second)
			if event == "the source is emptied" {
				r.ok(from.Truncate(r.ctx, 0))
				defer to.Close()
			} else {
				r.ok(to.Close())
			}
			r.onSegment.Store(nil)
			if n := <-copied; n != 0 {
				r.Errorf("it has copied %d bytes", n)
			}
			r.ok(from.Close())
			r.wantsFile("to", data)
		})
	}
}
