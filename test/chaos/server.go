package chaos

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/test/teststore"
	"github.com/strakefs/strake/test/workload"
)

// open starts a server. If the metadata is in a bucket, a rival sometimes competes for it, and the server tries again
// after losing.
func (s *sim) open() error {
	for attempt := 0; ; attempt++ {
		var rival sync.WaitGroup
		contested := s.metaBucket != nil && s.storeKey != nil && attempt < 3 && s.oneIn(4)
		if contested {
			rival.Go(s.newRival())
		}
		var err error
		s.store, err = teststore.Open(s.ctx, s.launch())
		rival.Wait()
		if err == nil && contested {
			if err = s.store.SharedEngine.CheckFence(s.ctx); err != nil {
				_ = s.stop() // it is fenced
			}
		}
		if err == nil {
			return nil
		}
		if !contested || !errors.Is(err, fsapi.Fenced) {
			return fmt.Errorf("start the server: %w", err)
		}
	}
}

// start starts a server, and waits until it is writable and has opened the drives that respond.
func (s *sim) start() error {
	if err := s.open(); err != nil {
		return err
	}
	if hold := s.store.Drives.Guard.Hold(); hold != nil {
		if !s.operator.rewound {
			return fmt.Errorf("the server is read-only: %s", hold.Cause())
		}
		if err := s.overrideHold(); err != nil {
			return err
		}
	}
	return s.awaitIdle()
}

// stop shuts the server down.
func (s *sim) stop() error {
	err := s.store.Close(s.ctx)
	if err != nil && s.excused(err) {
		err = nil
	}
	s.proc.dead.Store(true)
	s.store = nil
	time.Sleep(maxStrayDelay) // its abandoned requests arrive
	return err
}

// maxRestarts bounds the restarts that a server may ask for after one mistake of the operator.
const maxRestarts = 8

// awaitIdle waits for the work that a step has started, and until the drive manager has opened the drives that respond.
func (s *sim) awaitIdle() error {
	for deadline := time.Now().Add(20 * time.Minute); ; time.Sleep(2 * time.Second) {
		s.awaitDriveCalls()
		if s.store.Drives.Guard.Restarting() {
			if !s.operator.rewound {
				return errors.New("the server takes a drive for that of another copy of the store")
			}
			if s.operator.restarts++; s.operator.restarts > maxRestarts {
				return errors.New("the server keeps restarting")
			}
			return inOrder(s.stop, s.start)
		}
		i := slices.IndexFunc(s.drives, s.isReturning)
		if i < 0 {
			return nil
		}
		d := s.drives[i]
		if time.Now().After(deadline) {
			return errors.Join(fmt.Errorf("drive %s responds, but stays %v", d.name, s.stateOf(d)), s.store.Drives.OpenError(d.id))
		}
	}
}

// isReturning reports whether a drive responds, but the store does not use it yet.
func (s *sim) isReturning(d *simDrive) bool {
	state := s.stateOf(d)
	refused := s.operator.rewound && errors.Is(s.store.Drives.OpenError(d.id), fsapi.Busy) // until it is taken over
	return d.responds() && !refused && (state == drive.Offline || state == drive.Suspect)
}

// settle returns when all other goroutines are blocked. No time passes.
func (s *sim) settle() {
	s.settling.Lock()
	defer s.settling.Unlock()
	synctest.Wait()
}

// awaitDriveCalls waits until all goroutines are blocked, and no call for a segment that began before is still delayed.
func (s *sim) awaitDriveCalls() {
	for deadline := time.Now().Add(maxCallDelay); time.Now().Before(deadline); time.Sleep(time.Second) {
		s.settle()
		if !slices.ContainsFunc(s.drives, func(d *simDrive) bool { return d.delayed.Load() > 0 }) {
			return
		}
	}
}

// restart stops the server cleanly and starts it again. Nothing may be lost.
func (s *sim) restart() error {
	if err := s.store.Local.Syncfs(s.ctx); err != nil {
		return s.unexcused(err) // the stop would not be clean
	}
	if err := inOrder(s.closeFiles, s.stop); err != nil {
		return err
	}
	if s.metaBucket != nil && s.oneIn(2) {
		if err := s.removeDataDir(); err != nil {
			return err
		}
	}
	return inOrder(s.start, s.checkClients, s.checkFiles, s.reattachClients)
}

func (s *sim) removeDataDir() error { return s.disks.system.RemoveAll(teststore.DataDir) }

// crash is the state at the instant of a kill or power cut.
type crash struct {
	disks disks
	// Client operations that ended before the first ticket had happened. Those that began after the second had not.
	before, after int64
}

// armKill kills the current process before its nth call from now. The result kills it at once if it is still alive.
func (s *sim) armKill(n int) func() crash {
	p, r := s.proc, newRand(s.rng.Uint64())
	var c crash
	kill := sync.OnceFunc(func() {
		mode := osfstest.AnyCrash(r)
		c.before = s.tickets.Load()
		p.dead.Store(true)
		c.disks = disks{s.disks.system.CrashClone(r, mode), s.disks.drives.CrashClone(r, mode)}
		c.after = s.tickets.Load()
		s.logf("KILLED in crash mode %d", mode)
	})
	p.after(n, kill)
	return func() crash {
		p.after(1, kill)
		p.beginCall(true)
		if s.store != nil {
			_ = s.stop() // it reports what it could not store
		}
		s.disks = c.disks
		return c
	}
}

// killDuring kills the server during an operation. Everything that was acknowledged must survive.
func (s *sim) killDuring(op operation, calls int) error {
	kill := s.armKill(calls)
	if err := op.run(s); err != nil && !s.proc.dead.Load() {
		return err
	}
	c := kill()
	if s.metaBucket != nil {
		if err := s.damageCache(); err != nil {
			return err
		}
	}
	if err := s.start(); err != nil {
		return err
	}
	if err := s.checkAfterCrash(c); err != nil {
		return fmt.Errorf("after the kill: %w", err)
	}
	return nil
}

func (s *sim) checkAfterCrash(c crash) error {
	var verdicts []*workload.Verdict
	for _, client := range s.clients {
		v := workload.Judge(s.clients, client, c.before, c.after)
		found, err := client.Found(s.ctx, s.store.Local)
		if err != nil {
			return err
		}
		if err := v.Names(found); err != nil {
			return err
		}
		if err := v.Contents(s.ctx, s.store.Local); err != nil {
			return err
		}
		verdicts = append(verdicts, v)
	}
	if err := workload.Order(verdicts); err != nil {
		return err
	}
	return inOrder(s.reattachClients, s.checkFiles, s.checkRecordedParts)
}
