package remote_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// halfStored describes a copy that the server has stored in part when it crashes.
type halfStored struct {
	preallocated bool // as by Samba, so the size says nothing about the progress
	streamed     bool // the flush ends within a write
	setsMtime    bool
}

// write returns the inode of /f and the content that its program has written.
func (h halfStored) write(l *laptop) (fsapi.Ino, string) {
	ctx, piece, pieces := l.Context(), 7, 3
	if h.streamed {
		piece, pieces = 1<<20-1, 12
	}
	a, f, err := l.Create(ctx, fsapi.Root, fsapi.RootIno, "f", vfs.NewNode{Mode: 0o600}, rw)
	l.ok(err)
	want := strings.Repeat("m", piece*pieces)
	if h.preallocated {
		l.ok(f.Truncate(ctx, int64(len(want))))
	}
	for i := range pieces {
		time.Sleep(time.Millisecond)
		l.ok(failure(f.WriteAt(ctx, []byte(want[:piece]), int64(i*piece))))
		if i == 0 {
			l.ok(f.Sync(ctx, false))
		} else if i == 1 && !h.streamed {
			l.ok(l.local.Syncfs(ctx))
		}
	}
	if h.setsMtime {
		l.ok(failure(l.Setattr(ctx, fsapi.Root, a.Ino, vfs.SetAttr{Mtime: new(time.Unix(5, 0))})))
	}
	l.ok(f.Close())
	synctest.Wait()
	return a.Ino, want
}

// A change of the mode or owner advances the change counter. tar makes one before it closes a file, and may not get the reply.
func TestLateReplayAfterChangeOfAttributes(t *testing.T) {
	t.Parallel()
	smallSegments := func(l *laptop) {
		l.segmentBytes = 4 << 20
		neverWriteBack(l)
	}
	for _, h := range []halfStored{{}, {preallocated: true}, {streamed: true, setsMtime: true}, {preallocated: true, streamed: true}} {
		for _, by := range []string{"the mount", "a call without reply", "another client", "another writer"} {
			withHardMount(t, fmt.Sprintf("%+v/%s", h, by), smallSegments, func(l *laptop) {
				ino, want := h.write(l)
				chmodIf := func(now bool, fs vfs.FS) {
					if now {
						l.ok(failure(fs.Setattr(l.Context(), fsapi.Root, ino, vfs.SetAttr{Mode: new(uint32(0o644))})))
					}
				}
				chmodIf(by == "the mount", l.FS)
				l.disconnect()
				chmodIf(by == "a call without reply", l.local)
				l.loseSession()
				stored, err := l.cat(l.local, "/f")
				if l.ok(err); stored == want || strings.Count(stored, "m") < len(want)/3 {
					l.Fatalf("the server has stored %d of %d bytes", strings.Count(stored, "m"), len(want))
				}
				if by == "another writer" {
					time.Sleep(time.Millisecond)
					want = "T" + stored[1:]
					l.save(l.local, "/f", want)
				}
				chmodIf(strings.HasPrefix(by, "another"), l.local)
				l.comeHome()
				if got, err := l.cat(l.local, "/f"); err != nil || got != want {
					l.Errorf("the file has %d of the mount's bytes, and not %d: %v", strings.Count(got, "m"), strings.Count(want, "m"), err)
				}
			})
		}
	}
}
