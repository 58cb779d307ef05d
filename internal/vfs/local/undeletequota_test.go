package local_test

import (
	"bytes"
	"errors"
	"testing"

	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

func TestUndeleteRestoresQuotas(t *testing.T) {
	const size = 64 << 10
	outer, inner := local.Quota{Bytes: 1 << 20, Inodes: 50}, local.Quota{Bytes: size + size/2}
	for name, c := range map[string]struct {
		path    string
		claim   string // where it returns
		to      string
		files   int64
		cutOnce bool
	}{
		"the directory":    {path: "/d/claim", claim: "d/claim", files: 2},
		"elsewhere":        {path: "/d/claim", to: "/moved", claim: "moved", files: 2},
		"a live directory": {path: "/d", claim: "d/claim", files: 2},
		"one file":         {path: "/d/claim/data/a", claim: "d/claim", files: 1},
		"a subdirectory":   {path: "/d/claim/data/sub", claim: "d/claim", files: 2},
		"a large file":     {path: "/d/claim/data/sub/large", claim: "d/claim", files: 2},
		"after a crash":    {path: "/d/claim", claim: "d/claim", files: 2, cutOnce: true},
	} {
		t.Run(name, func(t *testing.T) {
			base, err := mem.Open(mem.Options{})
			if err != nil {
				t.Fatal(err)
			}
			e := &cutEngine{Engine: base}
			r := newRig(t, rigOptions{engine: e, options: idle, policy: withTrash})
			for _, dir := range []string{"d", "d/claim", "d/claim/data", "d/claim/data/sub"} {
				r.mkdir(dir)
			}
			r.setxattr("d/claim", "user.large", string(bytes.Repeat([]byte("x"), 4000))) // it counts towards the directory's own quota
			r.put("d/claim/data/a", noise(1, size))
			r.put("d/claim/data/b", noise(2, size))
			r.put("d/claim/data/sub/large", noise(4, 2*size))
			r.ok(r.fs.Syncfs(r.ctx))
			r.ok(r.fs.SetQuota(r.ctx, fsapi.Root, r.path("d/claim").Ino, outer))
			r.ok(r.fs.SetQuota(r.ctx, fsapi.Root, r.path("d/claim/data").Ino, inner)) // less than it holds
			r.rmr("d/claim")
			r.check()
			q := local.Undelete{Path: c.path, To: c.to}
			if c.cutOnce {
				e.left.Store(3)
				e.cut.Store(true)
				if _, err = r.fs.Undelete(r.ctx, fsapi.Root, q); err == nil {
					t.Fatal("nothing was broken off")
				}
				_ = r.fs.Close(r.ctx)
				e.cut.Store(false)
				r.open(idle)
			}
			r.undelete(q)
			for path, want := range map[string]local.Quota{c.claim: outer, c.claim + "/data": inner} {
				if got, used, err := r.fs.Quota(r.ctx, r.path(path).Ino); err != nil || got != want || used.Bytes < c.files*size {
					t.Errorf("%s has the quota %+v and uses %+v, %v; want %+v and %d files", path, got, used, err, want, c.files)
				}
			}
			_, f, err := r.fs.Create(r.ctx, fsapi.Root, r.path(c.claim+"/data").Ino, "new", vfs.NewNode{Mode: 0o644}, rw)
			r.ok(err)
			if _, err := f.WriteAt(r.ctx, noise(3, size), size); !errors.Is(err, fsapi.Quota) {
				t.Errorf("a write beyond the quota: %v", err)
			}
			r.ok(f.Close())
			r.check()
		})
	}
}
