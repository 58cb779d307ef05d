package recovery

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

func (r *storeRig) restore(req RestoreRequest) RestoreResult {
	r.t.Helper()
	out, err := MetaRestore(r.t.Context(), openExisting, r.cfg, req, ignoreEvents)
	r.must(err)
	return out
}

// without unplugs a drive during fn.
func (r *storeRig) without(d config.Drive, fn func()) {
	r.must(os.Rename(d.Path, d.Path+".away"))
	fn()
	r.must(os.Rename(d.Path+".away", d.Path))
}

func (r *storeRig) create(n *store.Store, name string, xattrs map[string]string) {
	_, err := n.Meta.Update(r.t.Context(), 1, kv.UpdateOptions{}, func(tx *meta.Tx) error {
		root, err := tx.Inode(fsapi.RootIno)
		r.must(err)
		in, err := tx.Create(root, name, meta.NewInode{Type: fsapi.TypeRegular, Mode: 0o640})
		r.must(err)
		for name, value := range xattrs {
			r.must(tx.SetXattr(in, name, []byte(value)))
		}
		return nil
	})
	r.must(err)
}

// inspect calls fn with the file at a path.
func (r *storeRig) inspect(n *store.Store, path string, fn func(*meta.Tx, *meta.Inode)) {
	r.must(n.Meta.View(r.t.Context(), 1, func(tx *meta.Tx) error {
		in, err := tx.Inode(fsapi.RootIno)
		for name := range strings.SplitSeq(path[1:], "/") {
			r.must(err)
			in, err = tx.Lookup(in.Ino, name)
		}
		r.must(err)
		fn(tx, in)
		return nil
	}))
}

func TestRollbackKeepsDateCorrections(t *testing.T) {
	r := newStoreRig(t)
	r.serve(func(*store.Store) {})
	before := time.Now()
	r.serve(func(n *store.Store) { r.must(n.Meta.PutSetting(t.Context(), "age-history", []byte(`{"epoch":3}`))) })
	for _, req := range []RestoreRequest{{At: before}, {Undo: true}} {
		r.restore(req)
		r.serve(func(n *store.Store) {
			if got := n.Meta.Ages().Epoch; got != 3 {
				t.Errorf("the epoch is %d (undo: %v)", got, req.Undo)
			}
		})
	}
}

func TestRescuedCopyKeepsXattrs(t *testing.T) {
	r := newStoreRig(t)
	r.serve(func(*store.Store) {})
	r.restore(RestoreRequest{At: time.Now()})
	xattrs := map[string]string{"user.colour": "red", "system.posix_acl_access": "entries"}
	r.serve(func(n *store.Store) { r.create(n, "new", xattrs) })
	out := r.restore(RestoreRequest{Undo: true})
	r.open(func(n *store.Store) {
		r.inspect(n, out.RescuedTo+"/new", func(tx *meta.Tx, in *meta.Inode) {
			for name, want := range xattrs {
				if got, err := tx.Xattr(in.Ino, name); string(got) != want || in.Flags&meta.HasACL == 0 {
					t.Errorf("%s is %q (%v), with flags %b", name, got, err, in.Flags)
				}
			}
		})
	})
}

// Both histories revoke and create. The returned drive also has content that is newer than its own log.
func TestUndoMergesRevocations(t *testing.T) {
	r, ctx := newStoreRig(t), t.Context()
	create := func(n *store.Store, names ...string) {
		for _, name := range names {
			_, err := n.Tokens.Create(ctx, api.TokenCreate{Name: name, Role: "read"})
			r.must(err)
		}
	}
	const user = "iam/user/mallory"
	var late fsapi.SegmentID
	r.serve(func(n *store.Store) {
		create(n, "kept", "revoked-there", "revoked-here")
		r.must(n.Meta.PutSetting(ctx, user, []byte(`{}`)))
	})
	r.without(r.cfg.Drives[1], func() {
		r.serve(func(n *store.Store) {
			r.setRootXattrs(n, privateBucket)
			r.must(n.Tokens.Delete(ctx, "revoked-there"))
			create(n, "new-there")
			r.must(n.Meta.DeleteSetting(ctx, user))
			late = r.writeUnrecorded(n)
		})
	})
	r.must(os.RemoveAll(datadir.Layout{Path: r.cfg.Data.Dir}.Meta()))
	r.without(r.cfg.Drives[0], func() {
		r.must(Rebuild(ctx, openExisting, r.cfg, RebuildRequest{}, ignoreEvents))
		r.serve(func(n *store.Store) {
			r.must(n.Tokens.Delete(ctx, "revoked-here"))
			create(n, "new-here")
			r.must(n.Meta.PutSetting(ctx, user, []byte(`{"name":"mallory"}`)))
		})
	})
	for undos := range 2 {
		r.restore(RestoreRequest{Undo: true})
		r.serve(func(n *store.Store) {
			var names []string
			for _, token := range n.Tokens.All() {
				names = append(names, token.Name)
			}
			if has, _ := hasSetting(ctx, n.Meta, user); has || !slices.Equal(names, []string{"kept", "new-here", "new-there"}) {
				t.Errorf("after undo %d the tokens are %v, and the user exists: %v", undos+1, names, has)
			}
			if undos == 0 {
				r.wantAdopted(n, late)
			}
		})
	}
}

// An old image of the data directory and of one drive is used while the other drive is unplugged.
func TestUndoLeadsToUsedImage(t *testing.T) {
	r := newStoreRig(t)
	r.serve(func(*store.Store) {})
	at, imaged := time.Now(), []string{r.cfg.Data.Dir, r.cfg.Drives[0].Path}
	for _, dir := range imaged {
		r.must(exec.Command("cp", "-a", dir, dir+".image").Run())
	}
	for i := range 3 {
		r.serve(func(n *store.Store) { r.create(n, fmt.Sprint("original", i), nil) })
	}
	for _, dir := range imaged {
		r.must(os.RemoveAll(dir))
		r.must(os.Rename(dir+".image", dir))
	}
	r.without(r.cfg.Drives[1], func() { r.open(func(n *store.Store) { r.create(n, "image", nil) }) })
	if out := r.restore(RestoreRequest{At: at}); out.Dropped.Count != 4 {
		t.Errorf("the plan drops %v", out.Dropped.Names)
	}
	r.restore(RestoreRequest{Undo: true})
	r.open(func(n *store.Store) { r.inspect(n, "/image", func(*meta.Tx, *meta.Inode) {}) })
}

func TestDryRunAfterInterruptedRepair(t *testing.T) {
	r := newStoreRig(t)
	r.serve(func(*store.Store) {})
	dir := datadir.Layout{Path: r.cfg.Data.Dir}
	r.must(os.Rename(dir.Meta(), dir.Meta()+".before-repair"))
	r.must(os.Mkdir(dir.StagedMeta(), 0o700))
	r.restore(RestoreRequest{At: time.Now(), DryRun: true})
	r.open(func(*store.Store) {})
}

// The usage counters of a volume that was carried over whole go on counting.
func TestWholeVolumeCopiesCounters(t *testing.T) {
	from, to, ctx := newStoreRig(t), newStoreRig(t), t.Context()
	from.open(func(present *store.Store) {
		from.create(present, "file", nil)
		to.open(func(restored *store.Store) {
			from.must(present.Engine.View(ctx, func(view kv.Reader) error {
				_, err := meta.Carry{From: view, To: restored.Meta}.WholeVolume(ctx, 1)
				return err
			}))
		})
	})
	to.open(func(n *store.Store) { to.create(n, "more", nil) })
	to.open(func(n *store.Store) {
		to.must(n.Meta.Checker().Check(ctx, 1, func(string, int64) {}, func(p meta.Problem) { t.Error(p.Text) }))
	})
}

// The old prefix has lost its metadata, so only the backup has the state before the rollback.
func TestUndoInBucketFromBackup(t *testing.T) {
	r, ctx := newStoreRig(t), t.Context()
	old, backup := t.TempDir(), t.TempDir()
	r.cfg.Drives, r.cfg.Engine.Kind, r.cfg.Engine.URL = nil, "bucket", "file://"+old
	take := func(n *store.Store) {
		r.must(n.Backups.Take(ctx, api.MetaBackup{To: backup}, func(api.MetaBackupEvent) error { return nil }))
	}
	r.serve(take)
	at := time.Now()
	r.serve(func(n *store.Store) {
		r.create(n, "late", nil)
		take(n)
	})
	r.must(os.RemoveAll(old + "/meta"))
	r.cfg.Engine.URL = "file://" + t.TempDir()
	if out := r.restore(RestoreRequest{From: []string{backup}, At: at}); out.Dropped.Count != 1 {
		t.Fatalf("the plan drops %v", out.Dropped.Names)
	}
	r.restore(RestoreRequest{Undo: true})
	r.open(func(n *store.Store) { r.inspect(n, "/late", func(*meta.Tx, *meta.Inode) {}) })
}

// The hold of the restore has ended, another has begun, and the drive that may have lost the content cannot be checked.
func TestExpiredUndoNeedsConsent(t *testing.T) {
	r, _ := newLateRig(t)
	ctx := t.Context()
	r.must(os.RemoveAll(datadir.Layout{Path: r.cfg.Data.Dir}.Meta()))
	r.must(Rebuild(ctx, openExisting, r.cfg, RebuildRequest{}, ignoreEvents)) // it makes a file of the segment
	r.serve(func(*store.Store) {})
	r.restore(RestoreRequest{At: time.Now()})
	r.serve(func(n *store.Store) { r.must(n.Meta.RecordRewind(ctx, meta.Rewind{Hold: true})) })
	r.without(r.cfg.Drives[0], func() {
		_, err := MetaRestore(ctx, openExisting, r.cfg, RestoreRequest{Undo: true}, ignoreEvents)
		if !strings.Contains(fmt.Sprint(err), "--accept-loss") {
			t.Errorf("the undo says %v", err)
		}
	})
}

func TestStartAcceptsNoNewRisk(t *testing.T) {
	rec := resumeRecord{Missing: []string{"/mnt/a", "s3://bucket/a?region=x"}}
	for where, want := range map[string]bool{drives.GroupDir("/mnt/a", 1): true, "s3://bucket/a/groups/1?region=x": true, drives.GroupDir("/mnt/ab", 1): false} {
		if err := rec.covers(&Plan{}, []meta.DriveRecord{{Where: where}}); (err == nil) != want {
			t.Errorf("without %s: %v", where, err)
		}
	}
	if rec.covers(&Plan{gap: &checkpoint.Gap{}}, nil) == nil {
		t.Error("a start accepts a gap")
	}
}
