package agent

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

// TestGroupDropKeepsOlder: a drive that was where a group's is to be before the node had a part in that, as of a store that was
// made anew from it, stays when the group is removed.
func TestGroupDropKeepsOlder(t *testing.T) {
	c := config.Default()
	c.Data.Dir = t.TempDir()
	n := datadir.New(c, slog.New(slog.DiscardHandler))
	older, fresh := t.TempDir(), t.TempDir()
	places := &driveDirs{n: &n, list: []config.Drive{config.NewDrive("a", older), config.NewDrive("b", fresh)}}
	room := drives.GroupDir(older, 1)
	if err := dir.Init(n.FS, room, dir.Identity{ID: 7, Created: time.Unix(1e9, 0)}); err != nil {
		t.Fatal(err)
	}
	ps := NewHost(c, n.Log, nil)
	ps.dirs = places
	p := partRecord{First: true, Found: ps.found(1)}
	if err := os.MkdirAll(drives.GroupDir(fresh, 1), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := ps.drop(1, p); err != nil {
		t.Fatal(err)
	}
	if id, err := dir.ReadIdentity(n.FS, room); err != nil || id.ID != 7 {
		t.Errorf("the older drive is gone: %v", err)
	}
	if osfs.MayExist(n.FS, drives.GroupDir(fresh, 1)) {
		t.Error("the group's own directory is there")
	}
}

// TestGroupPartGone: a node creates the store of a group only once. If that is missing later, as when a disk is not
// mounted, no empty one takes its place.
func TestGroupPartGone(t *testing.T) {
	c := config.Default()
	c.Data.Dir = t.TempDir()
	log := slog.New(slog.DiscardHandler)
	h := NewHost(c, log, func(_ context.Context, cfg config.Config, log *slog.Logger, p *Part) error {
		_, err := New(cfg, log, p) // without an error, a server opens or creates the store
		return err
	})
	h.dirs = new(driveDirs)
	serve := func(number uint32) error {
		return h.serveOnce(t.Context(), log, number, h.records[number], h.Part(number))
	}
	dir := h.node.Dir.Group(1)
	if err := errors.Join(h.record(1, &partRecord{First: true}), serve(1), member.WriteFile(h.node.FS, dir.Keyring(), []byte("keys")), serve(1), os.RemoveAll(dir.Path)); err != nil {
		t.Fatalf("the first node of a group may not make its store: %v", err)
	}
	if err := serve(1); !errors.Is(err, fsapi.Busy) {
		t.Errorf("the store is gone, and would be created again: %v", err)
	}
	if err := serve(2); !errors.Is(err, fsapi.Busy) {
		t.Errorf("a node that did not join yet would make a store: %v", err)
	}
}

// hungDir blocks the opening of files below a directory, until done is closed.
type hungDir struct {
	osfs.FS
	path string
	done <-chan struct{}
}

func (h hungDir) OpenFile(name string, flag int, perm os.FileMode) (osfs.File, error) {
	if strings.HasPrefix(name, h.path) {
		<-h.done
	}
	return h.FS.OpenFile(name, flag, perm)
}

// TestNewGroupWithHungDrive: the search for older drives ends, since cluster maps and the node's stop wait for it.
func TestNewGroupWithHungDrive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, hung := config.Default(), t.TempDir()
		c.Data.Dir = t.TempDir()
		h := NewHost(c, slog.New(slog.DiscardHandler), nil)
		h.node.FS = hungDir{h.node.FS, hung, t.Context().Done()}
		h.dirs = &driveDirs{list: []config.Drive{config.NewDrive("a", hung), config.NewDrive("b", t.TempDir())}}
		if got := h.found(1); !slices.Equal(got, []string{drives.GroupDir(hung, 1)}) {
			t.Errorf("%q may hold a drive, want only the one that hangs", got)
		}
	})
}

// TestGroupDropKeepsOtherStore: a disk of another store that was configured later keeps its directory of the group.
func TestGroupDropKeepsOtherStore(t *testing.T) {
	c := config.Default()
	c.Data.Dir = t.TempDir()
	h, disk := NewHost(c, slog.New(slog.DiscardHandler), nil), t.TempDir()
	h.dirs = &driveDirs{n: &h.node, list: []config.Drive{config.NewDrive("a", disk)}}
	h.latest.Store(&peer.Map{Drives: new(drives.Catalog)})
	at := drives.GroupDir(disk, 1)
	if err := dir.Init(h.node.FS, at, dir.Identity{ID: 7, Created: time.Unix(1e9, 0)}); err != nil {
		t.Fatal(err)
	}
	d, err := dir.Open(dir.Options{FS: h.node.FS, Path: at, Owner: &identity.Owner{Store: identity.StoreID{1}}})
	if err != nil {
		t.Fatal(err)
	}
	d.Close()
	if err := h.drop(1, partRecord{}); err != nil || !osfs.MayExist(h.node.FS, at) {
		t.Errorf("the other store's directory is gone: %v", err)
	}
}
