package chaos

import (
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/test/workload"
)

func (s *sim) takeSnapshot() error {
	name := s.args["name"]
	if s.snapshots[name] != nil {
		return nil
	}
	if _, err := s.store.Local.CreateSnapshot(s.ctx, fsapi.Root, vfs.Snapshot{Name: name}); err != nil {
		return s.unexcused(err)
	}
	for _, c := range s.clients {
		s.snapshots[name] = append(s.snapshots[name], c.Tree())
	}
	return s.syncMeta()
}

func (s *sim) deleteSnapshot() error {
	name := s.args["name"]
	if s.snapshots[name] == nil {
		return nil
	}
	if err := s.store.Local.DeleteSnapshot(s.ctx, fsapi.Root, name); err != nil {
		return s.unexcused(err)
	}
	delete(s.snapshots, name)
	return s.syncMeta()
}

func (s *sim) readSnapshot() error { return s.checkSnapshot(s.args["name"]) }

func (s *sim) checkTree(dir string, want workload.Tree) error {
	ino, err := s.lookup(dir)
	if err == nil {
		err = want.Check(s.ctx, s.store.Local, ino)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", dir, err)
	}
	return nil
}

func (s *sim) checkSnapshot(name string) error {
	for i, tree := range s.snapshots[name] {
		if err := s.checkTree(path.Join(vfs.VirtualName, "snapshots", name, s.clients[i].Top()), tree); err != nil {
			return err
		}
	}
	return nil
}

// checkSnapshots checks all snapshots, and the copies that were made from them.
func (s *sim) checkSnapshots() error {
	for _, name := range slices.Sorted(maps.Keys(s.snapshots)) {
		if err := s.checkSnapshot(name); err != nil {
			return err
		}
	}
	for _, dir := range slices.Sorted(maps.Keys(s.copies)) {
		if err := s.checkTree(dir, s.copies[dir]); err != nil {
			return err
		}
	}
	return nil
}

// copySnapshot restores one client's directory from a snapshot to a new path.
func (s *sim) copySnapshot() error {
	name, i := s.args["name"], s.rng.IntN(clientCount)
	dir := "copy-" + name
	if s.snapshots[name] == nil || s.copies[dir] != nil {
		return nil
	}
	req := local.RestoreRequest{Snapshot: name, Path: "/" + s.clients[i].Top(), To: "/" + dir}
	if _, err := s.store.Local.RestoreSnapshot(s.ctx, fsapi.Root, req, nil); err != nil {
		return s.unexcused(errors.Join(err, s.removeTree(dir)))
	}
	s.copies[dir] = s.snapshots[name][i]
	return s.syncMeta()
}

func (s *sim) deleteCopy() error {
	dir := "copy-" + s.args["name"]
	delete(s.copies, dir)
	return s.removeTree(dir)
}

// revertToSnapshot restores one client's directory in place.
func (s *sim) revertToSnapshot() error {
	name, i := s.args["name"], s.rng.IntN(clientCount)
	if s.snapshots[name] == nil {
		return nil
	}
	c, volume := s.clients[i], s.store.Local
	if err := c.CloseAll(); err != nil {
		return err
	}
	reattach := func() error { return c.Adopt(s.ctx, volume) }
	result, err := volume.RestoreSnapshot(s.ctx, fsapi.Root, local.RestoreRequest{Snapshot: name, Path: "/" + c.Top()}, nil)
	if err != nil {
		if err := s.unexcused(err); err != nil {
			return err
		}
		// The client goes on from the half-restored state, which must be durable for that.
		// The faults may have kept the restore from deleting its record.
		forget := func() error { return local.ForgetRestore(s.ctx, s.store.Meta, s.store.Volume) }
		return inOrder(s.clearAllFaults, forget, s.syncfs, reattach)
	}
	if err := volume.DeleteSnapshot(s.ctx, fsapi.Root, result.SafetySnapshot); err != nil {
		return err
	}
	if err := s.checkTree(c.Top(), s.snapshots[name][i]); err != nil {
		return err
	}
	return inOrder(s.syncMeta, reattach)
}
