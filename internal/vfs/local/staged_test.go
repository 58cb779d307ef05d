package local_test

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// away is bytes that another machine has.
type away struct {
	data  []byte
	lost  error
	asked func() // nil: nothing is called when somebody reads
	ended atomic.Bool
}

func (a *away) ReadAt(_ context.Context, p []byte, off int64) error {
	if a.asked != nil {
		a.asked()
	}
	copy(p, a.data[off:])
	return a.lost
}

func (a *away) Done() { a.ended.Store(true) }

// hold writes data, which stays away, to the end of a file.
func (r *rig) hold(f vfs.File, data []byte, off int64) *away {
	r.Helper()
	a := &away{data: data}
	r.holdAs(f, a, off)
	return a
}

func (r *rig) holdAs(f vfs.File, a *away, off int64) {
	r.Helper()
	_, ok, err := r.fs.StageWrite(r.ctx, fsapi.Root, f.Ino(), false, vfs.StagedWrite{Off: off, N: int64(len(a.data)), Bytes: a})
	r.ok(err)
	if !ok {
		r.Fatalf("the bytes from %d on must be sent", off)
	}
}

// storeAway is local.Options.StoreStaged for what hold wrote.
func (r *rig) storeAway(ctx context.Context, vol fsapi.VolumeID, c blob.Class, parts []vfs.StagedRange) (*fsapi.StoredData, error) {
	b := r.blob.NewBatch(ctx, vol, c)
	defer b.Abort()
	for _, p := range parts {
		if _, err := b.Add(ctx, p.Ino, p.Off, p.Bytes.(*away).data[p.DataOff:][:p.N], false); err != nil {
			return nil, err
		}
	}
	return b.Finish(ctx, blob.Segment)
}

// TestHeldAfterCut: a file is cut, and written on from there, while what is before that is being stored. What was written last stays.
func TestHeldAfterCut(t *testing.T) {
	var r *rig
	r = newRig(t, rigOptions{options: func(o *local.Options) {
		o.StoreStaged = func(ctx context.Context, vol fsapi.VolumeID, c blob.Class, parts []vfs.StagedRange) (*fsapi.StoredData, error) {
			return r.storeAway(ctx, vol, c, parts)
		}
	}})
	const mib = 1 << 20
	first, second, third := noise(1, 2*mib), noise(2, mib), noise(3, mib)
	f := r.create("f")
	r.write(f, first, 0)
	r.hold(f, second, 2*mib)
	var once atomic.Bool
	r.drive.Fail = func(string, string) error {
		if !once.Swap(true) {
			r.ok(f.Truncate(r.ctx, 2*mib+mib/2))
			r.hold(f, third, 2*mib+mib/2)
		}
		return nil
	}
	want := bytes.Join([][]byte{first, second[:mib/2], third}, nil)
	for range 2 {
		r.ok(f.Sync(r.ctx, false))
		r.wants(f, want)
	}
	if !once.Load() {
		t.Error("nothing was cut")
	}
	r.ok(f.Close())
}

// TestHeldLost: the machine that has the end of a file is gone, and so is who wrote it. Others find what there was before, and no error.
func TestHeldLost(t *testing.T) {
	r := newRig(t, rigOptions{})
	f := r.create("f")
	r.write(f, []byte("first"), 0)
	r.ok(f.Sync(r.ctx, false))
	c := fsapi.Root
	writer := *c
	writer.Call.Session = 7
	a := &away{data: []byte("second"), lost: fsapi.Errorf(fsapi.Lost, "it is gone")}
	writer.Call.Write.Seq = 1
	if _, ok, err := r.fs.StageWrite(r.ctx, &writer, f.Ino(), false, vfs.StagedWrite{Off: 5, N: 6, Bytes: a}); err != nil || !ok {
		t.Fatal(ok, err)
	}
	r.wants(f, []byte("first"))
	if !a.ended.Load() {
		t.Error("it is waited for still")
	}
	r.ok(f.Close())
}

// TestHeldWhereDrivesHang: a machine does not come to an end with storing what it has. It is stored by way of this one.
func TestHeldWhereDrivesHang(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, rigOptions{options: func(o *local.Options) {
			o.StoreStaged = func(ctx context.Context, _ fsapi.VolumeID, _ blob.Class, _ []vfs.StagedRange) (*fsapi.StoredData, error) {
				<-ctx.Done()
				return nil, ctx.Err()
			}
		}})
		f := r.create("f")
		want := noise(1, 1<<20)
		r.hold(f, want, 0)
		r.ok(f.Sync(r.ctx, false))
		r.wants(f, want)
		r.ok(f.Close())
	})
}

// TestHeldWithoutEnd: a program writes on and on to the end of a file. Others that sync it, or write to its beginning, come to an end.
func TestHeldWithoutEnd(t *testing.T) {
	for name, do := range map[string]func(r *rig, f vfs.File){
		"sync":  func(r *rig, f vfs.File) { r.ok(f.Sync(r.ctx, false)) },
		"write": func(r *rig, f vfs.File) { r.write(f, []byte("new"), 0) },
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, rigOptions{options: idle})
			f := r.create("f")
			const most = 1000
			var n atomic.Int64
			var more func()
			more = func() {
				if n := n.Add(1); n <= most {
					r.holdAs(f, &away{data: []byte("next"), asked: more}, 4*(n-1))
				}
			}
			more()
			do(r, f)
			if n.Swap(most) >= most {
				t.Error("it ended when nothing more was written")
			}
			r.ok(f.Close())
		})
	}
}

// TestHeldAnywhere mixes writes whose bytes stay away, at any offset and over each other, with writes that are sent, cuts and
// syncs. The file always reads as written, whether its parts are stored from where they are or fetched, and none is kept.
func TestHeldAnywhere(t *testing.T) {
	for seed := range uint64(8) {
		rnd, calls := rand.New(rand.NewPCG(seed, 1)), 0
		var r *rig
		r = newRig(t, rigOptions{options: func(o *local.Options) {
			idle(o)
			o.SegmentBytes = 128 << 10
			o.StoreStaged = func(ctx context.Context, vol fsapi.VolumeID, c blob.Class, parts []vfs.StagedRange) (*fsapi.StoredData, error) {
				if calls++; calls%3 == 0 {
					return nil, fsapi.Errorf(fsapi.NoDevice, "the node is away")
				}
				return r.storeAway(ctx, vol, c, parts)
			}
		}})
		f := r.create("f")
		var want []byte
		var held []*away
		resize := func(n int) { want = append(want, make([]byte, max(n-len(want), 0))...)[:n] }
		for step := range uint64(200) {
			off, data := rnd.IntN(400<<10), noise(step, 1+rnd.IntN(40<<10))
			switch what := rnd.IntN(20); what {
			case 0:
				r.ok(f.Sync(r.ctx, false))
			case 1:
				r.ok(f.Truncate(r.ctx, int64(off)))
				resize(off)
			default:
				a, ok := &away{data: data}, false
				if what > 4 {
					var err error
					_, ok, err = r.fs.StageWrite(r.ctx, fsapi.Root, f.Ino(), false, vfs.StagedWrite{Off: int64(off), N: int64(len(data)), Bytes: a})
					r.ok(err)
				}
				if ok {
					held = append(held, a)
				} else {
					r.write(f, data, int64(off))
				}
				resize(max(len(want), off+len(data)))
				copy(want[off:], data)
				if at, err := f.Seek(r.ctx, int64(off), true); err != nil || at < int64(off+len(data)) {
					t.Fatalf("seed %d: a hole at %d, in what was written from %d: %v", seed, at, off, err)
				}
			}
			r.wants(f, want)
		}
		r.ok(f.Sync(r.ctx, false))
		if len(held) < 50 || slices.ContainsFunc(held, func(a *away) bool { return !a.ended.Load() }) {
			t.Errorf("seed %d: of %d parts that were held, some are needed still", seed, len(held))
		}
		r.wants(f, want)
		r.ok(f.Close())
	}
}

// TestHeldOverwriteLost: a machine is gone with what was written into the middle of a file. The file is as it was, and fsync says so.
func TestHeldOverwriteLost(t *testing.T) {
	r := newRig(t, rigOptions{options: idle})
	f := r.create("f")
	r.write(f, []byte("what was synced"), 0)
	r.ok(f.Sync(r.ctx, false))
	r.holdAs(f, &away{data: []byte("WAS"), lost: fsapi.Errorf(fsapi.Lost, "it is gone")}, 5)
	r.fails(fsapi.Lost, f.Sync(r.ctx, false))
	r.wants(f, []byte("what was synced"))
	r.ok(f.Close())
}

// TestHeldTogether: files of one machine that are synced at the same time share a segment, and do not wait for another machine.
func TestHeldTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r *rig
		slow, back := &away{data: noise(99, 1<<20)}, make(chan struct{})
		r = newRig(t, rigOptions{options: func(o *local.Options) {
			idle(o)
			o.StoreStaged = func(ctx context.Context, vol fsapi.VolumeID, c blob.Class, parts []vfs.StagedRange) (*fsapi.StoredData, error) {
				if parts[0].Bytes == slow {
					<-back
				}
				return r.storeAway(ctx, vol, c, parts)
			}
		}})
		write := func(all *sync.WaitGroup, name string, node uint32, a *away) {
			f := r.create(name)
			_, _, err := r.fs.StageWrite(r.ctx, fsapi.Root, f.Ino(), false, vfs.StagedWrite{N: int64(len(a.data)), Node: node, Bytes: a})
			r.ok(err)
			all.Go(func() {
				r.ok(f.Sync(r.ctx, false))
				r.wants(f, a.data)
				r.ok(f.Close())
			})
		}
		var other, together sync.WaitGroup
		write(&other, "slow", 1, slow)
		for i := range uint64(8) {
			write(&together, fmt.Sprint(i), 2, &away{data: noise(i, 100<<10)})
		}
		together.Wait()
		if names := r.drive.Names(); len(names) != 1 {
			t.Errorf("segments: %v", names)
		}
		close(back)
		other.Wait()
	})
}
