//go:build linux

package groups

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/test/harness"
)

// TestMoveKernelClients: between further groups, programs on 9P and on a disk get no error and lose nothing. Locks of NFS, 9P
// and a disk exclude others as before.
func TestMoveKernelClients(t *testing.T) {
	harness.Slow(t)
	inMachine(t, 1, func(m *machine) {
		nfs, ninep, other := m.mount("nfs"), m.mount("9p"), m.mount("nfs")
		byNFS, by9P := m.open(nfs, "by-nfs"), m.open(ninep, "by-9p")
		m.ok(errors.Join(flock(byNFS, unix.LOCK_EX), flock(by9P, unix.LOCK_EX)))
		waiter, got := m.open(other, "by-nfs"), make(chan error, 1)
		go func() { got <- flock(waiter, unix.LOCK_EX) }()

		disk, detach := m.attach("v/d:exclusive")
		blocks, turns, log := m.newBlocks(), m.open(nfs, "turns"), m.open(ninep, "log")
		var lines []byte
		loops := []*loop{
			m.repeat("the disk", func() error { return blocks.write(disk) }),
			m.repeat("a lock of NFS", func() error { return errors.Join(flock(turns, unix.LOCK_EX), flock(turns, unix.LOCK_UN)) }),
			m.repeat("9P", func() error { // with what fails if it is done twice
				line, at := fmt.Sprintln(len(lines)), log.Name()
				lines = append(lines, line...)
				_, err := log.WriteString(line)
				return errors.Join(err, os.Mkdir(at+".new", 0o700), os.Rename(at+".new", at+".old"), os.Remove(at+".old"))
			}),
		}
		for _, group := range []uint32{2, 1} {
			m.move(group)
			for _, l := range loops {
				l.more()
			}
			m.excluded(ninep, "by-nfs")
			m.excluded(other, "by-9p")
			if _, _, err := m.askDisk("v/d"); err == nil || !strings.Contains(err.Error(), "in use") {
				m.Errorf("in group %d, a second client of the disk: %v", group, err)
			}
			if len(got) > 0 {
				m.Fatalf("in group %d, the wait for the lock of another has ended: %v", group, <-got)
			}
		}
		if by := m.holders(); by["/by-nfs"] != "nfs 10.9.0.2" || by["/by-9p"] != "9p vm2" || by["/.nbd/d"] != "nbd" {
			m.Errorf("the locks are held by %q", by)
		}
		for _, l := range loops {
			l.end()
		}
		detach()
		m.has(other, ".nbd/d", blocks.want)
		m.has(other, "log", lines)
		m.ok(errors.Join(flock(byNFS, unix.LOCK_UN), flock(by9P, unix.LOCK_UN)))
		m.ok(errors.Join(<-got, flock(m.open(other, "by-9p"), unix.LOCK_EX|unix.LOCK_NB)))
	})
}

// TestMoveKernelClientsFirstGroup: disks and locks keep a volume from moving into or out of group 0. Without them it moves,
// NFS goes on, and 9P fails until it is mounted again.
func TestMoveKernelClientsFirstGroup(t *testing.T) {
	harness.Slow(t)
	inMachine(t, 0, func(m *machine) {
		nfs, ninep := m.mount("nfs"), m.mount("9p")
		blocks, lock := m.newBlocks(), m.open(nfs, "lock")
		asking := m.repeat("a question for locks", func() error {
			return unix.FcntlFlock(lock.Fd(), unix.F_GETLK, &unix.Flock_t{Type: unix.F_WRLCK})
		})
		for _, group := range []uint32{1, 0} {
			refused := func(says string) {
				if err := m.begin(group); err == nil || !strings.Contains(err.Error(), says) {
					m.Fatalf("the move to group %d is not refused with %q: %v", group, says, err)
				}
			}
			free := func() { harness.Until(m, "all locks end", func() bool { return len(m.holders()) == 0 }) }
			disk, detach := m.attach("v/d")
			m.ok(blocks.write(disk))
			refused("disk d of volume v is in use")
			detach()
			free()
			name := fmt.Sprint("before", group)
			f := m.open(ninep, name)
			for _, holder := range []*os.File{lock, f} {
				m.ok(flock(holder, unix.LOCK_EX))
				refused("has locked /" + filepath.Base(holder.Name()))
				m.ok(flock(holder, unix.LOCK_UN))
				free()
			}
			_, err := f.WriteString("not synced")
			m.ok(err)

			m.move(group)
			asking.more()
			if _, err := f.WriteString("late"); !errors.Is(err, unix.EIO) {
				m.Errorf("in group %d, a write on the old mount of 9P: %v", group, err)
			}
			if _, err := os.ReadFile(f.Name()); !errors.Is(err, unix.EIO) {
				m.Errorf("in group %d, a read on the old mount of 9P: %v", group, err)
			}
			_ = f.Close()
			m.ok(unix.Unmount(ninep, 0))
			ninep = m.mount("9p")
			m.has(ninep, name, []byte("not synced"))
			m.has(ninep, ".nbd/d", blocks.want)
			m.ok(flock(lock, unix.LOCK_EX))
			m.excluded(ninep, "lock")
			m.ok(flock(lock, unix.LOCK_UN))
		}
	})
}

// TestMoveWaitsForDeletedFileOf9P is TestMoveWaitsForDeletedFile for a client that has no session of its own.
func TestMoveWaitsForDeletedFileOf9P(t *testing.T) {
	harness.Slow(t)
	inMachine(t, 1, func(m *machine) {
		f := m.open(m.mount("9p"), "scratch")
		_, err := f.WriteString("before")
		m.ok(errors.Join(err, f.Sync(), os.Remove(f.Name())))
		m.ok(m.begin(2))
		harness.Until(m, "the move waits", func() bool {
			all := m.moves()
			return len(all) == 0 || strings.Contains(all[0].BlockedBy, "deleted file")
		})
		_, err = f.WriteString("meanwhile")
		m.ok(errors.Join(err, f.Sync(), f.Close()))
		harness.Until(m, "the move ends", func() bool { return len(m.moves()) == 0 })
	})
}

func (m *machine) has(mount, name string, want []byte) {
	m.Helper()
	if got, err := os.ReadFile(filepath.Join(mount, name)); err != nil || !bytes.Equal(got, want) {
		m.Errorf("%s has %d bytes %.40q, %v; want %d bytes %.40q", name, len(got), got, err, len(want), want)
	}
}

// excluded wants that another has the lock of a file.
func (m *machine) excluded(mount, name string) {
	m.Helper()
	f := m.open(mount, name)
	if err := flock(f, unix.LOCK_EX|unix.LOCK_NB); !errors.Is(err, unix.EAGAIN) {
		m.Errorf("the lock of another on %s: %v", f.Name(), err)
	}
	m.ok(f.Close())
}

// loop is a step that is repeated, and must get no error.
type loop struct {
	m     *machine
	what  string
	steps atomic.Int64
	stop  atomic.Bool
	ended chan struct{}
}

func (m *machine) repeat(what string, step func() error) *loop {
	l := &loop{m: m, what: what, ended: make(chan struct{})}
	go func() {
		defer close(l.ended)
		for ; !l.stop.Load(); l.steps.Add(1) {
			if err := step(); err != nil {
				m.Errorf("%s: %v", what, err)
				l.stop.Store(true)
			}
			time.Sleep(5 * time.Millisecond) // the machine has one processor
		}
	}()
	m.Cleanup(l.end)
	return l
}

func (l *loop) more() {
	to := l.steps.Load() + 10
	harness.Until(l.m, l.what+" goes on", func() bool { return l.steps.Load() >= to || l.stop.Load() })
}

func (l *loop) end() {
	l.stop.Store(true)
	<-l.ended
}

const (
	block    = 4096
	diskSize = 16 * block
)

// blocks are what the disk must have.
type blocks struct {
	want, got []byte // aligned, as O_DIRECT needs it
	writes    int
}

func (m *machine) newBlocks() *blocks {
	b, err := unix.Mmap(-1, 0, diskSize+block, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	m.ok(err)
	return &blocks{want: b[:diskSize], got: b[diskSize:]}
}

// write changes a block after it has compared what is there. Most writes are not flushed.
func (b *blocks) write(disk *os.File) error {
	b.writes++
	at := b.writes * 7 * block % diskSize
	part := b.want[at : at+block]
	if _, err := disk.ReadAt(b.got, int64(at)); err != nil {
		return err
	}
	if !bytes.Equal(b.got, part) {
		return fmt.Errorf("the block at %d has %.8q, want %.8q", at, b.got, part)
	}
	copy(part, bytes.Repeat(fmt.Appendf(nil, "%8d", b.writes), block/8))
	if _, err := disk.WriteAt(part, int64(at)); err != nil || b.writes%20 != 0 {
		return err
	}
	return disk.Sync()
}
