package follower

import (
	"bytes"
	"context"
	"crypto/rand"
	"log/slog"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// oneFile is a source with one file.
type oneFile struct {
	data []byte
	read int // bytes
}

func (s *oneFile) readFile(_ context.Context, _ *fsapi.Cred, _ fsapi.Ino, _ vfs.OpenFlags, p []byte, off int64) (fsapi.Attr, int, error) {
	n := copy(p, s.data[off:])
	s.read += n
	return fsapi.Attr{}, n, nil
}

// emptyLeader is a leader at which every file has been deleted.
type emptyLeader struct{ vfs.FS }

func (emptyLeader) Open(context.Context, *fsapi.Cred, fsapi.Ino, vfs.OpenFlags) (vfs.File, error) {
	return nil, fsapi.Errorf(fsapi.Stale, "it is gone")
}

// A download that has begun ends well, though its client is slow and the file is deleted.
func TestDownloadOutlastsView(t *testing.T) {
	const size, piece = 1000, 100
	for _, c := range []struct {
		name     string
		end      int64 // for vfs.WithReadEnd; 0: none
		offsets  []int64
		fromDisk int
	}{
		{"in pieces", 0, []int64{0, 100, 950, size}, size},
		{"several ranges", 0, []int64{900, 0, 500}, size},
		{"a range in pieces", 500, []int64{200, 300, 400}, 300},
		{"a range at once", 300, []int64{200}, piece},
	} {
		t.Run(c.name, func(t *testing.T) {
			s, reads, ctx := &oneFile{data: make([]byte, size)}, NewReads(nil, nil, slog.Default()), t.Context()
			_, _ = rand.Read(s.data)
			if c.end > 0 {
				ctx = vfs.WithReadEnd(ctx, c.end)
			}
			q := &request{reads: reads, deadline: time.Now().Add(time.Hour)}
			f := &file{view: &view{source: &pinned{}, request: q}, read: s.readFile, leader: emptyLeader{}, attr: fsapi.Attr{Size: size}}
			for _, off := range c.offsets {
				p := make([]byte, piece)
				if n, err := f.ReadAt(ctx, p, off); err != nil || !bytes.Equal(p[:n], s.data[off:min(off+piece, size)]) {
					t.Fatalf("at %d: %d bytes, %v", off, n, err)
				}
				reads.Expire()
			}
			if s.read != c.fromDisk {
				t.Errorf("%d bytes were read, want %d", s.read, c.fromDisk)
			}
		})
	}
}
