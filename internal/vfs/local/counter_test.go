package local_test

import (
	"crypto/sha256"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/test/harness"
)

// change is the change counter of a file, on which ETags rest.
func (r *rig) change(ino fsapi.Ino) uint64 {
	r.Helper()
	a, err := r.fs.Getattr(r.ctx, ino)
	r.ok(err)
	return a.Change
}

// TestChangeCounter requires that the counter moves when somebody changes a file, and
// neither when that is stored nor when the file is read.
func TestChangeCounter(t *testing.T) {
	r := newRig(t, rigOptions{options: func(o *local.Options) { o.FlushAge, o.SegmentBytes = time.Hour, 4<<20 }})
	f := r.create("f")
	defer f.Close()
	mode := uint32(0o600)
	var past time.Time
	big := noise(1, 1<<20)
	last := r.change(f.Ino())
	for _, c := range []struct {
		name string
		do   func()
	}{
		{"a write", func() { r.write(f, big[:100], 0) }},
		{"writes for many flights", func() {
			for i := range 40 {
				r.write(f, big, int64(i)<<20)
			}
		}},
		{"a write and a mode", func() {
			r.write(f, big[:5000], 7)
			_, err := r.fs.Setattr(r.ctx, fsapi.Root, f.Ino(), vfs.SetAttr{Mode: &mode})
			r.ok(err)
		}},
		{"a time", func() {
			_, err := r.fs.Setattr(r.ctx, fsapi.Root, f.Ino(), vfs.SetAttr{Mtime: &past})
			r.ok(err)
		}},
		{"a size", func() {
			size := int64(1 << 20)
			_, err := r.fs.Setattr(r.ctx, fsapi.Root, f.Ino(), vfs.SetAttr{Size: &size})
			r.ok(err)
		}},
		{"a write and a name", func() {
			r.write(f, big[:10], 1<<20)
			attrs, err := r.fs.Batch(r.ctx, fsapi.Root, []vfs.Op{{Kind: vfs.OpRename, Path: "/f", To: "/g"}})
			r.ok(err)
			if now := r.change(f.Ino()); attrs[0].Change != now {
				t.Errorf("a renamed file is told to be at %d, and is at %d", attrs[0].Change, now)
			}
		}},
	} {
		c.do()
		now := r.change(f.Ino())
		if now <= last {
			t.Errorf("%s: %d after %d", c.name, now, last)
		}
		last = now
		r.ok(f.Sync(r.ctx, false))
		if now := r.change(f.Ino()); now != last {
			t.Errorf("%s: %d, and %d once it was stored", c.name, last, now)
		}
		r.read(f, 0, 10) // the access time is due after a change
		r.ok(r.fs.Syncfs(r.ctx))
		if now := r.change(f.Ino()); now != last {
			t.Errorf("%s: %d, and %d after a read", c.name, last, now)
		}
	}
	ino := f.Ino()
	r.ok(f.Close())
	r.ok(r.fs.Close(r.ctx))
	r.open(nil)
	if now := r.change(ino); now != last {
		t.Errorf("%d, and %d after a restart", last, now)
	}
}

// TestContentVersionGoesWithTheContent edits a file and keeps its size and time. A restart, a clone
// and a restore each give the version of the content that they have.
func TestContentVersionGoesWithTheContent(t *testing.T) {
	r := newRig(t, rigOptions{})
	version := func(path string) fsapi.ContentVersion {
		a, err := vfs.Walk(r.ctx, r.fs, fsapi.Root, path, false)
		r.ok(err)
		return a.ContentVersion()
	}
	edit := func(text string) fsapi.ContentVersion {
		_, err := r.fs.Batch(r.ctx, fsapi.Root, []vfs.Op{
			{Kind: vfs.OpMkdir, Path: "/d", Parents: true},
			{Kind: vfs.OpPut, Path: "/d/f", Data: []byte(text)},
			{Kind: vfs.OpSetattr, Path: "/d/f", Set: vfs.SetAttr{Mtime: new(time.Unix(1e9, 0))}},
		})
		r.ok(err)
		return version("/d/f")
	}
	one := edit("one")
	_, err := r.fs.CreateSnapshot(r.ctx, fsapi.Root, vfs.Snapshot{Name: "s"})
	r.ok(err)
	two := edit("two")
	if one == two {
		t.Fatalf("both contents have the version %d", one)
	}
	_, err = r.fs.Clone(r.ctx, fsapi.Root, "/d", "/clone", nil)
	r.ok(err)
	_, err = r.fs.RestoreSnapshot(r.ctx, fsapi.Root, local.RestoreRequest{Snapshot: "s", Path: "d"}, nil)
	r.ok(err)
	r.ok(r.fs.Close(r.ctx))
	r.open(nil)
	for path, want := range map[string]fsapi.ContentVersion{"/d/f": one, vfs.VirtualName + "/snapshots/s/d/f": one, "/clone/f": two} {
		if got := version(path); got != want {
			t.Errorf("%s has the version %d, want %d", path, got, want)
		}
	}
}

// named is which content each change counter and content version of a file was seen with.
type named map[string][sha256.Size]byte

// look reads a file through fs, which nobody changes meanwhile.
func (m named) look(r *rig, fs *local.FS, who string) {
	r.Helper()
	a, err := fs.Lookup(r.ctx, fsapi.Root, fsapi.RootIno, "f")
	r.ok(err)
	f, err := fs.Open(r.ctx, fsapi.Root, a.Ino, vfs.OpenRead)
	r.ok(err)
	defer f.Close()
	h := sha256.New()
	buf := make([]byte, 1<<20)
	for off := int64(0); off < a.Size; {
		n, err := f.ReadAt(r.ctx, buf, off)
		r.ok(err)
		h.Write(buf[:n])
		off += int64(n)
	}
	sum := [sha256.Size]byte(h.Sum(nil))
	for _, name := range []string{fmt.Sprint("counter ", a.Change), fmt.Sprint("version ", a.ContentVersion())} {
		if old, ok := m[name]; ok && old != sum {
			r.Errorf("%s: %s is the number of two contents", who, name)
		}
		m[name] = sum
	}
}

// TestCounterNamesOneContent looks at a file after every change, and at what a crash
// would leave after every transaction: two contents never have one number. Then the
// process ends without a word, and another one changes the file.
func TestCounterNamesOneContent(t *testing.T) {
	e := &looked{Engine: newCounted(t)}
	quiet := func(o *local.Options) { o.FlushAge, o.SegmentBytes = time.Hour, 1<<20 }
	r := newRig(t, rigOptions{engine: e, options: quiet})
	r.ok(r.create("f").Close())
	seen := named{}
	look := func() {
		left, err := local.New(local.Options{Meta: r.meta, Blob: local.AdaptBlobStore(r.blob), Volume: r.vol.ID, ReadOnly: true})
		r.ok(err)
		seen.look(r, left, "after a crash")
		r.ok(left.Close(r.ctx))
	}
	change := func(fs *local.FS, seed uint64) {
		a, err := fs.Lookup(r.ctx, fsapi.Root, fsapi.RootIno, "f")
		r.ok(err)
		f, err := fs.Open(r.ctx, fsapi.Root, a.Ino, rw)
		r.ok(err)
		defer f.Close()
		for i := range 5 {
			r.write(f, noise(seed+uint64(i), 1<<20+i), int64(i)<<20)
			seen.look(r, fs, "after a write")
		}
		size, mode := int64(3<<20+5), uint32(0o600+seed%8)
		_, err = fs.Setattr(r.ctx, fsapi.Root, a.Ino, vfs.SetAttr{Mode: &mode, Size: &size})
		r.ok(err)
		seen.look(r, fs, "after a cut")
	}
	for seed := range uint64(4) {
		change(r.fs, 100*seed)
		e.look.Store(&look)
		r.ok(r.fs.Syncfs(r.ctx))
		e.look.Store(nil)
	}
	change(r.fs, 1000) // is lost
	store, err := meta.Open(r.ctx, e, meta.Options{})
	r.ok(err)
	next, err := local.New(local.Options{Meta: store, Blob: local.AdaptBlobStore(r.blob), Volume: r.vol.ID, FlushAge: time.Hour})
	r.ok(err)
	seen.look(r, next, "after the start")
	change(next, 2000)
	r.ok(next.Close(r.ctx))
}

// TestCounterOnlyGrows changes a file while it is being stored, and forgets what is in
// memory now and then.
func TestCounterOnlyGrows(t *testing.T) {
	harness.Slow(t)
	r := newRig(t, rigOptions{options: func(o *local.Options) { o.FlushAge, o.SegmentBytes = time.Millisecond, 1<<20 }})
	f := r.create("f")
	ino := f.Ino()
	r.ok(f.Close())
	last := r.change(ino)
	grows := func(after string, moves bool) {
		t.Helper()
		now := r.change(ino)
		if now < last || moves && now == last {
			t.Fatalf("%s: %d after %d", after, now, last)
		}
		last = now
	}
	for i := range 300 {
		f, err := r.fs.Open(r.ctx, fsapi.Root, ino, rw)
		r.ok(err)
		r.write(f, noise(uint64(i), 10+i%3<<20), 0)
		grows("a write", true)
		var wg sync.WaitGroup
		wg.Go(func() { _ = f.Sync(r.ctx, false) })
		for range i % 4 {
			mode := uint32(0o600 + i%8)
			_, err := r.fs.Setattr(r.ctx, fsapi.Root, ino, vfs.SetAttr{Mode: &mode})
			r.ok(err)
			grows("a mode", true)
		}
		wg.Wait()
		r.ok(f.Close())
		if i%10 == 0 {
			r.ok(r.fs.Syncfs(r.ctx))
			grows("all is stored", false)
			r.ok(r.fs.DropCaches(r.ctx))
			if now := r.change(ino); now != last {
				t.Fatalf("%d in memory, %d stored", last, now)
			}
		}
	}
}

// TestWroteOnce tells one write from several, and from a write with something else before it.
func TestWroteOnce(t *testing.T) {
	r := newRig(t, rigOptions{options: func(o *local.Options) { o.FlushAge = time.Hour }})
	f := r.create("f")
	defer f.Close()
	r.write(f, []byte("first"), 0)
	write := func() { r.write(f, []byte("x"), 0) }
	chmod := func() {
		mode := uint32(0o600)
		_, err := r.fs.Setattr(r.ctx, fsapi.Root, f.Ino(), vfs.SetAttr{Mode: &mode})
		r.ok(err)
	}
	for _, c := range []struct {
		name string
		do   []func()
		want bool
	}{
		{"one write", []func(){write}, true},
		{"two writes", []func(){write, write}, false},
		{"a mode and a write", []func(){chmod, write}, false},
		{"nothing", nil, false},
	} {
		write() // so that there is something unsaved
		before := r.change(f.Ino())
		for _, do := range c.do {
			do()
		}
		if got := vfs.WroteOnce(before, r.change(f.Ino())); got != c.want {
			t.Errorf("%s: %v", c.name, got)
		}
	}
}
