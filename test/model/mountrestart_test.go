//go:build linux

package model

import (
	"errors"
	"syscall"
)

func drawMountRestart(g *generator, s *step) {
	drawPatch(g, s)
	s.how, s.size = pick(g, []string{"kill", "stop"}), min(s.size, 100<<10) // a server repeats such a write after a crash
}

// mountThroughRestart restarts the process that serves a mount, just after a write without fsync. A program has the file open and
// locked meanwhile, and must notice nothing.
func mountThroughRestart(w *world, s step) error {
	m, signal := w.doors[s.door].(*mount), map[string]syscall.Signal{"kill": syscall.SIGKILL, "stop": syscall.SIGTERM}[s.how]
	if s.via == "" || s.via == s.door || !w.ordinary(s.path) || w.retained(s.path) {
		return errSkip
	}
	write := s
	write.how, write.via = "", ""
	if s.how == "kill" && (m.remote || w.kind == cluster) { // a client's crash may lose it
		write.how = synced
	}
	if err := syncAll(w); err != nil {
		return err
	}
	if err := patch(w, write); err != nil {
		return err
	}
	mine, err := m.open(s.path)
	if err != nil {
		return err
	}
	defer mine.Close()
	if err := errors.Join(awaitLock(w, s.door, mine), m.restart(signal)); err != nil {
		return err
	}
	other, err := w.doors[s.via].(opener).open(s.path)
	if err != nil {
		return err
	}
	defer other.Close()
	if got, err := other.tryLock(); got || err != nil {
		return violated("lock", "%s had the lock before its restart, and %s gets it: %v (%v)", s.door, s.via, got, err)
	}
	if err := errors.Join(seesAll(mine, w.files[s.path].data, false), mine.(mountFile).Sync(), mine.unlock()); err != nil {
		return violated("restart", "the open file of %s: %v", s.door, err)
	}
	if err := awaitLock(w, s.via, other); err != nil {
		return err
	}
	return errors.Join(other.unlock(), readAllVolumes(w))
}

// restart ends the process that serves the mount, and starts another for the same mount.
func (m *mount) restart(signal syscall.Signal) error {
	if m.client != nil {
		m.client.end(signal)
		return m.attach()
	}
	m.w.detach(func(other *mount) bool { return other.host == m.host && other.key != nil })
	m.host.endServer(signal)
	return start(m.w, m.host)
}
