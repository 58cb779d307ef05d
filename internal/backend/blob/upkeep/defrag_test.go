package upkeep_test

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/test/stack"
)

const (
	block     = 4096
	imageSize = 1 << 20
)

// image is a whole store with one file that is rewritten in place.
type image struct {
	*stack.Stack
	t     *testing.T
	clock *clocktest.Skewed
	rng   *rand.Rand
	ino   fsapi.Ino
	f     vfs.File
	want  []byte

	beforeSwap, afterSwap func()
}

func newImage(t *testing.T, o stack.Options) *image {
	t.Helper()
	m := &image{t: t, clock: &clocktest.Skewed{}, rng: rand.New(rand.NewPCG(1, 2)), want: random(1, imageSize), beforeSwap: func() {}, afterSwap: func() {}}
	o.Clock, o.Cipher = m.clock, fsapi.CipherAES256GCM
	o.Policy.Compression, o.Policy.Atime = "none", policy.NoAtime
	o.UpkeepOptions = func(o *upkeep.Options) {
		o.BatchBytes = imageSize * 3 / 4 // chunks straddle the end of a swap
		o.Defrag.Volume = func(fsapi.VolumeID) upkeep.Volume { return m }
	}
	var err error
	m.Stack, err = stack.Open(o)
	m.ok(err)
	t.Cleanup(func() { m.ok(m.Close()) })
	m.ino, m.f = m.create("image")
	m.write(0, m.want)
	m.sync()
	return m
}

func (m *image) Frozen() bool { return m.Local.Frozen() }

func (m *image) SwapExtents(s *meta.Swap) ([]int, error) {
	m.beforeSwap()
	defer m.afterSwap()
	return m.Local.SwapExtents(s)
}

func (m *image) ok(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *image) create(name string) (fsapi.Ino, vfs.File) {
	m.t.Helper()
	a, f, err := m.Local.Create(m.t.Context(), fsapi.Root, fsapi.RootIno, name, vfs.NewNode{Mode: 0o644}, vfs.OpenRead|vfs.OpenWrite)
	m.ok(err)
	return a.Ino, f
}

func (m *image) write(off int, p []byte) {
	m.t.Helper()
	_, err := m.f.WriteAt(m.t.Context(), p, int64(off))
	m.ok(err)
	copy(m.want[off:], p)
}

func (m *image) punch(off, n int) {
	m.t.Helper()
	m.ok(m.f.Allocate(m.t.Context(), vfs.AllocPunch|vfs.AllocKeepSize, int64(off), int64(n)))
	clear(m.want[off : off+n])
}

func (m *image) sync() { m.t.Helper(); m.ok(m.Local.Syncfs(m.t.Context())) }

// age overwrites blocks at random.
func (m *image) age(blocks int) {
	m.t.Helper()
	for i := range blocks {
		if m.write(m.rng.IntN(imageSize/block)*block, random(m.rng.Uint64(), block)); i%16 == 0 {
			m.ok(m.Local.FlushAll())
		}
	}
	m.sync()
}

// defrag is what 'strake gc --now' does.
func (m *image) defrag() upkeep.DefragReport {
	m.t.Helper()
	r, err := m.Upkeep.GC(m.t.Context(), upkeep.GCOptions{SkipDelay: true, Defrag: true})
	m.ok(err)
	m.ok(m.GC(m.t.Context()))
	return r.Defrag
}

func (m *image) reads(f vfs.File, want []byte) {
	m.t.Helper()
	m.Blob.DropCaches()
	got := make([]byte, len(want)+1)
	n, err := f.ReadAt(m.t.Context(), got, 0)
	if m.ok(err); !bytes.Equal(got[:n], want) {
		m.t.Fatalf("the content differs: %d bytes, want %d", n, len(want))
	}
}

func (m *image) extents() (list []fsapi.Extent) {
	m.t.Helper()
	m.ok(m.Meta.View(m.t.Context(), m.Volume, func(tx *meta.Tx) (err error) {
		list, err = tx.Extents(m.ino, 0, fsapi.MaxFileSize, 1<<20)
		return err
	}))
	return list
}

func (m *image) stored() (n int64) {
	m.t.Helper()
	m.ok(m.Meta.Segments(m.t.Context(), fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
		n += s.Size
		return true
	}))
	return n
}

func (m *image) marks() []meta.FragmentMark {
	m.t.Helper()
	list, err := m.Meta.FragmentMarks(m.t.Context(), meta.Region{}, 100)
	m.ok(err)
	return list
}

func (m *image) attr() fsapi.Attr {
	m.t.Helper()
	var a fsapi.Attr
	m.ok(m.Meta.View(m.t.Context(), m.Volume, func(tx *meta.Tx) error {
		in, err := tx.Inode(m.ino)
		if err == nil {
			a = in.Attr
		}
		return err
	}))
	return a
}

func (m *image) snapshot() {
	m.t.Helper()
	_, err := m.Local.CreateSnapshot(m.t.Context(), fsapi.Root, vfs.Snapshot{Name: "s"})
	m.ok(err)
}

func (m *image) clone() vfs.File {
	m.t.Helper()
	_, f := m.create("clone")
	_, err := m.f.CopyRange(m.t.Context(), 0, f, 0, imageSize)
	m.ok(err)
	return f
}

func TestDefragAgedImage(t *testing.T) {
	for name, chunking := range map[string]policy.Chunking{"default": {}, "fixed": {Fixed: 64 << 10}} {
		t.Run(name, func(t *testing.T) {
			m := newImage(t, stack.Options{Policy: policy.Policy{Chunking: chunking}})
			if marks := m.marks(); len(marks) > 0 {
				t.Errorf("a file that was written in one piece has marks: %+v", marks)
			}
			m.age(2 * imageSize / block)
			m.reads(m.f, m.want) // the open file now caches the old extents
			was := m.attr()
			defer m.Local.Watch(func(c fsapi.Change) { t.Errorf("an event: %+v", c) })()
			if r := m.defrag(); r.Bytes == 0 || r.Bytes > imageSize*3/2 || r.Waiting > 0 {
				t.Errorf("%+v", r)
			}
			if n, bytes := len(m.extents()), m.stored(); n > 24 || bytes > imageSize*13/10 {
				t.Errorf("%d extents, and %d bytes stored of %d", n, bytes, imageSize)
			}
			if is := m.attr(); is != was {
				t.Errorf("the attributes are %+v, and were %+v", is, was)
			}
			m.reads(m.f, m.want)
			if r := m.defrag(); r.Bytes != 0 || len(m.marks()) != 0 {
				t.Errorf("it does not come to rest: %+v, marks %+v", r, m.marks())
			}
			m.CheckClean(t)
		})
	}
}

func TestDefragKeepsHolesAndZeros(t *testing.T) {
	m := newImage(t, stack.Options{})
	const step = 128 << 10
	for at := 0; at < imageSize; at += 2 * step { // zeros that are data, in a chunk with other bytes
		clear(m.want[at : at+block])
	}
	m.write(0, m.want)
	for at := 0; at < imageSize; at += step {
		m.punch(at+block, step-block)
	}
	m.ok(m.f.Allocate(t.Context(), vfs.AllocKeepSize, 2*block, block))
	m.sync()
	was := m.extents()
	m.defrag()
	same := func(a, b fsapi.Extent) bool { return a.Off == b.Off && a.Len == b.Len && a.Kind == b.Kind }
	if is := m.extents(); !slices.EqualFunc(was, is, same) {
		t.Errorf("the extents are %v, and were %v", is, was)
	}
	if n := m.stored(); n > 2*imageSize/step*block {
		t.Errorf("%d bytes are stored for %d blocks", n, imageSize/step)
	}
	m.reads(m.f, m.want)
	m.CheckClean(t)
}

func TestDefragLeavesASmallGain(t *testing.T) {
	m := newImage(t, stack.Options{})
	m.age(2)
	if r := m.defrag(); r.Bytes != 0 || len(m.marks()) != 0 {
		t.Errorf("%+v, marks %+v", r, m.marks())
	}
}

// sleepy is a drive that spins down.
type sleepy struct{ drive.Drive }

func (s sleepy) Info() drive.Info {
	i := s.Drive.Info()
	i.Spindown = true
	return i
}

func TestDefragOfColdDataNeedsALargeGain(t *testing.T) {
	m := newImage(t, stack.Options{Drive: func(d drive.Drive) drive.Drive { return sleepy{d} }})
	m.age(32)
	if r := m.defrag(); r.Bytes != 0 {
		t.Errorf("for a small gain: %+v", r)
	}
	m.age(2 * imageSize / block)
	if r := m.defrag(); r.Bytes == 0 {
		t.Errorf("for a large gain: %+v", r)
	}
}

// crowded is a large drive with room for many segments, but little more.
type crowded struct{ drive.Drive }

func (d crowded) Capacity(ctx context.Context) (drive.Capacity, error) {
	c, err := d.Drive.Capacity(ctx)
	c.Total, c.Avail = 1<<40, 1<<30
	return c, err
}

func TestDefragLeavesRoomForWriters(t *testing.T) {
	m := newImage(t, stack.Options{Drive: func(d drive.Drive) drive.Drive { return crowded{d} }})
	m.age(100)
	if r := m.defrag(); r.Bytes > imageSize/4 || r.Waiting == 0 {
		t.Errorf("for little space: %+v", r)
	}
	const files, step, live = 4, 32 << 10, 12 << 10
	for i := range files {
		m.ino, m.f = m.create(string(rune('a' + i)))
		m.write(0, random(uint64(10+i), imageSize))
		for at := 0; at < imageSize; at += step {
			m.punch(at+live, step-live)
		}
	}
	m.sync()
	const all = files * imageSize / step * live
	n := m.later(30 * 24 * time.Hour)
	if n == 0 || n > all*3/4 {
		t.Errorf("one pass rewrote %d of %d bytes", n, all)
	}
	for range files {
		n += m.later(61 * time.Minute)
	}
	if n < all*9/10 {
		t.Errorf("the next passes came to %d of %d bytes", n, all)
	}
	m.reads(m.f, m.want)
}

func TestDefragUnsharesNothing(t *testing.T) {
	for name, share := range map[string]func(m *image) (end func()){
		"snapshot": func(m *image) func() {
			m.snapshot()
			return func() {
				m.ok(m.Local.DeleteSnapshot(m.t.Context(), fsapi.Root, "s"))
				m.Local.ReclaimNow()
			}
		},
		"clone": func(m *image) func() {
			f := m.clone()
			return func() { m.ok(f.Allocate(m.t.Context(), vfs.AllocPunch|vfs.AllocKeepSize, 0, imageSize)) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := newImage(t, stack.Options{})
			m.age(imageSize / block)
			end := share(m)
			m.age(4)
			if r := m.defrag(); r.Bytes != 0 || r.Waiting == 0 {
				t.Errorf("while it is shared: %+v", r)
			}
			end()
			if r := m.defrag(); r.Bytes == 0 {
				t.Errorf("afterwards: %+v", r)
			}
			m.reads(m.f, m.want)
			m.CheckClean(t)
		})
	}
}

// Each change comes after the old bytes were read and the new chunks were written.
func TestDefragYieldsToChanges(t *testing.T) {
	for name, c := range map[string]struct {
		change func(m *image)
		none   bool // no extent may be swapped
	}{
		"write":       {change: func(m *image) { m.age(8) }},
		"dirty bytes": {change: func(m *image) { m.write(5000, random(7, 100_000)) }},
		"punch":       {change: func(m *image) { m.punch(5000, 100_000) }},
		"collapse": {change: func(m *image) {
			m.ok(m.f.Allocate(m.t.Context(), vfs.AllocCollapse, block, block))
			m.want = slices.Delete(m.want, block, 2*block)
		}},
		"truncate": {change: func(m *image) {
			size := int64(5000)
			_, err := m.Local.Setattr(m.t.Context(), fsapi.Root, m.ino, vfs.SetAttr{Size: &size})
			m.ok(err)
			m.sync()
			m.want = m.want[:size]
		}},
		"snapshot": {change: (*image).snapshot, none: true},
		"clone":    {change: func(m *image) { m.clone() }, none: true},
		"freeze":   {change: func(m *image) { m.ok(m.Local.Freeze(m.t.Context())) }, none: true},
		"unlink":   {change: func(m *image) { m.ok(m.Local.Unlink(m.t.Context(), fsapi.Root, fsapi.RootIno, "image")) }, none: true},
	} {
		t.Run(name, func(t *testing.T) {
			m := newImage(t, stack.Options{})
			m.age(100)
			changed := false
			m.beforeSwap = sync.OnceFunc(func() { c.change(m); changed = true })
			if r := m.defrag(); !changed || c.none && r.Bytes != 0 {
				t.Errorf("changed: %v; %+v", changed, r)
			}
			m.reads(m.f, m.want)
			m.CheckClean(t)
			m.reads(m.f, m.want)
		})
	}
}

func TestDefragBesideWriters(t *testing.T) {
	m := newImage(t, stack.Options{})
	m.age(imageSize / block)
	ctx, stop := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()
	var passes atomic.Int64
	wg.Go(func() {
		for ; ctx.Err() == nil; passes.Add(1) {
			if _, err := m.Upkeep.GC(ctx, upkeep.GCOptions{SkipDelay: true, Defrag: true}); err != nil && ctx.Err() == nil {
				t.Error(err)
			}
		}
	})
	for i := 0; (i < 30 || passes.Load() < 5 || m.Upkeep.Progress().Defragged == 0) && !t.Failed(); i++ {
		at := m.rng.IntN(imageSize - 64*block)
		for n := range 12 {
			m.write(at+n*5000, random(m.rng.Uint64(), 1+m.rng.IntN(block)))
		}
		if m.sync(); i%5 == 0 {
			m.punch(m.rng.IntN(imageSize-block), block)
		}
		m.reads(m.f, m.want)
	}
	stop()
	wg.Wait()
	m.reads(m.f, m.want)
	m.CheckClean(t)
}

func TestDefragPowerCut(t *testing.T) {
	disk := osfstest.NewMem(osfstest.MemOptions{})
	m := newImage(t, stack.Options{FS: disk})
	m.age(100)
	var cuts []*osfstest.Mem
	cut := func() { cuts = append(cuts, disk.CrashClone(m.rng, osfstest.AnyCrash(m.rng))) }
	m.beforeSwap, m.afterSwap = cut, cut
	m.defrag()
	if cut(); len(cuts) < 3 {
		t.Fatal("nothing was swapped")
	}
	for _, left := range cuts {
		s, err := stack.Open(stack.Options{FS: left, Cipher: m.Cipher})
		m.ok(err)
		_, err = s.Upkeep.GC(t.Context(), upkeep.GCOptions{SkipDelay: true, Defrag: true})
		m.ok(err)
		f, err := s.Local.Open(t.Context(), fsapi.Root, m.ino, vfs.OpenRead)
		m.ok(err)
		m.reads(f, m.want)
		s.CheckClean(t)
		m.ok(s.Close())
	}
}

// later is the step of Run after some time, with the job that it starts. It returns the bytes written.
func (m *image) later(d time.Duration) uint64 {
	m.t.Helper()
	m.clock.Advance(d)
	had := m.Upkeep.Progress().Defragged
	ctx, stop := context.WithCancel(m.t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()
	wg.Go(func() { m.Upkeep.Runner.Run(ctx) })
	m.ok(m.Upkeep.DefragDue(ctx))
	jobs, err := m.Upkeep.Runner.Jobs(ctx)
	m.ok(err)
	for _, j := range jobs {
		if j, err = m.Upkeep.Runner.Wait(ctx, j.ID); err != nil || j.State != job.Done {
			m.t.Fatalf("%+v: %v", j, err)
		}
	}
	return m.Upkeep.Progress().Defragged - had
}

func TestDefragByItself(t *testing.T) {
	t.Run("waits for quiet, over a restart", func(t *testing.T) {
		m := newImage(t, stack.Options{})
		m.age(100)
		m.later(9 * time.Minute)
		m.age(1)
		if n := m.later(5 * time.Minute); n != 0 {
			t.Errorf("%d bytes were rewritten of a busy file", n)
		}
		m.ok(m.Restart())
		if m.later(6*time.Minute) == 0 || len(m.marks()) > 0 {
			t.Errorf("a quiet file was not rewritten: %+v", m.marks())
		}
	})
	t.Run("frees the space of a file that is never quiet", func(t *testing.T) {
		m := newImage(t, stack.Options{})
		m.age(imageSize / block)
		m.clock.Advance(25 * time.Hour)
		m.age(1)
		if m.later(time.Second) == 0 {
			t.Error("nothing was rewritten")
		}
	})
	t.Run("finds what an earlier release wrote", func(t *testing.T) {
		m := newImage(t, stack.Options{})
		m.age(100)
		for _, mark := range m.marks() {
			m.ok(m.Meta.FinishFragmentMark(t.Context(), mark, false, time.Time{}))
		}
		if m.later(time.Minute)+m.later(11*time.Minute) == 0 {
			t.Error("nothing was rewritten")
		}
		m.reads(m.f, m.want)
	})
	t.Run("refuses other arguments", func(t *testing.T) {
		if _, err := newRig(t, 1).up.Runner.Start(t.Context(), upkeep.JobDefrag, []string{"/path"}, false); !errors.Is(err, fsapi.Invalid) {
			t.Error(err)
		}
	})
}
