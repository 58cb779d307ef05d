package drives

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/test/harness"
)

// claimRig is a store with a drive beside its main one.
type claimRig struct {
	t   *testing.T
	cfg config.Config
	nas string // where the drive is
	id  fsapi.DriveID
}

func newClaimRig(t *testing.T) *claimRig {
	root := t.TempDir()
	r := &claimRig{t: t, cfg: config.Default(), nas: filepath.Join(root, "nas")}
	r.cfg.Data.Dir = filepath.Join(root, "data")
	r.cfg.Drives = []config.Drive{{Name: "disk", Path: filepath.Join(root, "disk"), Tier: "hot"}, {Name: "nas", Path: r.nas, Tier: "cold"}}
	r.open(func(n *rig) { r.id = n.Table.ByName("nas") })
	return r
}

// open opens the store, as a server does, and closes it after fn.
func (r *claimRig) open(fn func(n *rig)) {
	r.t.Helper()
	n, err := openRig(r.t.Context(), r.cfg)
	r.must(err)
	fn(n)
	r.must(n.Close(context.Background()))
}

func (r *claimRig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// wantWritable requires that the store is writable, or else that it is held with advice.
func (r *claimRig) wantWritable(n *rig, want bool) {
	r.t.Helper()
	_, err := n.Table.Set.Drive(r.id)
	r.must(err)
	hold := n.Table.Guard.hold
	if (hold == nil) != want {
		r.t.Fatalf("the store writes: %t, want %t (%+v)", hold == nil, want, hold)
	}
	if !want && !strings.Contains(hold.Advice(), "strake drive set nas --take-over") {
		r.t.Errorf("it is refused so: %v", n.Table.Guard.Refusal())
	}
}

func (r *claimRig) owner() identity.Owner {
	r.t.Helper()
	o, err := dir.ReadOwner(osfs.OS{}, r.nas)
	r.must(err)
	return o
}

// mark writes another incarnation of the store to the drive. Zero imitates a release without
// incarnations.
func (r *claimRig) mark(i identity.Incarnation) {
	r.t.Helper()
	o := r.owner()
	o.Incarnation = i
	r.must(os.WriteFile(filepath.Join(r.nas, ".strake", "owner"), identity.AppendOwner(nil, o), 0o600))
}

// whileUnplugged runs fn with the drive unreachable.
func (r *claimRig) whileUnplugged(fn func()) {
	r.t.Helper()
	r.must(os.Rename(r.nas, r.nas+"-away"))
	fn()
	r.must(os.Rename(r.nas+"-away", r.nas))
}

// TestClaims: a drive belongs to the store that marked it last, across outages and crashes.
func TestClaims(t *testing.T) {
	harness.Slow(t)
	r := newClaimRig(t)
	first := r.owner().Incarnation
	if first == (identity.Incarnation{}) {
		t.Fatal("the drive was not marked")
	}
	r.whileUnplugged(func() {
		for range 2 {
			r.open(func(n *rig) {
				if _, err := n.Table.Set.Drive(r.id); err == nil {
					t.Error("an unplugged drive is open")
				}
			})
		}
	})
	if r.owner().Incarnation != first {
		t.Fatal("an unplugged drive was marked")
	}
	r.open(func(n *rig) {
		r.wantWritable(n, true)
		if got := r.owner().Incarnation; got != n.o.Incarnation || got == first {
			t.Errorf("it is marked with %v", got)
		}
		// A crash between the record and the mark.
		r.must(n.claimHook(n.Table.recs[r.id], identity.NewIncarnation(), false)(t.Context(), r.owner()))
	})
	r.open(func(n *rig) { r.wantWritable(n, true) })

	// A copy of the store claimed it last.
	r.mark(identity.NewIncarnation())
	copied := r.owner()
	r.open(func(n *rig) {
		r.wantWritable(n, false)
		if r.owner() != copied {
			t.Error("a drive that was refused is marked")
		}
		_, err := n.set(t.Context(), api.DriveSet{Name: "nas", TakeOver: true})
		r.must(err)
	})
	r.open(func(n *rig) { // as the server restarts
		r.wantWritable(n, true)
		if got := r.owner().Incarnation; got != n.o.Incarnation {
			t.Errorf("it was taken over with the incarnation %v", got)
		}
	})
	r.open(func(n *rig) { r.wantWritable(n, true) })

	// The drive is removed, and added again.
	r.open(func(n *rig) {
		_, err := n.Forget(t.Context(), r.id)
		r.must(err)
		if _, err := n.claims.get(t.Context(), r.id); !errors.Is(err, fsapi.NotExist) {
			t.Errorf("the record of its claim: %v", err)
		}
	})
	r.open(func(n *rig) { // not by itself, though it is configured
		if n.Table.Recorded(r.id) {
			t.Error("a drive that was removed is back")
		}
		_, err := n.Add(t.Context(), api.DriveAdd{Name: "nas", Path: r.nas, Tier: "cold"})
		r.must(err)
		r.wantWritable(n, true)
	})
	r.open(func(n *rig) { r.wantWritable(n, true) })
}

// TestClaimOfOlderRelease: a drive without an incarnation is accepted by metadata without a claim
// record. Once it is marked, such metadata is an older copy, and is held.
func TestClaimOfOlderRelease(t *testing.T) {
	harness.Slow(t)
	r := newClaimRig(t)
	older := func() {
		r.open(func(n *rig) { r.must(n.claims.drop(t.Context(), r.id)) })
	}
	older()
	r.mark(identity.Incarnation{})
	r.open(func(n *rig) { r.wantWritable(n, true) })
	if r.owner().Incarnation == (identity.Incarnation{}) {
		t.Error("it was not marked")
	}
	r.open(func(n *rig) { r.wantWritable(n, true) })
	older()
	r.open(func(n *rig) { r.wantWritable(n, false) })
}

// TestClaimsAfterRestore: restored metadata takes each drive over once, an unreachable one when it
// returns.
func TestClaimsAfterRestore(t *testing.T) {
	harness.Slow(t)
	r := newClaimRig(t)
	restored := func() { r.open(func(n *rig) { r.must(ResetClaims(t.Context(), n.o.Engine)) }) }
	restored()
	r.mark(identity.NewIncarnation())
	r.open(func(n *rig) {
		r.wantWritable(n, true)
		if !n.Restored {
			t.Error("the copies of the metadata go on")
		}
	})
	r.mark(identity.NewIncarnation())
	r.open(func(n *rig) { r.wantWritable(n, false) })

	restored()
	r.whileUnplugged(func() { r.open(func(*rig) {}) })
	r.mark(identity.NewIncarnation())
	r.open(func(n *rig) { r.wantWritable(n, true) })
	r.mark(identity.NewIncarnation())
	r.open(func(n *rig) {
		r.wantWritable(n, false)
		if n.Restored {
			t.Error("it is restored for ever")
		}
	})
}

// TestDecodeClaim: damaged records and newer formats are errors.
func TestDecodeClaim(t *testing.T) {
	good := `{"form":1,"now":"0123456789abcdef0123456789abcdef"}`
	if c, err := decodeClaim([]byte(good)); err != nil || !c.knows(identity.Incarnation{0x01, 0x23, 0x45, 0x67, 0x89, 0xab, 0xcd, 0xef, 0x01, 0x23, 0x45, 0x67, 0x89, 0xab, 0xcd, 0xef}) || !c.knows(identity.Incarnation{}) || c.knows(identity.Incarnation{1}) {
		t.Errorf("%+v, %v", c, err)
	}
	for text, want := range map[string]fsapi.Kind{
		"": fsapi.Corrupt, `{"form":1,"now":"0123"}`: fsapi.Corrupt, `{"form":1,"was":"0123456789ABCDEF0123456789ABCDEF"}`: fsapi.Corrupt, `{"form":2}`: fsapi.NotSupported,
	} {
		if _, err := decodeClaim([]byte(text)); fsapi.KindOf(err) != want {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestFailedTakeoverKeepsTheDrive(t *testing.T) {
	r := newClaimRig(t)
	r.open(func(n *rig) {
		r.whileUnplugged(func() {
			if _, err := n.set(t.Context(), api.DriveSet{Name: "nas", TakeOver: true}); err == nil {
				t.Error("an unplugged drive was taken over")
			}
		})
		if !n.Table.Recorded(r.id) {
			t.Error("the drive is no longer listed")
		}
	})
}

// TestBackupGuard: no metadata backup begins on a drive that another copy of the store took over.
func TestBackupGuard(t *testing.T) {
	r := newClaimRig(t)
	r.open(func(n *rig) {
		d, err := n.Table.Set.Drive(r.id)
		r.must(err)
		w, err := d.Create(t.Context(), "meta/b/x", 0)
		r.must(err)
		w.Abort()
		r.mark(identity.NewIncarnation())
		if _, err := d.Create(t.Context(), "meta/b/x", 0); !errors.Is(err, fsapi.NoDevice) {
			t.Errorf("begun: %v", err)
		}
	})
}
