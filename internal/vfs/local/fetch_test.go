package local_test

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

const (
	fetchBudget = 16 << 20
	fetchPart   = 256 << 10
	fetchFile   = 8 * fetchPart // too much for the journal
)

// fetching is a volume that must fetch all that is held.
func fetching(t *testing.T) *rig {
	return newRig(t, rigOptions{options: func(o *local.Options) { idle(o); o.MaxDirtyBytes = fetchBudget }})
}

// heldFile makes a file with the content noise(seed, fetchFile), which a machine has. asked is called for each part that is fetched.
func (r *rig) heldFile(seed uint64, machine uint32, asked func()) vfs.File {
	f, data := r.create(fmt.Sprint(seed)), noise(seed, fetchFile)
	for off := int64(0); off < fetchFile; off += fetchPart {
		part := vfs.StagedWrite{Off: off, N: fetchPart, Node: machine, Bytes: &away{data: data[off:][:fetchPart], asked: asked}}
		_, _, err := r.fs.StageWrite(r.ctx, fsapi.Root, f.Ino(), false, part)
		r.ok(err)
	}
	return f
}

// TestFetchKeepsToBudget: many machines sync far more than the budget at once, and all of it goes by way of this one.
func TestFetchKeepsToBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := fetching(t)
		var asked atomic.Int64
		var all sync.WaitGroup
		answer := make(chan struct{})
		for i := range uint64(16) {
			f := r.heldFile(i, uint32(i), func() { asked.Add(fetchPart); <-answer })
			all.Go(func() {
				r.ok(f.Sync(r.ctx, false))
				r.wants(f, noise(i, fetchFile))
				r.ok(f.Close())
			})
		}
		synctest.Wait()
		if n := asked.Load(); n == 0 || n > fetchBudget/2 {
			t.Errorf("%d bytes are on their way, with a budget of %d", n, fetchBudget)
		}
		close(answer)
		all.Wait()
	})
}

// TestFetchWhileOneHangs: a machine does not send what it has of many files. That of another is stored meanwhile.
func TestFetchWhileOneHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := fetching(t)
		var all sync.WaitGroup
		answer := make(chan struct{})
		for i := range uint64(6) {
			f := r.heldFile(i, 1, func() { <-answer })
			all.Go(func() {
				r.ok(f.Sync(r.ctx, false))
				r.ok(f.Close())
			})
		}
		synctest.Wait()
		f := r.heldFile(99, 2, nil)
		r.ok(f.Sync(r.ctx, false))
		r.ok(f.Close())
		close(answer)
		all.Wait()
	})
}

// TestFetchWhileDrivesFail: what cannot be stored stays with its machines once the budget is full, whether files are synced or
// written to. All of it is stored when the drives are back.
func TestFetchWhileDrivesFail(t *testing.T) {
	for name, do := range map[string]func(r *rig, f vfs.File, same []byte){
		"sync":  func(r *rig, f vfs.File, _ []byte) { r.fails(fsapi.IO, f.Sync(r.ctx, false)) },
		"write": func(r *rig, f vfs.File, same []byte) { _, _ = f.WriteAt(r.ctx, same, 0) },
	} {
		t.Run(name, func(t *testing.T) {
			budget := local.NewBudget(fetchBudget)
			r := newRig(t, rigOptions{options: func(o *local.Options) {
				if o.Budget = budget; name == "sync" { // a writer that finds no room waits for the next retry
					idle(o)
				}
			}})
			var back atomic.Bool
			r.drive.Fail = func(string, string) error {
				if back.Load() {
					return nil
				}
				return fsapi.Errorf(fsapi.IO, "the bucket is unreachable")
			}
			var files []vfs.File
			for i := range uint64(16) {
				files = append(files, r.heldFile(i, uint32(i), nil))
			}
			for i, f := range files {
				do(r, f, noise(uint64(i), 1))
			}
			if n := budget.Used(); n > fetchBudget*3/2 {
				t.Errorf("%d bytes are dirty, with a budget of %d", n, fetchBudget)
			}
			back.Store(true)
			for try := 0; r.fs.Syncfs(r.ctx) != nil; try++ { // the first may come to held files before it has made room
				if try == 3 {
					t.Fatal("write-back does not recover")
				}
			}
			for i, f := range files {
				r.wants(f, noise(uint64(i), fetchFile))
				_ = f.Close() // it may report the failure
			}
		})
	}
}
