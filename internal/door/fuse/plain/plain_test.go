package plain

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/model"
	"github.com/strakefs/strake/test/harness"
)

// kernel is what a real one does with files: it reads them.
type kernel struct {
	mu    sync.Mutex
	files map[int32]*os.File // guarded by mu
	maps  *os.File           // that a program has mapped; guarded by mu
	next  int32              // guarded by mu
}

func (k *kernel) RegisterBacking(f *os.File) (int32, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.next++
	k.files[k.next] = f
	return k.next, nil
}

func (k *kernel) UnregisterBacking(id int32) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.files, id)
}

func (k *kernel) BackingInUse(f *os.File) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return f == k.maps
}

// mapped has a program map a file; nil: none.
func (k *kernel) mapped(f *os.File) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.maps = f
}

func (k *kernel) read(t *testing.T, u *Use) []byte {
	t.Helper()
	u.AwaitCurrent(10 * time.Second)
	k.mu.Lock()
	f := k.files[u.BackingID]
	k.mu.Unlock()
	if f == nil {
		t.Fatalf("the kernel knows no file %d", u.BackingID)
	}
	b, err := io.ReadAll(io.NewSectionReader(f, 0, 1<<40))
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// observed calls a function before somebody reads from a file.
type observed struct {
	vfs.FS
	reading func()
}

func (o *observed) Open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	f, err := o.FS.Open(ctx, c, ino, flags)
	return &observedFile{f, o}, err
}

type observedFile struct {
	vfs.File
	o *observed
}

func (f *observedFile) ReadAt(ctx context.Context, b []byte, off int64) (int, error) {
	f.o.reading()
	return f.File.ReadAt(ctx, b, off)
}

type rig struct {
	*testing.T
	fs   *observed
	k    *kernel
	free int64 // bytes on the disk
	*Cache
}

func newRig(t *testing.T, most int64) *rig {
	t.Helper()
	r := &rig{T: t, fs: &observed{model.New(model.Options{}), func() {}}, k: &kernel{files: map[int32]*os.File{}}, free: 1 << 40}
	var err error
	r.Cache, err = New(Options{FS: r.fs, Dir: t.TempDir(), Free: func() (int64, error) { return r.free, nil }, Max: most, MaxCopies: 3, Kernel: r.k, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		r.Close()
		if len(r.k.files) > 0 || r.usedBytes != 0 {
			t.Errorf("the kernel has %d files, and there are %d bytes, after the end", len(r.k.files), r.usedBytes)
		}
	})
	return r
}

var other = &fsapi.Cred{Door: fsapi.ParseDoor("rest")}

// write changes a file through another door.
func (r *rig) write(name string, off int64, b []byte, flags vfs.OpenFlags) fsapi.Ino {
	r.Helper()
	ctx := context.Background()
	a, f, err := r.fs.Create(ctx, other, fsapi.RootIno, name, vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o600}, vfs.OpenWrite|flags)
	if err != nil {
		r.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	if _, err := f.WriteAt(ctx, b, off); err != nil {
		r.Fatal(err)
	}
	return a.Ino
}

// hot has a file read often enough, and opens it once there is a copy.
func (r *rig) hot(ino fsapi.Ino, size int) *Use {
	r.Helper()
	u := r.Open(ino)
	if u.BackingID != 0 {
		r.Fatal("the file has a copy before anybody read it")
	}
	u.CountRead(minReads * size)
	u.Close()
	harness.Until(r, "a copy is made", func() bool {
		if u = r.Open(ino); u.BackingID != 0 {
			return true
		}
		u.Close()
		return false
	})
	return u
}

func noise(n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(rand.Uint32())
	}
	return b
}

func (r *rig) shows(u *Use, want []byte) {
	r.Helper()
	if got := r.k.read(r.T, u); !bytes.Equal(got, want) {
		r.Errorf("the copy has %d bytes, which differ from the %d of the file", len(got), len(want))
	}
}

// TestChanged: who has a copy open sees what others write, cut and append; without readers it goes.
func TestChanged(t *testing.T) {
	r := newRig(t, 1<<30)
	want := noise(3<<20 + 17)
	ino := r.write("a", 0, want, 0)
	u := r.hot(ino, len(want))
	r.shows(u, want)

	r.write("a", 1<<20, []byte("changed"), 0)
	copy(want[1<<20:], "changed")
	r.shows(u, want)
	r.write("a", int64(len(want)), []byte("more"), 0)
	want = append(want, "more"...)
	r.shows(u, want)
	r.write("a", 0, []byte("short"), vfs.OpenTrunc)
	r.shows(u, []byte("short"))

	again := r.Open(ino)
	if again.BackingID != u.BackingID {
		t.Errorf("the kernel is to read copy %d and copy %d of one file", u.BackingID, again.BackingID)
	}
	again.Close()
	u.Close()
	r.write("a", 0, []byte("alone"), 0)
	if u := r.Open(ino); u.BackingID != 0 {
		t.Error("a file that changed has a copy")
	}
}

// TestRoom: the copy goes that was used longest ago, and none that is being read.
func TestRoom(t *testing.T) {
	const size = 2 << 20
	r := newRig(t, 2*size)
	var inos [3]fsapi.Ino
	for i := range inos {
		inos[i] = r.write(string(rune('a'+i)), 0, noise(size), 0)
	}
	r.hot(inos[0], size).Close()
	read := r.hot(inos[1], size)
	r.hot(inos[2], size).Close()
	if u := r.Open(inos[0]); u.BackingID != 0 {
		t.Error("there is more than there is room for")
	}
	if u := r.Open(inos[1]); u.BackingID != read.BackingID {
		t.Error("a copy that is being read has gone")
	}
}

// TestRemoved: the copy of a file that was removed goes when nobody reads it any more.
func TestRemoved(t *testing.T) {
	const size = 2 << 20
	r := newRig(t, 1<<30)
	u := r.hot(r.write("a", 0, noise(size), 0), size)
	if err := r.fs.Unlink(context.Background(), other, fsapi.RootIno, "a"); err != nil {
		t.Fatal(err)
	}
	if u.f.copy == nil {
		t.Error("a copy has gone that is being read")
	}
	u.Close()
	if u.f.copy != nil || r.usedBytes != 0 {
		t.Error("the copy is still there")
	}
}

// TestNoRoom: no copy goes for one that there is no room for anyway, and none fills the disk.
func TestNoRoom(t *testing.T) {
	const size = 2 << 20
	r := newRig(t, 2*size)
	ino := r.write("a", 0, noise(size), 0)
	r.hot(ino, size).Close()
	r.free = diskReserve + size
	if !r.evictFor(size) || r.evictFor(2*size+1) || r.evictFor(3*size) {
		t.Error("there is more room than there may be, or less")
	}
	if r.Open(ino).BackingID == 0 {
		t.Error("a copy has gone for nothing")
	}
	r.free = diskReserve + size - 1
	if r.evictFor(size) {
		t.Error("a copy may fill the disk")
	}
}

// TestMapped: a copy that is mapped stays, and stays right, when its file is closed.
func TestMapped(t *testing.T) {
	const size = 2 << 20
	r := newRig(t, size)
	ino := r.write("a", 0, noise(size), 0)
	u := r.hot(ino, size)
	copied := u.f.copy.f
	r.k.mapped(copied)
	u.Close()
	if r.evictFor(size) {
		t.Error("there is room for another while one is mapped")
	}
	r.write("a", 0, []byte("changed"), 0)
	u.AwaitCurrent(10 * time.Second)
	b := make([]byte, 7)
	if _, err := copied.ReadAt(b, 0); err != nil || string(b) != "changed" {
		t.Errorf("mapped, it begins with %q, %v", b, err)
	}
	r.k.mapped(nil)
	if !r.evictFor(size) {
		t.Error("there is no room for another when it is not mapped any more")
	}
}

// TestMixed: while a program has the file open in the kernel's cache, no other gets the copy.
func TestMixed(t *testing.T) {
	const size = 1 << 20
	r := newRig(t, 1<<30)
	ino := r.write("a", 0, noise(size), 0)
	reader := r.Open(ino)
	u := r.Open(ino)
	u.CountRead(minReads * size)
	u.Close()
	copied := func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return r.files[ino].copy != nil
	}
	harness.Until(t, "a copy is made", copied)
	u = r.Open(ino)
	if u.BackingID != 0 {
		t.Error("the kernel is to read a file both ways")
	}
	u.Close()
	reader.Close()
	if u := r.Open(ino); u.BackingID == 0 {
		t.Error("the copy is not used")
	}
}

// TestForgotten: a file that changes while it is copied gets no copy, even if so many others were opened that it was
// forgotten.
func TestForgotten(t *testing.T) {
	const size = 2 << 20
	r := newRig(t, 1<<30)
	ino := r.write("a", 0, noise(size), 0)
	u := r.Open(ino)
	u.Close()
	u.CountRead(minReads * size)
	var once sync.Once
	r.fs.reading = func() {
		once.Do(func() {
			for i := range fsapi.Ino(maxKnown) {
				r.Open(1<<32 + i).Close()
			}
			r.write("a", 0, []byte("changed"), 0)
		})
	}
	if err := r.fill(u.f); !errors.Is(err, errChanged) {
		t.Errorf("copying it: %v", err)
	}
	if r.Open(ino).BackingID != 0 {
		t.Error("the kernel is to read what the file was")
	}
}

// TestGrowing: who follows a file that grows reads nothing but what was written to it.
func TestGrowing(t *testing.T) {
	r := newRig(t, 1<<30)
	want := noise(2 << 20)
	ino := r.write("a", 0, want, 0)
	u := r.hot(ino, len(want))
	defer u.Close()
	more := noise(3 << 20)
	want = append(want, more...)
	r.fs.reading = func() {
		b, err := io.ReadAll(io.NewSectionReader(u.f.copy.f, 0, 1<<40))
		if err != nil || !bytes.HasPrefix(want, b) {
			t.Errorf("meanwhile the copy has %d bytes that the file never had, %v", len(b), err)
		}
	}
	r.write("a", 2<<20, more, 0)
	r.shows(u, want)
}

// TestWaitsOnce: a file that is opened again and again while another is copied waits for that in one place.
func TestWaitsOnce(t *testing.T) {
	const size = 2 << 20
	r := newRig(t, 1<<30)
	a, b := r.write("a", 0, noise(size), 0), r.write("b", 0, noise(size), 0)
	copying, release := make(chan struct{}, 10), make(chan struct{})
	r.fs.reading = func() {
		copying <- struct{}{}
		<-release
	}
	read := func(ino fsapi.Ino) {
		u := r.Open(ino)
		u.CountRead(minReads * size)
		u.Close()
	}
	read(a)
	<-copying
	for range 100 {
		read(b)
	}
	r.mu.Lock()
	n := len(r.Cache.hot)
	r.mu.Unlock()
	close(release)
	if n != 1 {
		t.Errorf("%d files wait to be copied, not 1", n)
	}
}

// TestFailure: a file of which no copy can be made is read anew before that is tried again.
func TestFailure(t *testing.T) {
	const size = 2 << 20
	r := newRig(t, 1<<30)
	r.o.Dir = "/dev/null"
	u := r.Open(r.write("a", 0, noise(size), 0))
	u.CountRead(minReads * size)
	u.Close()
	harness.Until(t, "the failure resets the count of reads", func() bool { return u.f.bytesRead.Load() <= 0 })
}

// TestGrowingCopy: one that is being read grows with its file, and another goes for it.
func TestGrowingCopy(t *testing.T) {
	const size = 2 << 20
	r := newRig(t, 2*size)
	grows, idle := r.write("a", 0, noise(size), 0), r.write("b", 0, noise(size), 0)
	r.hot(idle, size).Close()
	u := r.hot(grows, size)
	r.write("a", size, noise(1<<20), 0)
	if !u.AwaitCurrent(20 * time.Second) {
		t.Fatal("the copy stays old")
	}
	if u := r.Open(idle); u.BackingID != 0 {
		t.Error("there is more than there is room for")
	}
}

func TestCopiesStayWithinTheirDescriptors(t *testing.T) {
	r := newRig(t, 1<<30)
	var inos [4]fsapi.Ino
	for i := range inos {
		inos[i] = r.write(string(rune('a'+i)), 0, noise(minSize), 0)
		r.hot(inos[i], minSize).Close()
	}
	for i, ino := range inos {
		if has := r.Open(ino).BackingID != 0; has != (i > 0) {
			t.Errorf("file %d has a copy: %v", i, has)
		}
	}
}
