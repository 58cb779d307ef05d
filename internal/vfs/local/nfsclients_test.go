package local_test

import (
	"bytes"
	"context"
	"errors"
	"math"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// testGrace is a duration that nothing but the grace periods of these tests waits for.
const testGrace = 777 * time.Second

// graceClock is the machine's, but that grace periods pass when the test says so.
type graceClock struct {
	mu  sync.Mutex
	due []chan time.Time
}

func (*graceClock) Now() time.Time { return time.Now() }

func (c *graceClock) After(d time.Duration) <-chan time.Time {
	if d != testGrace {
		return time.After(d)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	ch := make(chan time.Time, 1)
	c.due = append(c.due, ch)
	return ch
}

// graceRig is a volume with one file, and a client of NFSv4.
type graceRig struct {
	*rig
	time *graceClock
	ino  fsapi.Ino
	e    vfs.Enrollment
}

func newGraceRig(t *testing.T) *graceRig {
	r := &graceRig{time: &graceClock{}, e: vfs.Enrollment{Client: 7, Host: 1, BootVerifier: 1, Name: "10.0.0.7", Grace: testGrace}}
	r.rig = newRig(t, rigOptions{clock: r.time})
	a, err := r.fs.Mknod(r.ctx, fsapi.Root, fsapi.RootIno, "f", vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o666})
	r.ok(err)
	r.ino = a.Ino
	return r
}

func (r *graceRig) restart() {
	r.Helper()
	r.ok(r.fs.Close(r.ctx))
	r.open(nil)
}

// pass lets all grace periods expire.
func (r *graceRig) pass() {
	r.time.mu.Lock()
	for _, ch := range r.time.due {
		ch <- time.Time{}
	}
	r.time.due = nil
	r.time.mu.Unlock()
	for r.fs.Locks().HasReservations() {
		runtime.Gosched()
	}
}

func (r *graceRig) enroll(reclaiming bool) vfs.NFSClient {
	r.Helper()
	h, err := r.fs.Enroll(r.ctx, r.e)
	r.ok(err)
	if h.Reclaiming() != reclaiming {
		r.Fatalf("Reclaiming is %v", !reclaiming)
	}
	return h
}

// lock locks the file for a client, or for a local program if that is 0. The lock stays.
func (r *graceRig) lock(client fsapi.ClientID, reclaim, wait bool) error {
	f, err := r.fs.Open(r.ctx, &fsapi.Cred{Client: client}, r.ino, vfs.OpenRead|vfs.OpenWrite)
	if err != nil {
		return err
	}
	l := vfs.Lock{Owner: vfs.LockOwner{Door: "t", Owner: uint64(client)}, Type: vfs.LockWrite, End: math.MaxInt64, Reclaim: reclaim}
	return errors.Join(f.SetLock(r.ctx, l, wait), f.Close())
}

func (r *graceRig) is(err, want error) {
	r.Helper()
	if !errors.Is(err, want) {
		r.Fatalf("got %v, want %v", err, want)
	}
}

func (r *graceRig) records() (n int) {
	r.Helper()
	r.ok(r.meta.Settings(r.ctx, "nfs4/", func(string, []byte) bool { n++; return true }))
	return n
}

func TestReclaimAfterRestarts(t *testing.T) {
	r := newGraceRig(t)
	r.enroll(false)
	r.restart()
	r.is(r.lock(0, false, false), vfs.ErrGrace)
	r.restart()
	r.e.Recovering = true
	r.enroll(true)
	r.restart()
	h := r.enroll(true)
	deny := vfs.Claim{Deny: vfs.OpenWrite}
	r.is(h.Claim(r.ctx, r.ino, deny, false), vfs.ErrGrace)
	r.ok(h.Claim(r.ctx, r.ino, deny, true))
	r.ok(h.Claim(r.ctx, r.ino, vfs.Claim{}, false))
	r.is(r.lock(7, false, false), vfs.ErrGrace)
	r.ok(r.lock(7, true, false))
	r.ok(r.fs.ReclaimComplete(r.ctx, r.e))
	if h.Reclaiming() || r.fs.Locks().HasReservations() {
		t.Fatal("the grace period outlasts ReclaimComplete")
	}
	r.is(r.lock(7, true, false), vfs.ErrNoGrace)
	r.is(h.Claim(r.ctx, r.ino, deny, true), vfs.ErrNoGrace)
	r.ok(h.Withdraw(r.ctx))
	r.restart()
	r.ok(r.lock(0, false, false))
}

// The edge conditions of RFC 8881, 8.4.3: nobody reclaims what another may have had meanwhile.
func TestNoReclaimAfterGrace(t *testing.T) {
	for name, during := range map[string]func(*graceRig){
		"it does not come back": func(r *graceRig) {
			got := make(chan error)
			go func() { got <- r.lock(0, false, true) }()
			for !r.fs.HasLockWaiters(r.ino) {
				runtime.Gosched()
			}
			r.pass()
			if r.ok(<-got); r.records() != 0 {
				r.Fatal("a lock was granted while the record is stored")
			}
		},
		"it comes too late":  func(r *graceRig) { r.pass(); r.enroll(false) },
		"it does not finish": func(r *graceRig) { r.enroll(true); r.pass(); r.is(r.lock(7, true, false), vfs.ErrNoGrace) },
		"it was restarted":   func(r *graceRig) { r.e.BootVerifier++; r.enroll(false) },
		"it is freed": func(r *graceRig) {
			if _, known, err := r.fs.NFSClients().RevokeByName(r.ctx, r.e.Name); !known || err != nil {
				r.Fatal(known, err)
			}
		},
		"it completes at another door": func(r *graceRig) {
			r.ok(r.fs.ReclaimComplete(r.ctx, vfs.Enrollment{Client: 7, Host: 2, BootVerifier: 1, FormerHosts: []vfs.HostID{1}}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newGraceRig(t)
			r.enroll(false)
			r.restart()
			r.e.Recovering = true
			during(r)
			r.ok(r.lock(0, false, false))
			r.restart()
			r.ok(r.lock(0, false, false))
			r.enroll(false)
			r.ok(r.fs.ReclaimComplete(r.ctx, r.e)) // it knows what it has lost
			r.restart()
			r.enroll(true)
		})
	}
}

func TestClientChangesItsDoor(t *testing.T) {
	r := newGraceRig(t)
	var first vfs.NFSClient
	evicted := false
	r.e.Evict = func() {
		evicted = r.fs.Locks().HasReservations() && first.Withdraw(r.ctx) == nil
	}
	first = r.enroll(false)
	r.ok(first.Claim(r.ctx, r.ino, vfs.Claim{Delegation: vfs.LockWrite}, false))
	r.ok(r.lock(7, false, false))
	r.e.Host, r.e.FormerHosts, r.e.Evict = 2, []vfs.HostID{1}, nil
	second := r.enroll(true)
	if !evicted || r.records() != 1 || len(r.fs.Locks().Held())+len(r.fs.NFSClients().Claims()) != 0 {
		t.Fatalf("evicted in its grace period: %v; %d records, locks %v", evicted, r.records(), r.fs.Locks().Held())
	}
	first.Abandon()
	r.fails(fsapi.Stale, first.Claim(r.ctx, r.ino, vfs.Claim{Deny: vfs.OpenWrite}, true))
	r.ok(r.fs.ReclaimComplete(r.ctx, r.e))
	second.Abandon()
	if names := r.fs.NFSClients().NamesInGrace(); !slices.Equal(names, []string{r.e.Name}) {
		t.Fatalf("awaited: %v", names)
	}
	r.enroll(true)
}

func TestReclaimOfDelegation(t *testing.T) {
	r := newGraceRig(t)
	read := vfs.Claim{Delegation: vfs.LockRead}
	h := r.enroll(false)
	r.ok(h.Claim(r.ctx, r.ino, read, false))
	r.ok(r.lock(7, true, false)) // one that only its kernel knew
	r.restart()
	h = r.enroll(true)
	r.ok(h.Claim(r.ctx, r.ino, read, true))
	h.Abandon()
	f, err := r.fs.Open(r.ctx, fsapi.Root, r.ino, vfs.OpenWrite)
	r.ok(err)
	r.write(f, []byte("new"), 0)
	r.ok(f.Close())
	r.fails(fsapi.WouldBlock, r.enroll(true).Claim(r.ctx, r.ino, read, true))
}

// A delegation of a file that changed while its client was away stays lost after a further restart.
func TestOutdatedDelegationAfterRestarts(t *testing.T) {
	for _, back := range []bool{false, true} {
		r := newGraceRig(t)
		read := vfs.Claim{Delegation: vfs.LockRead}
		r.ok(r.enroll(false).Claim(r.ctx, r.ino, read, false))
		r.restart()
		f, err := r.fs.Open(r.ctx, fsapi.Root, r.ino, vfs.OpenWrite)
		r.ok(err)
		r.write(f, []byte("new"), 0)
		r.ok(f.Close())
		if back {
			r.enroll(true)
		}
		for stored := false; !stored; runtime.Gosched() {
			r.ok(r.meta.Settings(r.ctx, "nfs4/", func(_ string, v []byte) bool { stored = bytes.Contains(v, []byte(`"lost"`)); return true }))
		}
		r.restart()
		h := r.enroll(true)
		r.fails(fsapi.WouldBlock, h.Claim(r.ctx, r.ino, read, true))
		r.ok(r.fs.ReclaimComplete(r.ctx, r.e))
		r.ok(h.Claim(r.ctx, r.ino, read, false))
		r.restart()
		r.ok(r.enroll(true).Claim(r.ctx, r.ino, read, true))
	}
}

// A grace period that begins while others hold locks lets them weaken these, as SQLite does after each transaction.
func TestDowngradeInGrace(t *testing.T) {
	r := newGraceRig(t)
	f, err := r.fs.Open(r.ctx, fsapi.Root, r.ino, vfs.OpenRead|vfs.OpenWrite)
	r.ok(err)
	set := func(kind vfs.LockType, start, end int64) error {
		return f.SetLock(r.ctx, vfs.Lock{Owner: vfs.LockOwner{Door: "t"}, Type: kind, Start: start, End: end}, false)
	}
	r.ok(set(vfs.LockWrite, 0, 9))
	r.enroll(false).Abandon()
	r.ok(set(vfs.LockRead, 5, 9))
	r.ok(set(vfs.LockRead, 0, 9))
	r.is(set(vfs.LockRead, 0, 10), vfs.ErrGrace)
	r.is(set(vfs.LockWrite, 0, 9), vfs.ErrGrace)
	r.ok(f.Close())
}

func TestResume(t *testing.T) {
	r := newGraceRig(t)
	resume := func(arrived, reclaiming bool) {
		t.Helper()
		h, err := r.fs.NFSClients().Resume(r.ctx, r.e, arrived)
		if r.ok(err); h.Reclaiming() != reclaiming || r.fs.Locks().HasReservations() != reclaiming {
			t.Fatalf("Reclaiming: %v, reserved: %v", h.Reclaiming(), r.fs.Locks().HasReservations())
		}
		r.ok(h.Claim(r.ctx, r.ino, vfs.Claim{Deny: vfs.OpenWrite}, true))
		r.ok(r.lock(7, true, false))
	}
	_, err := r.fs.NFSClients().Resume(r.ctx, r.e, false)
	r.fails(fsapi.Stale, err)
	resume(true, false)
	r.restart()
	resume(false, false)
	resume(false, false)
	r.restart()
	r.enroll(true)
	r.restart()
	resume(false, true)
}

// Each reservation lasts on its own, and a reclaim passes all.
func TestReservationsOfBothVersions(t *testing.T) {
	r := newGraceRig(t)
	r.enroll(false).Abandon()
	r.fs.Locks().Reserve(nil)()
	r.is(r.lock(0, false, false), vfs.ErrGrace)
	release := r.fs.Locks().Reserve(nil)
	r.ok(r.lock(0, true, false))
	f, err := r.fs.Open(r.ctx, fsapi.Root, r.ino, vfs.OpenRead)
	r.ok(err)
	r.ok(errors.Join(f.Flush(r.ctx, vfs.LockOwner{Door: "t"}), f.Close())) // an owner may always have again what it holds
	r.ok(r.fs.ReclaimComplete(r.ctx, r.e))
	r.is(r.lock(0, false, false), vfs.ErrGrace)
	release()
	r.ok(r.lock(0, false, false))
}

func TestReclaimCompleteInAllVolumes(t *testing.T) {
	r := newGraceRig(t)
	r.enroll(false).Abandon()
	vol, err := r.meta.CreateVolume(r.ctx, meta.Volume{Name: "other", Policy: r.vol.Policy})
	r.ok(err)
	other, err := local.New(local.Options{Meta: r.meta, Blob: local.AdaptBlobStore(r.blob), Volume: vol.ID, OpenVolumes: func() []*local.FS { return []*local.FS{r.fs} }})
	r.ok(err)
	r.ok(errors.Join(other.ReclaimComplete(r.ctx, r.e), other.Close(context.Background())))
	r.ok(r.lock(0, false, false))
}

func TestWantedAndFreed(t *testing.T) {
	r := newGraceRig(t)
	wanted, evicted := make(chan fsapi.Ino), false
	r.e.OnConflict = func(ino fsapi.Ino) { wanted <- ino }
	r.e.Evict = func() { evicted = true }
	r.enroll(false)
	r.ok(r.lock(7, false, false))
	r.is(r.lock(0, false, false), fsapi.WouldBlock)
	f, err := r.fs.Open(r.ctx, fsapi.Root, r.ino, vfs.OpenRead)
	r.ok(err)
	l, err := f.GetLock(r.ctx, vfs.Lock{Type: vfs.LockRead})
	r.ok(errors.Join(err, f.Close()))
	if a, b := <-wanted, <-wanted; a != r.ino || b != r.ino || r.fs.NFSClients().LockOwnerName(r.ino, l.Owner) != r.e.Name {
		t.Fatalf("wanted %d and %d, held by %q", a, b, r.fs.NFSClients().LockOwnerName(r.ino, l.Owner))
	}
	n, _, err := r.fs.NFSClients().RevokeByName(r.ctx, r.e.Name)
	if r.ok(err); n != 1 || !evicted || r.records() != 0 || r.fs.Locks().HasReservations() {
		t.Fatalf("freed %d, evicted: %v, %d records", n, evicted, r.records())
	}
}

func TestUnreadableHolderRecord(t *testing.T) {
	r := newGraceRig(t)
	r.enroll(false)
	var name string
	r.ok(r.meta.Settings(r.ctx, "nfs4/", func(n string, _ []byte) bool { name = n; return false }))
	r.ok(r.meta.PutSetting(r.ctx, name, []byte("{")))
	r.restart()
	r.ok(r.lock(0, false, false))
	r.enroll(false)
}
