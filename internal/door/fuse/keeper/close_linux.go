package keeper

import (
	"os"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/fuse/mountstate"
	"github.com/strakefs/strake/internal/transport/fuseconn"
)

// The program that starts the next owner may have files open in the parked mount. Its child closes them before it runs, or
// inherits them and closes them later. No such close may wait for that child.

// idleCloses tells which closes of a parked mount release no lock and have nothing to report.
type idleCloses struct {
	handles  map[uint64]*mountstate.Handle
	locked   map[lockHolder]bool
	unsynced map[fsapi.Ino]bool
}

type lockHolder struct {
	ino   fsapi.Ino
	owner uint64
}

// readIdleCloses reads a state that no owner is changing.
func readIdleCloses(state *mountstate.State) *idleCloses {
	c := &idleCloses{handles: map[uint64]*mountstate.Handle{}, locked: map[lockHolder]bool{}, unsynced: map[fsapi.Ino]bool{}}
	for s := range state.Handles.All() {
		c.handles[s.Value.Number] = &s.Value
	}
	for s := range state.Locks.All() {
		if !s.Value.Flock {
			c.locked[lockHolder{s.Value.Ino, s.Value.Owner}] = true
		}
	}
	for s := range state.Unsynced.All() {
		c.unsynced[s.Value.Ino] = true
	}
	return c
}

func (c *idleCloses) has(w *fuseconn.Waiting, isForkOf func(child, thread uint32) bool) bool {
	const failing = mountstate.HandleBroken | mountstate.HandleFenced | mountstate.HandleErrorPending
	h := c.handles[w.Handle]
	if h == nil || c.locked[lockHolder{h.Ino, w.LockOwner}] {
		return false
	}
	return !c.unsynced[h.Ino] && h.Traits.Load()&failing == 0 || isForkOf(w.PID, h.Pid) // the parent's close reports an error
}

// closeInherited closes the files of a mount that this process has from its parent. Its own children would close them while
// nobody answers.
func closeInherited(dev uint64) {
	entries, _ := os.ReadDir("/proc/self/fd") // without /proc, no keeper can be started
	for _, e := range entries {
		fd, _ := strconv.Atoi(e.Name())
		flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFD, 0)
		if fd <= unix.Stderr || err != nil || flags&unix.FD_CLOEXEC != 0 {
			continue
		}
		var st unix.Statx_t
		if unix.Statx(fd, "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, 0, &st) == nil && unix.Mkdev(st.Dev_major, st.Dev_minor) == dev {
			_ = unix.Close(fd) // the parent's close reports an error
		}
	}
}
