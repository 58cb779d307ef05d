package local_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// after is an engine that calls do once, between the change that stores a name and its answer. Changes
// of the volume's own goroutines do not set it off.
type after struct {
	*counted
	name string
	do   atomic.Pointer[func()]
}

// putWatcher notes a key that ends in a name.
type putWatcher struct {
	kv.Tx
	name string
	seen *bool
}

func (w putWatcher) Put(key, value []byte) {
	*w.seen = *w.seen || strings.HasSuffix(string(key), w.name)
	w.Tx.Put(key, value)
}

func (e *after) Update(ctx context.Context, o kv.UpdateOptions, fn func(kv.Tx) error) (kv.Seq, error) {
	seen := false
	seq, err := e.counted.Update(ctx, o, func(tx kv.Tx) error { return fn(putWatcher{tx, e.name, &seen}) })
	if !seen || err != nil {
		return seq, err
	}
	if do := e.do.Swap(nil); do != nil {
		(*do)()
	}
	return seq, nil
}

// TestNameInNewDirectory: somebody learns the inode number of a directory, and makes a file in it, before its maker has the answer.
func TestNameInNewDirectory(t *testing.T) {
	e := &after{counted: newCounted(t), name: "new-directory"}
	r := newRig(t, rigOptions{engine: e, options: idle})
	var file fsapi.Ino
	other := func() {
		var dir *meta.Inode // a listing would wait for the maker
		r.ok(r.meta.View(r.ctx, r.vol.ID, func(tx *meta.Tx) (err error) {
			dir, err = tx.Lookup(fsapi.RootIno, e.name)
			return err
		}))
		a, err := r.fs.Mknod(r.ctx, fsapi.Root, dir.Ino, "f", vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o600})
		r.ok(err)
		file = a.Ino
	}
	e.do.Store(&other)
	d, err := r.fs.Mknod(r.ctx, fsapi.Root, fsapi.RootIno, e.name, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o700})
	r.ok(err)
	if a, err := r.fs.Lookup(r.ctx, fsapi.Root, d.Ino, "f"); err != nil || a.Ino != file || file == 0 {
		t.Errorf("inode %d, not %d: %v", a.Ino, file, err)
	}
	_, err = r.fs.Mknod(r.ctx, fsapi.Root, d.Ino, "f", vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o600})
	r.fails(fsapi.Exist, err)
}
