package remote_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/remote"
	"github.com/strakefs/strake/test/harness"
)

// notes counts what the store remembers of all sessions besides their records.
func (r *rig) notes() (n int) {
	for _, s := range r.server.List() {
		list, err := r.meta.SessionRecords(r.Context(), s.ID, nil, math.MaxInt)
		r.ok(err)
		n += len(list)
	}
	return n
}

// writeMany writes new files, and waits until they are durable. each is called with every file that is written.
func (r *rig) writeMany(fs vfs.FS, files int, flags vfs.OpenFlags, each func(fsapi.Ino)) {
	ctx := r.Context()
	for i := range files {
		a, f, err := fs.Create(ctx, fsapi.Root, fsapi.RootIno, fmt.Sprint("many", i), vfs.NewNode{Mode: 0o644}, flags)
		r.ok(err)
		_, err = f.WriteAt(ctx, []byte("data"), 0)
		r.ok(errors.Join(err, f.Close()))
		each(a.Ino)
		if i%100 == 99 {
			time.Sleep(time.Second / 2)
		}
	}
	time.Sleep(3 * time.Second)
}

// TestNotesAreBounded: what the store remembers of a session does not grow with the files that it has written. Files that stay open,
// idle or always written to, do not prevent that.
func TestNotesAreBounded(t *testing.T) {
	harness.Slow(t)
	const files = 4 * remote.TidyEvery
	for name, c := range map[string]struct {
		flags vfs.OpenFlags
		read  bool
	}{"appended": {rw | vfs.OpenAppend, false}, "read by another": {rw, true}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, ctx := newRig(t), t.Context()
				fs := r.client(nil)
				_, log, err := fs.Create(ctx, fsapi.Root, fsapi.RootIno, "log", vfs.NewNode{Mode: 0o644}, rw|vfs.OpenAppend)
				r.ok(err)
				_, idle, err := fs.Create(ctx, fsapi.Root, fsapi.RootIno, "idle", vfs.NewNode{Mode: 0o644}, rw)
				r.ok(err)
				r.writeMany(fs, files, c.flags, func(ino fsapi.Ino) {
					_, err := log.WriteAt(ctx, []byte("."), 0)
					if r.ok(err); c.read {
						r.content(ino)
					}
				})
				if n := r.notes(); n > 2*remote.TidyEvery {
					t.Errorf("%d notes after %d files", n, files)
				}
				if n := len(r.content(log.Ino())); n != files {
					t.Errorf("the log has %d bytes of %d", n, files)
				}
				r.ok(errors.Join(log.Close(), idle.Close()))
			})
		})
	}
}

// TestTidyKeepsWhatIsRepeated: a write that the client still keeps, or has no answer for, keeps its note. Else it would undo, after
// a restart, what another wrote since.
func TestTidyKeepsWhatIsRepeated(t *testing.T) {
	for name, unheard := range map[string]bool{"kept": false, "without an answer": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, ctx := newRig(t), t.Context()
				var lost atomic.Bool
				var dials atomic.Int32
				fs := r.client(func(o *remote.Options) {
					o.Dial = func(ctx context.Context) (net.Conn, error) {
						c, err := r.dial(ctx)
						if dials.Add(1) == 2 { // the one for writes
							c = unanswered{c, &lost}
						}
						return c, err
					}
				})
				a, f, err := fs.Create(ctx, fsapi.Root, fsapi.RootIno, "f", vfs.NewNode{Mode: 0o644}, rw)
				r.ok(err)
				r.writeMany(fs, 3, rw|vfs.OpenAppend, func(fsapi.Ino) {})
				lost.Store(unheard)
				done := make(chan error, 1)
				go func() { _, err := f.WriteAt(ctx, []byte("old"), 0); done <- err }()
				synctest.Wait()
				g, err := r.local.Open(ctx, fsapi.Root, a.Ino, rw)
				r.ok(err)
				_, err = g.WriteAt(ctx, []byte("new"), 0)
				r.ok(errors.Join(err, g.Sync(ctx, false), g.Close()))
				fs.Tidy()
				r.stop()
				r.start()
				r.ok(errors.Join(<-done, f.Sync(ctx, false), f.Close()))
				if got := r.content(a.Ino); got != "new" {
					t.Errorf("the file holds %q", got)
				}
			})
		})
	}
}
