package history

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// TestLeasedPowerCuts cuts the server's power while a client unpacks files under a directory lease. No file is lost, and none
// that was removed comes back.
func TestLeasedPowerCuts(t *testing.T) {
	const files = 300
	h, ctx := newHome(t, 9), t.Context()
	h.start()
	fs, err := remote.Open(ctx, remote.Options{Dial: h.dial, DirLeases: true, SinceBoot: func() time.Duration { return time.Hour + time.Since(began) }})
	h.ok(err)
	const rounds = 8
	for round := range rounds {
		dir, err := fs.Mknod(ctx, fsapi.Root, fsapi.RootIno, fmt.Sprint(round), vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o755})
		h.ok(err)
		for n := range files {
			_, f, err := fs.Create(ctx, fsapi.Root, dir.Ino, "new", vfs.NewNode{Mode: 0o644}, vfs.OpenWrite|vfs.OpenExcl)
			h.ok(err)
			_, err = f.WriteAt(ctx, fmt.Append(nil, round, "/", n), 0)
			h.ok(errors.Join(err, f.Close(), fs.Rename(ctx, fsapi.Root, dir.Ino, "new", dir.Ino, fmt.Sprint(n), vfs.RenameNoReplace)))
			if n%3 == 2 {
				h.ok(fs.Unlink(ctx, fsapi.Root, dir.Ino, fmt.Sprint(n-2)))
			}
		}
		time.Sleep(time.Duration(h.r.IntN(40)) * time.Millisecond)
		h.cut(osfstest.CrashMode(round % 2))
	}
	h.ok(fs.Close(ctx))
	for round := range rounds {
		for n := range files {
			path := fmt.Sprint(round, "/", n)
			if text, err := contentAt(ctx, h.s.Local, path); n%3 == 0 && !errors.Is(err, fsapi.NotExist) || n%3 != 0 && text != path {
				t.Fatalf("%s holds %q, %v", path, text, err)
			}
		}
	}
	h.srv.Close()
	h.ok(h.s.Close())
}

func contentAt(ctx context.Context, fs vfs.FS, path string) (string, error) {
	a, err := vfs.Walk(ctx, fs, fsapi.Root, path, false)
	if err != nil {
		return "", err
	}
	f, err := fs.Open(ctx, fsapi.Root, a.Ino, vfs.OpenRead)
	if err != nil {
		return "", err
	}
	p := make([]byte, a.Size)
	_, err = f.ReadAt(ctx, p, 0)
	return string(p), errors.Join(err, f.Close())
}
