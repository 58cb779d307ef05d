package local_test

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/stack"
)

// TestStableSurvivesPut: overwritten content outlasts garbage collection for its readers, and goes with the last of them.
func TestStableSurvivesPut(t *testing.T) {
	st, ctx := stack.Start(t, stack.Options{}), t.Context()
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	readers, random := map[vfs.File][]byte{}, rand.NewChaCha8([32]byte{})
	for _, size := range []int{1 << 20, 0, 100, 20_000, 5} { // in a segment, nowhere, inline and in the journal
		data := make([]byte, size)
		random.Read(data)
		attrs, err := st.Local.Batch(ctx, fsapi.Root, []vfs.Op{{Kind: vfs.OpPut, Path: "f", Data: data}})
		ok(err)
		for range 2 {
			f, err := st.Local.Open(ctx, fsapi.Root, attrs[0].Ino, vfs.OpenRead|vfs.OpenStable)
			ok(err)
			readers[f] = data
		}
	}
	ok(st.GC(ctx))
	st.CheckClean(t)
	for f, want := range readers {
		got := make([]byte, len(want)+1)
		n, err := f.ReadAt(ctx, got, 0)
		ok(err)
		if !bytes.Equal(got[:n], want) {
			t.Errorf("a version of %d bytes reads as %d others", len(want), n)
		}
		ok(f.Close())
	}
	harness.Until(t, "only the root and the file are left", func() bool {
		_, u, err := st.Local.Quota(ctx, fsapi.RootIno)
		return err == nil && u.Inodes == 2 && u.Bytes == 5
	})
	st.CheckClean(t)
}

func TestStableAndWrites(t *testing.T) {
	r := newRig(t, rigOptions{})
	for name, c := range map[string]struct {
		change func(w vfs.File)
		want   error
	}{
		"append":               {func(w vfs.File) { r.write(w, []byte("e"), 4); r.write(w, []byte("f"), 5) }, nil},
		"append with the tail": {func(w vfs.File) { r.write(w, []byte("cde"), 2) }, nil},
		"another tail":         {func(w vfs.File) { r.write(w, []byte("cXe"), 2) }, vfs.ErrChanged},
		"write, then append":   {func(w vfs.File) { r.write(w, []byte("X"), 0); r.write(w, []byte("e"), 4) }, vfs.ErrChanged},
		"truncate and write":   {func(w vfs.File) { r.ok(w.Truncate(r.ctx, 0)); r.write(w, []byte("e"), 4) }, vfs.ErrChanged},
		"punch":                {func(w vfs.File) { r.ok(w.Allocate(r.ctx, vfs.AllocPunch|vfs.AllocKeepSize, 0, 2)) }, vfs.ErrChanged},
	} {
		w := r.create(name)
		r.write(w, []byte("abcd"), 0)
		f, err := r.fs.Open(r.ctx, fsapi.Root, w.Ino(), vfs.OpenRead|vfs.OpenStable)
		r.ok(err)
		c.change(w)
		r.ok(w.Sync(r.ctx, false))
		got := make([]byte, 10)
		if n, err := f.ReadAt(r.ctx, got, 0); !errors.Is(err, c.want) || err == nil && string(got[:n]) != "abcd" {
			t.Errorf("%s: read %q, %v", name, got[:n], err)
		}
		r.ok(errors.Join(f.Close(), w.Close()))
	}
}

// TestUploadAppearsWithItsAttributes: a lookup never finds a renamed file without what the same batch gave it.
func TestUploadAppearsWithItsAttributes(t *testing.T) {
	harness.Slow(t)
	r := newRig(t, rigOptions{})
	upload := func() {
		r.ok(r.create("new").Close())
		_, err := r.fs.Batch(r.ctx, fsapi.Root, []vfs.Op{
			{Kind: vfs.OpRename, Path: "new", To: "f"}, {Kind: vfs.OpXattr, Path: "f", To: "user.tag", Data: []byte("x")},
		})
		r.ok(err)
	}
	upload()
	var done atomic.Bool
	var wg sync.WaitGroup
	defer wg.Wait()
	defer done.Store(true)
	wg.Go(func() {
		for ; !done.Load(); runtime.Gosched() {
			a, err := r.fs.Lookup(r.ctx, fsapi.Root, fsapi.RootIno, "f")
			if err == nil {
				if _, err = r.fs.Getxattr(r.ctx, fsapi.Root, a.Ino, "user.tag"); errors.Is(err, fsapi.Stale) {
					continue
				}
			}
			if err != nil {
				t.Error(err)
				return
			}
		}
	})
	for range 5000 {
		upload()
	}
}
