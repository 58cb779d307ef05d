package local_test

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// claimRig is a volume with one file, and a client of NFSv4 whose door answers nothing.
type claimRig struct {
	*rig
	ino     fsapi.Ino
	holder  vfs.NFSClient
	wanted  chan struct{}
	evicted chan struct{}
}

func newClaimRig(t *testing.T, grace time.Duration) *claimRig {
	return newClaimRigWith(t, grace, rigOptions{})
}

func newClaimRigWith(t *testing.T, grace time.Duration, o rigOptions) *claimRig {
	r := &claimRig{rig: newRig(t, o), wanted: make(chan struct{}, 1), evicted: make(chan struct{})}
	f := r.create("f")
	r.ino = f.Ino()
	r.write(f, []byte("old"), 0)
	r.ok(f.Close())
	var err error
	r.holder, err = r.fs.Enroll(r.ctx, vfs.Enrollment{
		Client: 1, Grace: grace, Evict: func() { close(r.evicted) },
		OnConflict: func(fsapi.Ino) {
			select {
			case r.wanted <- struct{}{}:
			default:
			}
		},
	})
	r.ok(err)
	return r
}

func (r *claimRig) delegate(ino fsapi.Ino, t vfs.LockType) error {
	return r.holder.Claim(r.ctx, ino, vfs.Claim{Delegation: t}, false)
}

func (r *claimRig) use(c *fsapi.Cred, flags vfs.OpenFlags) error {
	f, err := r.fs.Open(r.ctx, c, r.ino, flags)
	if err != nil {
		return err
	}
	return f.Close()
}

// recalls starts a call, and returns when that waits for the holder.
func (r *claimRig) recalls(call func() error) <-chan error {
	r.Helper()
	done := make(chan error, 1)
	go func() { done <- call() }()
	select {
	case <-r.wanted:
	case err := <-done:
		r.Fatalf("the call did not wait: %v", err)
	}
	return done
}

func TestSilentHolderIsEvicted(t *testing.T) {
	t.Parallel()
	r := newClaimRig(t, time.Millisecond)
	r.ok(r.delegate(r.ino, vfs.LockWrite))
	r.ok(r.use(fsapi.Root, vfs.OpenRead))
	<-r.evicted
	r.fails(fsapi.Stale, r.holder.Claim(r.ctx, r.ino, vfs.Claim{Deny: rw}, false))
}

func TestCloseEndsRecall(t *testing.T) {
	r := newClaimRig(t, time.Hour)
	r.ok(r.delegate(r.ino, vfs.LockRead))
	done := r.recalls(func() error { return r.use(fsapi.Root, rw) })
	r.ok(r.fs.Close(r.ctx))
	r.fails(fsapi.Closed, <-done)
}

// A client that mounts two nodes has two caches.
func TestDelegationIsOfOneDoor(t *testing.T) {
	r := newClaimRig(t, time.Hour)
	elsewhere := &fsapi.Cred{Client: 1, Call: fsapi.Call{Session: 9}}
	f, err := r.fs.Open(r.ctx, elsewhere, r.ino, rw)
	r.ok(err)
	r.fails(fsapi.WouldBlock, r.delegate(r.ino, vfs.LockRead))
	r.ok(f.Close())
	r.ok(r.holder.Claim(r.ctx, r.ino, vfs.Claim{Deny: rw, Delegation: vfs.LockRead}, false))
	done := r.recalls(func() error { return r.use(elsewhere, rw) })
	r.ok(r.holder.Claim(r.ctx, r.ino, vfs.Claim{Deny: rw}, false))
	r.ok(<-done)
}

func TestClaimsAndSnapshots(t *testing.T) {
	r := newClaimRig(t, time.Hour)
	r.ok(r.holder.Claim(r.ctx, r.ino, vfs.Claim{Deny: rw, Delegation: vfs.LockWrite}, false))
	_, err := r.fs.CreateSnapshot(r.ctx, fsapi.Root, vfs.Snapshot{Name: "s"})
	r.ok(err)
	_, err = r.fs.Clone(r.ctx, fsapi.Root, "f", "copy", nil)
	r.ok(err)
	past, err := vfs.Walk(r.ctx, r.fs, fsapi.Root, vfs.VirtualName+"/snapshots/s/f", false)
	r.ok(err)
	r.fails(fsapi.WouldBlock, r.delegate(past.Ino, vfs.LockRead))
	if len(r.wanted) > 0 {
		t.Fatal("a snapshot has recalled the delegation")
	}

	f, err := r.fs.Open(r.ctx, &fsapi.Cred{Client: 1}, r.ino, rw)
	r.ok(err)
	r.write(f, []byte("new"), 0)
	done := r.recalls(func() error {
		_, err := r.fs.RestoreSnapshot(r.ctx, fsapi.Root, local.RestoreRequest{Snapshot: "s"}, nil)
		return err
	})
	r.write(f, []byte("newer"), 0)
	r.ok(r.holder.Claim(r.ctx, r.ino, vfs.Claim{Deny: rw}, false))
	r.ok(<-done)
	r.wants(f, []byte("old"))
	r.ok(f.Close())
}

func TestFrozenVolumeDelegatesNothing(t *testing.T) {
	r := newClaimRig(t, time.Hour)
	r.ok(r.delegate(r.ino, vfs.LockRead))
	r.ok(r.fs.Freeze(r.ctx))
	<-r.wanted
	r.ok(r.delegate(r.ino, vfs.LockNone))
	r.fails(fsapi.WouldBlock, r.delegate(r.ino, vfs.LockRead))
}

// A move waits until the volume has no delegations. A busy client must not put that off for ever.
func TestRecallForAMoveStopsDelegating(t *testing.T) {
	now := &clocktest.Skewed{}
	r := newClaimRigWith(t, time.Hour, rigOptions{clock: now})
	r.ok(r.delegate(r.ino, vfs.LockRead))
	r.fs.NFSClients().Claims()[0].Recall()
	<-r.wanted
	r.ok(r.delegate(r.ino, vfs.LockNone))
	r.fails(fsapi.WouldBlock, r.delegate(r.ino, vfs.LockRead))
	now.SetOffset(time.Minute) // the move was cancelled
	r.ok(r.delegate(r.ino, vfs.LockRead))
}

// A session that comes back neither waits nor is refused, but its locks wait.
func TestReopenUnderClaim(t *testing.T) {
	r := newClaimRig(t, time.Hour)
	r.ok(r.holder.Claim(r.ctx, r.ino, vfs.Claim{Deny: rw, Delegation: vfs.LockWrite}, false))
	f, err := r.fs.Reopen(r.ctx, fsapi.Root, r.ino, vfs.OpenRead)
	r.ok(err)
	<-r.wanted
	done := r.recalls(func() error { return f.SetLock(r.ctx, vfs.Lock{Type: vfs.LockRead}, false) })
	r.ok(r.delegate(r.ino, vfs.LockNone))
	r.ok(errors.Join(<-done, f.Close()))
}

// What a session may write again is made durable before another's cache may rely on it (D12).
func TestDelegationSettlesSessions(t *testing.T) {
	r := newClaimRig(t, time.Hour)
	f, err := r.fs.Open(r.ctx, &fsapi.Cred{Call: fsapi.Call{Session: 9}}, r.ino, rw)
	r.ok(err)
	_, _, err = vfs.Mutate(r.ctx, f, &vfs.Mutation{Kind: vfs.MutateWrite, Call: fsapi.Call{Write: fsapi.WriteSeq{Seq: 1, AckedBelow: 1}}, Data: []byte("new")})
	r.ok(errors.Join(err, f.Close(), r.delegate(r.ino, vfs.LockRead)))
	landed, err := r.fs.AppliedWrites(r.ctx, 9, r.ino)
	if r.ok(err); !landed.Has(1) {
		t.Fatal("the session may repeat its write")
	}
}

func TestDenyIsAtomicWithOpens(t *testing.T) {
	r := newClaimRig(t, time.Hour)
	var writers atomic.Int32
	var stop atomic.Bool
	var all sync.WaitGroup
	defer all.Wait()
	defer stop.Store(true)
	all.Go(func() {
		for !stop.Load() {
			if f, err := r.fs.Open(r.ctx, fsapi.Root, r.ino, rw); err == nil {
				writers.Add(1)
				_, _ = f.Attr(r.ctx)
				writers.Add(-1)
				_ = f.Close()
			}
		}
	})
	for range 5000 {
		if r.holder.Claim(r.ctx, r.ino, vfs.Claim{Deny: vfs.OpenWrite}, false) == nil && writers.Load() > 0 {
			t.Fatal("the file is open for writing under a share reservation")
		}
		r.ok(r.holder.Claim(r.ctx, r.ino, vfs.Claim{}, false))
	}
}
