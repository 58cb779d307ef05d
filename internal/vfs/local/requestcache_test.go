package local_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// countdownEngine commits only so many more transactions. A power cut leaves such a prefix of the log.
type countdownEngine struct {
	kv.Engine
	left atomic.Int64
}

func (e *countdownEngine) Update(ctx context.Context, o kv.UpdateOptions, fn func(kv.Tx) error) (kv.Seq, error) {
	if e.left.Add(-1) < 0 {
		return 0, fsapi.Errorf(fsapi.Fenced, "the power is off")
	}
	return e.Engine.Update(ctx, o, fn)
}

// request calls change as the superuser with a request, or only asks for its stored result.
func (r *rig) request(slot, id string, replay bool, change func(*fsapi.Cred) (fsapi.Attr, error)) (fsapi.Attr, error) {
	q := fsapi.RequestID{Slot: slot, ID: id}
	if replay {
		return r.fs.CachedResult(r.ctx, q)
	}
	return change(&fsapi.Cred{Call: fsapi.Call{Request: q}})
}

// requestCase is a change in /b, which has the file f with the attribute user.a, and the directories d and gone.
type requestCase struct {
	name string
	do   func(ctx context.Context, fs *local.FS, root *fsapi.Cred, b, f fsapi.Ino) (fsapi.Attr, error)
	// made reports whether all of the change is there.
	made func(r *rig, f fsapi.Ino) bool
}

func (r *rig) exists(path string) bool {
	_, err := vfs.Walk(r.ctx, r.fs, fsapi.Root, path, false)
	return err == nil
}

func requestCases() []requestCase {
	type in = fsapi.Ino
	root, none := fsapi.Root, fsapi.Attr{}
	has := func(path string, want bool) func(*rig, in) bool {
		return func(r *rig, _ in) bool { return r.exists(path) == want }
	}
	xattr := func(name string, want bool) func(*rig, in) bool {
		return func(r *rig, f in) bool {
			_, err := r.fs.Getxattr(r.ctx, root, f, name)
			return (err == nil) == want
		}
	}
	mknod := func(name string, t fsapi.FileType) requestCase {
		return requestCase{"make " + name, func(ctx context.Context, fs *local.FS, root *fsapi.Cred, b, _ in) (fsapi.Attr, error) {
			return fs.Mknod(ctx, root, b, name, vfs.NewNode{Type: t})
		}, has("/b/"+name, true)}
	}
	setattr := func(name string, mode uint32, size *int64) requestCase {
		return requestCase{name, func(ctx context.Context, fs *local.FS, root *fsapi.Cred, _, f in) (fsapi.Attr, error) {
			return fs.Setattr(ctx, root, f, vfs.SetAttr{Mode: &mode, Size: size})
		}, func(r *rig, _ in) bool {
			a := r.path("/b/f")
			retained := xattr(vfs.RetentionXattr, r.vol.Policy.Retention.On() && mode&0o222 == 0)
			return a.Mode == mode && (size == nil || a.Size == *size) && retained(r, a.Ino)
		}}
	}
	return []requestCase{
		mknod("new", fsapi.TypeRegular), mknod("gone", fsapi.TypeDirectory),
		setattr("chmod", 0o604, nil), setattr("chmod and truncate", 0o604, new(int64(2))), setattr("read-only", 0o444, nil),
		{"link", func(ctx context.Context, fs *local.FS, root *fsapi.Cred, b, f in) (fsapi.Attr, error) {
			return fs.Link(ctx, root, f, b, "l")
		}, has("/b/l", true)},
		{"unlink", func(ctx context.Context, fs *local.FS, root *fsapi.Cred, b, _ in) (fsapi.Attr, error) {
			return none, fs.Unlink(ctx, root, b, "f")
		}, has("/b/f", false)},
		{"rmdir", func(ctx context.Context, fs *local.FS, root *fsapi.Cred, b, _ in) (fsapi.Attr, error) {
			return none, fs.Rmdir(ctx, root, b, "d")
		}, has("/b/d", false)},
		{"rename", func(ctx context.Context, fs *local.FS, root *fsapi.Cred, b, _ in) (fsapi.Attr, error) {
			return none, fs.Rename(ctx, root, b, "f", b, "g", 0)
		}, has("/b/f", false)},
		{"rename to itself", func(ctx context.Context, fs *local.FS, root *fsapi.Cred, b, _ in) (fsapi.Attr, error) {
			return none, fs.Rename(ctx, root, b, "f", b, "f", 0)
		}, has("/b/f", true)},
		{"setxattr", func(ctx context.Context, fs *local.FS, root *fsapi.Cred, _, f in) (fsapi.Attr, error) {
			return none, fs.Setxattr(ctx, root, f, "user.b", nil, vfs.XattrCreate)
		}, xattr("user.b", true)},
		{"removexattr", func(ctx context.Context, fs *local.FS, root *fsapi.Cred, _, f in) (fsapi.Attr, error) {
			return none, fs.Removexattr(ctx, root, f, "user.a")
		}, xattr("user.a", false)},
	}
}

// TestRequestHappensOnce cuts the power after each transaction of each change, and repeats the request.
func TestRequestHappensOnce(t *testing.T) {
	for _, kind := range []string{"plain", "trash", "versions", "retention"} {
		for _, c := range requestCases() {
			t.Run(kind+"/"+c.name, func(t *testing.T) {
				for commits := int64(0); !repeatAfterCut(t, kind, c, commits); commits++ {
					if commits > 20 {
						t.Fatal("the change never succeeds")
					}
				}
			})
		}
	}
}

func requestRig(t *testing.T, kind string) (*rig, *countdownEngine) {
	inner, err := mem.Open(mem.Options{})
	if err != nil {
		t.Fatal(err)
	}
	e := &countdownEngine{Engine: inner}
	e.left.Store(1 << 40)
	r := newRig(t, rigOptions{engine: e, policy: func(p *policy.Policy) {
		switch kind {
		case "trash":
			p.Trash = policy.Default().Trash
		case "retention":
			p.Retention = policy.Retention{Mode: policy.Governance, Period: time.Hour, Grace: time.Hour}
		}
	}})
	b := r.quotaDir(fsapi.RootIno, "b", local.Quota{})
	if kind == "versions" {
		r.setxattr("/b", vfs.BucketXattr, `{"versioning":"Enabled"}`)
	}
	r.upload("/b/f", "text")
	r.setxattr("/b/f", "user.a", "1")
	r.quotaDir(b, "d", local.Quota{})
	gone := r.quotaDir(b, "gone", local.Quota{})
	r.upload("/b/gone/old", "text") // with versions, the directory stays for its history
	r.ok(r.fs.Unlink(r.ctx, fsapi.Root, gone, "old"))
	r.ok(r.fs.Rmdir(r.ctx, fsapi.Root, b, "gone"))
	return r, e
}

// repeatAfterCut reports whether the first call succeeded.
func repeatAfterCut(t *testing.T, kind string, c requestCase, commits int64) bool {
	r, e := requestRig(t, kind)
	b, f := r.path("/b").Ino, r.path("/b/f").Ino
	do := func(id string, replay bool) (fsapi.Attr, error) {
		return r.request("slot", id, replay, func(root *fsapi.Cred) (fsapi.Attr, error) { return c.do(r.ctx, r.fs, root, b, f) })
	}
	e.left.Store(commits)
	first, failed := do("1", false)
	e.left.Store(0)
	_ = r.fs.Close(r.ctx) // it can store nothing
	e.left.Store(1 << 40)
	var err error
	r.meta, err = meta.Open(r.ctx, e, meta.Options{})
	r.ok(err)
	r.open(nil)

	if _, err := do("1", true); failed == nil && err != nil || failed != nil && !errors.Is(err, vfs.ErrNotExecuted) {
		t.Fatalf("after %d commits, the call gave %v and its replay %v", commits, failed, err)
	}
	again, err := do("1", false)
	r.ok(err)
	if !c.made(r, f) || failed == nil && again.Ino != first.Ino {
		t.Fatalf("after %d commits and a repeat, the change is not there, or of inode %d for %d", commits, again.Ino, first.Ino)
	}
	was := r.path("/b").Change
	if last, err := do("1", false); err != nil || last != again || r.path("/b").Change != was {
		t.Fatalf("the second repeat: %v, %+v for %+v", err, last, again)
	}
	if _, err := do("2", true); !errors.Is(err, vfs.ErrNotExecuted) {
		t.Fatalf("the replay of another request: %v", err)
	}
	return failed == nil
}

func (r *rig) mkdirAs(slot, id string, replay bool, name string) (fsapi.Attr, error) {
	return r.request(slot, id, replay, func(root *fsapi.Cred) (fsapi.Attr, error) {
		return r.fs.Mknod(r.ctx, root, fsapi.RootIno, name, vfs.NewNode{Type: fsapi.TypeDirectory})
	})
}

func TestRequestsAtOnce(t *testing.T) {
	r := newRig(t, rigOptions{})
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() {
			if _, err := r.mkdirAs("slot", "1", false, "d"); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	made := r.path("/d")
	_, err := r.mkdirAs("slot", "2", false, "d")
	r.fails(fsapi.Exist, err)
	if _, err := r.mkdirAs("slot", "2", true, "d"); !errors.Is(err, vfs.ErrNotExecuted) {
		t.Errorf("the replay of a request that failed: %v", err)
	}
	r.ok(r.fs.Rmdir(r.ctx, fsapi.Root, fsapi.RootIno, "d"))
	if a, err := r.mkdirAs("slot", "1", true, "d"); err != nil || a.Ino != made.Ino || a.Type != made.Type || a.Nlink != 0 || r.exists("/d") {
		t.Errorf("the replay after its directory was removed: %+v, %v", a, err)
	}
}

func (r *rig) storesRequests(want int) {
	r.Helper()
	list, err := r.meta.Requests(r.ctx, r.vol.ID)
	if r.ok(err); len(list) != want {
		r.Fatalf("%d requests are stored, want %d", len(list), want)
	}
}

func TestRequestsExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, rigOptions{})
		for i, slot := range []string{"", "", "a", "a", "b"} {
			_, err := r.mkdirAs(slot, strconv.Itoa(i), false, fmt.Sprint("d", i))
			r.ok(err)
		}
		r.storesRequests(4)
		time.Sleep(10 * time.Minute)
		r.storesRequests(2)
		r.ok(r.fs.Close(r.ctx))
		time.Sleep(24 * time.Hour)
		r.open(nil)
		time.Sleep(58 * time.Minute)
		r.storesRequests(2)
		time.Sleep(4 * time.Minute)
		r.storesRequests(0)
	})
}

// Requests without a slot do not displace the older one of a slot.
func TestSlotOutlastsSlotless(t *testing.T) {
	from, r := newRig(t, rigOptions{}), newRig(t, rigOptions{})
	_, err := from.mkdirAs("slot", "1", false, "d")
	r.ok(err)
	_, err = from.mkdirAs("", "later", false, "e")
	r.ok(err)
	notes, err := from.meta.RequestRecords(r.ctx, from.vol.ID, nil, 10)
	r.ok(err)
	for i := len(notes); i < meta.MaxRequests; i++ {
		notes = append(notes, meta.ReplayRecord{Key: []byte{0, 0, byte(i >> 8), byte(i)}, Value: notes[1].Value})
	}
	r.ok(local.ImportRequests(r.ctx, r.fs, notes))
	_, err = r.mkdirAs("", "new", false, "f")
	r.ok(err)
	_, err = r.mkdirAs("slot", "1", true, "d")
	r.ok(err)
}

// TestRequestsAreBounded fills a volume's requests as a move from another group does.
func TestRequestsAreBounded(t *testing.T) {
	from, r := newRig(t, rigOptions{}), newRig(t, rigOptions{})
	_, err := from.mkdirAs("slot", "1", false, "d")
	r.ok(err)
	notes, err := from.meta.RequestRecords(r.ctx, from.vol.ID, nil, 10)
	r.ok(err)
	for i := 1; i < meta.MaxRequests; i++ { // damaged ones, which count as the oldest
		notes = append(notes, meta.ReplayRecord{Key: []byte{0, 0, byte(i >> 8), byte(i)}, Value: []byte{0xff}})
	}
	if _, err := r.mkdirAs("slot", "1", true, "d"); !errors.Is(err, vfs.ErrNotExecuted) {
		t.Fatalf("a replay before the move: %v", err)
	}
	r.ok(local.ImportRequests(r.ctx, r.fs, notes))
	for _, replay := range []bool{false, true} {
		for _, slot := range []string{"slot", "a", "b"} {
			_, err := r.mkdirAs(slot, "1", replay, slot)
			r.ok(err)
		}
	}
	if r.storesRequests(meta.MaxRequests); r.exists("/slot") {
		t.Error("a request was carried out again after the move")
	}
}
