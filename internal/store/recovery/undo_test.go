package recovery

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/vfs"
)

// serve is open for a store that copies its metadata to the drives, as a server does.
func (r *storeRig) serve(fn func(*store.Store)) {
	r.t.Helper()
	r.open(func(n *store.Store) {
		FinishInterrupted(r.t.Context(), n)
		r.must(n.Backups.Start(n.DriveManager.Restored))
		fn(n)
	})
}

func (r *storeRig) setRootXattrs(n *store.Store, values map[string]string) {
	_, err := n.Meta.Update(r.t.Context(), 1, kv.UpdateOptions{}, func(tx *meta.Tx) error {
		root, err := tx.Inode(fsapi.RootIno)
		r.must(err)
		for name, value := range values {
			r.must(tx.SetXattr(root, name, []byte(value)))
		}
		return nil
	})
	r.must(err)
}

func (r *storeRig) wantRootXattrs(n *store.Store, values map[string]string) {
	r.t.Helper()
	r.must(n.Meta.View(r.t.Context(), 1, func(tx *meta.Tx) error {
		for name, want := range values {
			if got, err := tx.Xattr(fsapi.RootIno, name); string(got) != want {
				r.t.Errorf("%s is %s (%v), want %s", name, got, err, want)
			}
		}
		return nil
	}))
}

// The settings of an S3 bucket before and after its public access was revoked, and after going back.
var (
	publicBucket   = map[string]string{vfs.BucketPolicyXattr: "public", vfs.BucketXattr: `{"grants":[1],"life":"old"}`}
	privateBucket  = map[string]string{vfs.BucketPolicyXattr: "private", vfs.BucketXattr: `{"life":"new"}`}
	restoredBucket = map[string]string{vfs.BucketPolicyXattr: "private", vfs.BucketXattr: `{"life":"old"}`}
)

var errKilled = errors.New("killed after the commit")

func killedOpener(context.Context, config.Config, *slog.Logger, keyring.KEK) (*store.Store, func(context.Context) error, error) {
	return nil, nil, errKilled
}

func ignoreEvents(api.FsckEvent) error { return nil }

// With the data directory's metadata gone, the drives tell what was revoked, and have what an undo needs.
func TestGoingBackKeepsRevocations(t *testing.T) {
	for _, how := range []string{"restore", "backup", "load"} {
		t.Run(how, func(t *testing.T) {
			r, ctx := newStoreRig(t), t.Context()
			var dump bytes.Buffer
			backup := t.TempDir()
			r.serve(func(n *store.Store) {
				r.setRootXattrs(n, publicBucket)
				r.must(n.Meta.Dump(ctx, &dump))
				r.must(n.Backups.Take(ctx, api.MetaBackup{To: backup}, func(api.MetaBackupEvent) error { return nil }))
			})
			at := time.Now()
			r.serve(func(n *store.Store) { r.setRootXattrs(n, privateBucket) })
			r.must(os.RemoveAll(datadir.Layout{Path: r.cfg.Data.Dir}.Meta()))
			var err error
			switch how {
			case "load":
				_, err = MetaLoad(ctx, r.cfg, &dump, LoadRequest{})
			case "backup":
				_, err = MetaRestore(ctx, openExisting, r.cfg, RestoreRequest{From: []string{backup}}, ignoreEvents)
			default:
				_, err = MetaRestore(ctx, openExisting, r.cfg, RestoreRequest{At: at}, ignoreEvents)
			}
			r.must(err)
			r.serve(func(n *store.Store) { r.wantRootXattrs(n, restoredBucket) })

			// Repeating an interrupted undo finishes it.
			if _, err := MetaRestore(ctx, killedOpener, r.cfg, RestoreRequest{Undo: true}, ignoreEvents); !errors.Is(err, errKilled) {
				t.Fatal(err)
			}
			_, err = MetaRestore(ctx, openExisting, r.cfg, RestoreRequest{Undo: true}, ignoreEvents)
			r.must(err)
			r.serve(func(n *store.Store) { r.wantRootXattrs(n, privateBucket) })
		})
	}
}

// A rebuild has found a drive that its metadata lacks, and is killed before it has recorded it.
func TestStartFinishesRestore(t *testing.T) {
	r, ctx := newStoreRig(t), t.Context()
	r.serve(func(*store.Store) {})
	added := t.TempDir()
	var id fsapi.DriveID
	r.open(func(n *store.Store) {
		_, err := n.DriveManager.Add(ctx, api.DriveAdd{Name: "added", Path: added, Tier: "hot"})
		r.must(err)
		id = n.Drives.ByName("added")
	})
	r.must(os.RemoveAll(datadir.Layout{Path: r.cfg.Data.Dir}.Meta()))
	req := RebuildRequest{From: []string{r.cfg.Drives[0].Path, r.cfg.Drives[1].Path, added}}
	if err := Rebuild(ctx, killedOpener, r.cfg, req, ignoreEvents); !errors.Is(err, errKilled) {
		t.Fatal(err)
	}
	r.serve(func(n *store.Store) {
		if _, err := n.Drives.Set.Drive(id); err != nil {
			t.Errorf("the added drive is not open: %v", err)
		}
		if _, pending, err := readPending(ctx, n.Meta); pending || err != nil {
			t.Errorf("the restore is still pending (%v)", err)
		}
	})
}

// A recovery has missed the drive with the newest metadata. When that returns, an undo continues from it.
func TestUndoRecoveryWithReturnedDrive(t *testing.T) {
	t.Run("seen by a server", func(t *testing.T) { testUndoWithReturnedDrive(t, true) })
	t.Run("just plugged in", func(t *testing.T) { testUndoWithReturnedDrive(t, false) })
}

func testUndoWithReturnedDrive(t *testing.T, served bool) {
	r, ctx := newStoreRig(t), t.Context()
	r.serve(func(n *store.Store) { r.setRootXattrs(n, publicBucket) })
	r.without(r.cfg.Drives[0], func() { r.serve(func(n *store.Store) { r.setRootXattrs(n, privateBucket) }) })
	r.must(os.RemoveAll(datadir.Layout{Path: r.cfg.Data.Dir}.Meta()))
	r.without(r.cfg.Drives[1], func() {
		r.must(Rebuild(ctx, openExisting, r.cfg, RebuildRequest{}, ignoreEvents))
		r.serve(func(n *store.Store) { r.wantRootXattrs(n, publicBucket) })
		if _, err := MetaRestore(ctx, openExisting, r.cfg, RestoreRequest{Undo: true}, ignoreEvents); !errors.Is(err, fsapi.NotExist) {
			t.Fatalf("an undo without the drive: %v", err)
		}
	})
	if served {
		r.serve(func(n *store.Store) { r.wantRootXattrs(n, publicBucket) })
	}
	_, err := MetaRestore(ctx, openExisting, r.cfg, RestoreRequest{Undo: true}, ignoreEvents)
	r.must(err)
	r.serve(func(n *store.Store) {
		r.wantRootXattrs(n, privateBucket)
		if p := n.Drives.Guard.PreservedProblems(); len(p) > 0 {
			t.Error(p[0].Line)
		}
	})
}

func TestBucketAccessFieldsAreComplete(t *testing.T) {
	for _, field := range reflect.VisibleFields(reflect.TypeFor[access.Rules]()) {
		if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); !slices.Contains(bucketAccessFields, name) {
			t.Errorf("a rollback takes back access.Rules.%s", field.Name)
		}
	}
}
