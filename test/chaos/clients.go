package chaos

import (
	"errors"
	"path"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/test/workload"
)

// clientCount is the number of workload clients. Their directories are c0, c1 and so on.
const clientCount = 3

func (s *sim) createClients() error {
	shared, err := s.mkdir(workload.SharedName)
	if err != nil {
		return err
	}
	for id := range clientCount {
		c, err := workload.New(s.ctx, s.store.Local, workload.Options{ID: id, Shared: shared.Ino, Tickets: &s.tickets, Trash: s.hasTrash})
		if err != nil {
			return err
		}
		c.Tolerate, c.MustRead = s.excused, true
		c.NoBigWrites = !s.bigWrites || id > 0
		s.clients = append(s.clients, c)
	}
	return s.syncfs()
}

func (s *sim) syncfs() error { return s.store.Local.Syncfs(s.ctx) }

func (s *sim) mkdir(name string) (fsapi.Attr, error) {
	return s.store.Local.Mknod(s.ctx, fsapi.Root, fsapi.RootIno, name, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o755})
}

func (s *sim) lookup(name string) (fsapi.Ino, error) {
	a, err := vfs.Walk(s.ctx, s.store.Local, fsapi.Root, path.Join("/", name), false)
	return a.Ino, err
}

// removeTree durably removes a directory in the root, if it exists.
func (s *sim) removeTree(name string) error {
	ino, err := s.lookup(name)
	if err != nil {
		return volumes.IgnoreNotExist(err)
	}
	if err := workload.RemoveBelow(s.ctx, s.store.Local, ino); err != nil {
		return err
	}
	if err := s.store.Local.Rmdir(s.ctx, fsapi.Root, fsapi.RootIno, name); err != nil {
		return err
	}
	return s.syncMeta()
}

func (s *sim) eachClient(do func(*workload.Client) error) error {
	for _, c := range s.clients {
		if err := do(c); err != nil {
			return err
		}
	}
	return nil
}

func (s *sim) closeFiles() error  { return s.eachClient((*workload.Client).CloseAll) }
func (s *sim) syncHandles() error { return s.eachClient((*workload.Client).SyncHandles) }

// checkClients compares the clients' files with their models, byte by byte.
func (s *sim) checkClients() error {
	return s.eachClient(func(c *workload.Client) error { return c.Exact(s.ctx, s.store.Local) })
}

// reattachClients connects the clients to a new server. What they find there becomes their model.
func (s *sim) reattachClients() error {
	return s.eachClient(func(c *workload.Client) error { return c.Adopt(s.ctx, s.store.Local) })
}

// work runs a few random operations on one client, or on all of them concurrently.
func (s *sim) work() error {
	active := s.clients
	if s.oneIn(2) {
		active = []*workload.Client{pick(s.rng, s.clients...)}
	}
	errs := make([]error, len(active))
	var wg sync.WaitGroup
	for i, c := range active {
		n := 1 + s.rng.IntN(6)
		wg.Go(func() {
			for ; n > 0 && errs[i] == nil; n-- {
				errs[i] = c.Step()
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// setPolicy changes the copies of the named file or directory. Within a client's directory, it picks any inode.
func (s *sim) setPolicy() error {
	p, err := parseCopies(s.args["copies"])
	if err != nil {
		return err
	}
	if ok, err := s.canChangePolicy(); !ok {
		return err
	}
	ino, err := s.lookup(s.args["file"])
	if err != nil {
		return volumes.IgnoreNotExist(err)
	}
	for _, c := range s.clients {
		if c.Top() == s.args["file"] {
			ino = c.Some(s.rng)
		}
	}
	err = s.store.Local.SetPolicy(s.ctx, fsapi.Root, ino, p)
	if errors.Is(err, fsapi.Invalid) && s.hasUnhealthyDrive() { // too few drives are left on the tier
		return nil
	}
	return s.unexcused(err)
}
