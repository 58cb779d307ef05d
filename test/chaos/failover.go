package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/test/teststore"
	"github.com/strakefs/strake/test/workload"
)

// staleDir is the directory in which a staleServer creates files.
const staleDir = "stale"

// staleServer is a server that keeps working while another takes its store over.
type staleServer struct {
	proc  *process
	store *teststore.Store
	dir   fsapi.Ino

	cancel     context.CancelFunc
	background sync.WaitGroup
	writers    sync.WaitGroup
	created    atomic.Int64
	acked      sync.Map // has the names that it was told are durable
}

// failover pauses the server in the middle of its work, starts another, and lets the first resume. The first must be
// fenced. The second must have all that the first acknowledged, and see nothing of it appear later.
func (s *sim) failover() error {
	dir, err := s.mkdir(staleDir)
	if err != nil {
		return err
	}
	if err := s.syncMeta(); err != nil {
		return err
	}
	old := &staleServer{proc: s.proc, store: s.store, dir: dir.Ino}
	old.runUntilPaused(s.ctx, s.rng)
	if s.oneIn(3) { // it resumes while the other starts
		time.AfterFunc(time.Duration(s.rng.IntN(3000))*time.Millisecond, old.proc.pause.end)
	}
	inherited, err := s.replaceServer(old)
	if err := errors.Join(err, old.awaitFenced(s.ctx)); err != nil {
		return err
	}
	for name := range old.acked.Range {
		if !slices.Contains(inherited, name.(string)) {
			return fmt.Errorf("the replaced server acknowledged %s, which its successor lacks", name)
		}
	}
	now, err := s.namesIn(old.dir)
	if err != nil {
		return err
	}
	if !slices.Equal(now, inherited) {
		return fmt.Errorf("the successor began with the files %v of the replaced server, and now has %v", inherited, now)
	}
	return s.removeTree(staleDir)
}

// replaceServer starts the successor and works with it. It returns the names that it found in staleDir at first.
func (s *sim) replaceServer(old *staleServer) ([]string, error) {
	ticket := s.tickets.Add(1)
	s.store = nil
	if err := inOrder(s.damageCache, s.start); err != nil {
		return nil, err
	}
	inherited, err := s.namesIn(old.dir)
	if err != nil {
		return nil, err
	}
	if err := s.checkAfterCrash(crash{before: ticket, after: ticket}); err != nil {
		return nil, err
	}
	for range s.rng.IntN(4) {
		if err := s.someActivity(); err != nil {
			return nil, err
		}
	}
	old.proc.pause.end()
	return inherited, s.work()
}

func (s *sim) namesIn(dir fsapi.Ino) (names []string, err error) {
	entries, err := workload.List(s.ctx, s.store.Local, dir)
	for _, e := range entries {
		names = append(names, e.Name)
	}
	return names, err
}

func (o *staleServer) runUntilPaused(ctx context.Context, r *rand.Rand) {
	paused := make(chan struct{})
	o.proc.after(1+r.IntN(3<<r.IntN(7)), func() {
		o.proc.pause.begin()
		close(paused)
	})
	ctx, o.cancel = context.WithCancel(ctx)
	if r.IntN(2) == 0 {
		o.background.Go(func() { o.store.Upkeep.Run(ctx) })
	}
	if r.IntN(3) == 0 {
		o.background.Go(func() { _ = o.store.SharedEngine.Checkpoint(ctx) }) // it may be fenced
	}
	interval := time.Duration(50+r.IntN(2000)) * time.Millisecond
	for range 2 {
		o.writers.Go(func() { o.writeUntilFenced(ctx, interval) })
	}
	select {
	case <-paused:
	case <-time.After(time.Duration(1+r.IntN(100)) * time.Second):
		o.proc.pause.begin()
	}
}

func (o *staleServer) writeUntilFenced(ctx context.Context, interval time.Duration) {
	for ; ctx.Err() == nil; time.Sleep(interval) {
		name := fmt.Sprint("file", o.created.Add(1))
		_, err := o.store.Local.Mknod(ctx, fsapi.Root, o.dir, name, vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o644})
		if err == nil {
			err = o.store.Meta.Sync(ctx)
		}
		if err == nil {
			o.acked.Store(name, nil)
		} else if errors.Is(err, fsapi.Fenced) {
			return
		}
	}
}

// awaitFenced resumes the server, waits until it learns that it was replaced, and shuts it down.
func (o *staleServer) awaitFenced(ctx context.Context) error {
	o.proc.pause.end()
	timeout := time.AfterFunc(time.Hour, func() {
		o.proc.dead.Store(true)
		o.cancel()
	})
	o.writers.Wait()
	o.cancel()
	o.background.Wait()
	_ = o.store.Close(ctx) // it reports what it could not store
	o.proc.dead.Store(true)
	if !timeout.Stop() {
		return errors.New("the replaced server was not fenced and stopped within an hour")
	}
	return nil
}
