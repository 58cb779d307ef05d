package daemon

import (
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// An operator sees what a client of NFSv4 holds, takes it back, and can delete the client's volume.
func TestHoldersForOperators(t *testing.T) {
	t.Parallel()
	r, ctx := newRevokeRig(t), t.Context()
	table := r.s.store.Volumes
	r.must(table.Create(ctx, "other", "", "", "", meta.Quota{}))
	v, err := table.Get("other")
	r.must(err)
	evicted := make(chan struct{}, 1)
	e := vfs.Enrollment{Client: 7, Name: "10.0.0.7", Grace: time.Hour, Evict: func() { evicted <- struct{}{} }}
	enroll := func() vfs.NFSClient {
		h, err := v.Local.Enroll(ctx, e)
		r.must(err)
		return h
	}
	lists := func(kinds ...string) {
		t.Helper()
		list, err := client.Call[api.Locks](ctx, client.Dial(r.rest, r.admin, ""), http.MethodGet, "/v1/admin/locks", api.Named{})
		r.must(err)
		if !slices.EqualFunc(list.Locks, kinds, func(l api.Lock, kind string) bool { return l.Kind == kind && l.Door == "nfs4" && l.Client == e.Name }) {
			t.Fatalf("listed %+v, want %q", list.Locks, kinds)
		}
	}
	h, cred := enroll(), &fsapi.Cred{Client: e.Client}
	a, err := v.Local.Mknod(ctx, cred, fsapi.RootIno, "f", vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o644})
	r.must(err)
	r.must(h.Claim(ctx, a.Ino, vfs.Claim{Deny: vfs.OpenWrite, Delegation: vfs.LockRead}, false))
	if err := v.RefuseUsers(ctx, r.s.store.Sessions.Load(), 1); fsapi.KindOf(err) != fsapi.Busy {
		t.Errorf("a move with a share reservation: %v", err)
	}
	f, err := v.Local.Open(ctx, cred, a.Ino, vfs.OpenRead)
	r.must(err)
	r.must(f.SetLock(ctx, vfs.Lock{Owner: vfs.LockOwner{Door: "nfs4"}, Type: vfs.LockRead}, false))
	lists("", api.LockDelegation, api.LockShare)
	if got := command[api.LocksFreed](r, r.admin, "locks/free", api.Named{Name: e.Name}); got.Freed != 2 {
		t.Errorf("freed %d", got.Freed)
	}
	<-evicted
	r.must(f.Flush(ctx, vfs.LockOwner{Door: "nfs4"}))
	r.must(f.Close())
	lists()

	enroll().Abandon()
	lists(api.LockGrace)
	first, err := table.Get("")
	r.must(err)
	r.must(first.Local.ReclaimComplete(ctx, e))
	lists()

	enroll()
	r.must(table.Delete(ctx, "other"))
	<-evicted
	r.must(table.ReclaimDeleted(ctx))
	r.must(r.s.store.Meta.Settings(ctx, "nfs4/", func(name string, _ []byte) bool {
		t.Errorf("%s outlasts its volume", name)
		return true
	}))
}
