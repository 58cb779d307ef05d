package nfs

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/stack"
)

// disk is a store in a simulated file system, which a power cut can hit.
type disk struct {
	testing.TB
	fs *osfstest.Mem
	st *stack.Stack
	*peer
	server *server
}

func newDisk(t testing.TB, fs *osfstest.Mem) *disk {
	t.Helper()
	d := &disk{TB: t, fs: fs, st: stack.Start(t, stack.Options{FS: fs})}
	d.up()
	return d
}

func (d *disk) up() {
	d.Helper()
	d.server = serve(d.TB, volumes{mainVolume: d.st.Local}, open)
	d.peer = d.server.mount(d.TB, "/")
}

// cut is the disk as a power cut at this moment leaves it, with a new server. Nothing that was
// not flushed is there.
func (d *disk) cut() *disk {
	d.Helper()
	return newDisk(d.TB, d.fs.CrashClone(rand.New(rand.NewPCG(1, 2)), osfstest.CrashLose))
}

// restart ends the server and starts another.
func (d *disk) restart() {
	d.Helper()
	ok(d.TB, d.server.close())
	ok(d.TB, d.st.Restart())
	d.up()
}

// TestDurableReplies cuts the power after each reply: N1, and N3 as the old handles are used.
func TestDurableReplies(t *testing.T) {
	d := newDisk(t, osfstest.NewMem(osfstest.MemOptions{}))
	handles := map[string][]byte{"root": d.root}
	set := func(s nfs3.SetAttr) func() nfs3.Status {
		return func() nfs3.Status {
			status, _ := d.setattr(handles["f"], s, nil)
			return status
		}
	}
	keep := func(name string, m made) nfs3.Status {
		handles[name] = m.fh
		return m.Status
	}
	written := func(w written) nfs3.Status { return w.Status }
	for _, step := range []struct {
		what string
		do   func() nfs3.Status
	}{
		{"create", func() nfs3.Status { return keep("f", d.create(d.root, "f", nfs3.Guarded, nfs3.SetAttr{})) }},
		{"write", func() nfs3.Status { return written(d.write(handles["f"], 0, []byte("some text"), nfs3.FileSync)) }},
		{"commit", func() nfs3.Status {
			d.want("write", d.write(handles["f"], 5, bytes.Repeat([]byte("more "), 50_000), nfs3.Unstable).Status, nfs3.OK)
			return written(d.commit(handles["f"]))
		}},
		{"mode", set(nfs3.SetAttr{Mode: at(uint32(0o604))})},
		{"times", set(nfs3.SetAttr{Mtime: nfs3.SetTime{To: &nfs3.Time{Sec: 5, Nsec: 6}}})},
		{"size", set(nfs3.SetAttr{Size: at(uint64(4))})},
		{"exclusive create", func() nfs3.Status { return keep("x", d.exclusive(d.root, "x", nfs3.Verf{1, 2, 3})) }},
		{"create that truncates", func() nfs3.Status {
			return d.create(d.root, "f", nfs3.Unchecked, nfs3.SetAttr{Size: at(uint64(0))}).Status
		}},
		{"mkdir", func() nfs3.Status { return keep("d", d.mkdir(d.root, "d", nfs3.SetAttr{})) }},
		{"symlink", func() nfs3.Status { return keep("l", d.symlink(d.root, "l", "f")) }},
		{"mknod", func() nfs3.Status { return keep("p", d.mknod(d.root, "p", nfs3.FIFO, 0, 0)) }},
		{"link", func() nfs3.Status { status, _, _ := d.link(handles["f"], handles["d"], "g"); return status }},
		{"rename", func() nfs3.Status { status, _, _ := d.rename(d.root, "f", handles["d"], "f"); return status }},
		{"remove", func() nfs3.Status { status, _ := d.take(nfs3.ProcRemove, d.root, "p"); return status }},
		{"rmdir", func() nfs3.Status {
			d.want("mkdir", d.mkdir(d.root, "e", nfs3.SetAttr{}).Status, nfs3.OK)
			status, _ := d.take(nfs3.ProcRmdir, d.root, "e")
			return status
		}},
	} {
		d.want(step.what, step.do(), nfs3.OK)
		after := d.cut()
		for name, fh := range handles {
			status, want := d.getattr(fh)
			was, got := after.getattr(fh)
			got.Atime, want.Atime = nfs3.Time{}, nfs3.Time{}
			if diff := cmp.Diff(want, got); was != status || diff != "" {
				t.Errorf("after %s and a power cut, %s: status %d for %d (-want +got):\n%s", step.what, name, was, status, diff)
			}
		}
	}
	if again := d.cut().exclusive(d.root, "x", nfs3.Verf{1, 2, 3}); again.Status != nfs3.OK || !bytes.Equal(again.fh, handles["x"]) {
		t.Errorf("the same exclusive creation after a power cut: status %d", again.Status)
	}
}

// TestLostWrites: clients see by the verifier that they must write again (N2).
func TestLostWrites(t *testing.T) {
	d := newDisk(t, osfstest.NewMem(osfstest.MemOptions{}))
	f := d.file(d.root, "f", "old")
	w := d.write(f, 0, []byte("new"), nfs3.Unstable)
	after := d.cut()
	if c := after.commit(f); c.Status != nfs3.OK || c.verf == w.verf {
		t.Errorf("after a power cut: status %d, verifier %#x, which was %#x", c.Status, c.verf, w.verf)
	}
}

// TestHandlesPersist uses handles after what happens to files and servers.
func TestHandlesPersist(t *testing.T) {
	d := newDisk(t, osfstest.NewMem(osfstest.MemOptions{}))
	dir := d.dir(d.root, "d")
	f, gone := d.file(dir, "f", "content"), d.file(dir, "gone", "")
	status, _, _ := d.rename(dir, "f", d.root, "moved")
	d.want("rename", status, nfs3.OK)
	status, _, _ = d.read(gone, 0, 1)
	d.want("read", status, nfs3.OK)
	status, _ = d.take(nfs3.ProcRemove, dir, "gone")
	d.want("remove", status, nfs3.OK)
	d.file(dir, "gone", "another")
	for range 2 {
		status, data, _ := d.read(f, 0, 100)
		if status != nfs3.OK || string(data) != "content" {
			t.Errorf("a renamed file: status %d, %q", status, data)
		}
		status, _ = d.getattr(gone)
		d.want("a deleted file", status, nfs3.Stale)
		d.restart()
	}

	status, _ = d.take(nfs3.ProcRmdir, d.root, "d")
	d.want("rmdir", status, nfs3.NotEmpty)
	status, _ = d.take(nfs3.ProcRemove, dir, "gone")
	d.want("remove", status, nfs3.OK)
	status, _ = d.take(nfs3.ProcRmdir, d.root, "d")
	d.want("rmdir", status, nfs3.OK)
	d.want("create in a deleted directory", d.create(dir, "f", nfs3.Unchecked, nfs3.SetAttr{}).Status, nfs3.Stale)
	status, _, _ = d.readdir(dir, 0, 4096, false)
	d.want("list a deleted directory", status, nfs3.Stale)
}

// TestRemoveWhileListing deletes a directory as rm -r does, while servers come and go: the
// cookie to go on from is that of a deleted name each time.
func TestRemoveWhileListing(t *testing.T) {
	d := newDisk(t, osfstest.NewMem(osfstest.MemOptions{}))
	dir := d.dir(d.root, "d")
	for i := range 200 {
		d.file(dir, fmt.Sprint("f", i), "")
	}
	for cookie, eof := uint64(0), false; !eof; {
		var status nfs3.Status
		var some []entry
		status, some, eof = d.readdir(dir, cookie, 1500, false)
		d.want("readdir", status, nfs3.OK)
		for _, e := range some {
			if cookie = e.cookie; e.name != "." && e.name != ".." {
				status, _ = d.take(nfs3.ProcRemove, dir, e.name)
				d.want("remove "+e.name, status, nfs3.OK)
			}
		}
		d.restart()
	}
	status, _ := d.take(nfs3.ProcRmdir, d.root, "d")
	d.want("rmdir", status, nfs3.OK)
}

// TestListingWhileChanged: what is there all the time is listed once.
func TestListingWhileChanged(t *testing.T) {
	d := newDisk(t, osfstest.NewMem(osfstest.MemOptions{}))
	dir := d.dir(d.root, "d")
	var stay []string
	for i := range 100 {
		stay = append(stay, fmt.Sprintf("%03d-stays", i))
		d.file(dir, stay[i], "")
		d.file(dir, fmt.Sprintf("%03d-goes", i), "")
	}
	var got []string
	page := 0
	for cookie, eof := uint64(0), false; !eof; page++ {
		var some []entry
		_, some, eof = d.readdir(dir, cookie, 700, true)
		for _, e := range some {
			if cookie = e.cookie; slices.Contains(stay, e.name) {
				got = append(got, e.name)
			} else if e.name != "." && e.name != ".." {
				d.take(nfs3.ProcRemove, dir, e.name)
			}
		}
		d.file(dir, fmt.Sprint("new", page), "")
	}
	if slices.Sort(got); !slices.Equal(got, stay) {
		t.Errorf("listed %d names that stay, want %d", len(got), len(stay))
	}
}

// TestOneFlushForMany: while the disk flushes for one call, others come, and one more flush is
// enough for all of them.
func TestOneFlushForMany(t *testing.T) {
	var holds atomic.Bool
	var flushes atomic.Int32
	release := make(chan struct{})
	disk := osfstest.NewFault(osfstest.NewMem(osfstest.MemOptions{}), func(c osfstest.Call) osfstest.Outcome {
		if c.Op == osfstest.OpSync && holds.Load() {
			flushes.Add(1)
			<-release
		}
		return osfstest.Outcome{}
	})
	st := stack.Start(t, stack.Options{FS: disk})
	p := serve(t, volumes{mainVolume: st.Local}, open).mount(t, "/")
	holds.Store(true)
	const calls = 32
	var done sync.WaitGroup
	for i := range calls {
		done.Go(func() {
			if m := p.create(p.root, fmt.Sprint("f", i), nfs3.Guarded, nfs3.SetAttr{}); m.Status != nfs3.OK {
				t.Errorf("status %d", m.Status)
			}
		})
	}
	for i := range calls { // made, but not durable yet
		harness.Eventually(t, "the file exists", func() error {
			_, err := st.Local.Lookup(t.Context(), fsapi.Root, fsapi.RootIno, fmt.Sprint("f", i))
			return err
		})
	}
	close(release)
	done.Wait()
	if n := flushes.Load(); n > calls/2 {
		t.Errorf("%d flushes for %d calls", n, calls)
	}
	holds.Store(false)
}
