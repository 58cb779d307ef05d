package keeper

import (
	"os"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/fuse/mountstate"
	"github.com/strakefs/strake/internal/transport/fuseconn"
)

// The program that starts the next owner may have files open in the parked mount. Its child closes them before it runs, or
// inherits them and closes them later. No such close may wait for that child.

// closeTable has what the closes of a parked mount need to know.
type closeTable struct {
	state    *mountstate.State
	handles  map[uint64]*mountstate.Handle
	locks    map[lockHolder][]*mountstate.Slot[mountstate.Lock] // without flocks, which end with their handle
	unsynced map[fsapi.Ino]bool
}

type lockHolder struct {
	ino   fsapi.Ino
	owner uint64
}

// readCloseTable reads a state that no owner is changing.
func readCloseTable(state *mountstate.State) *closeTable {
	c := &closeTable{state, map[uint64]*mountstate.Handle{}, map[lockHolder][]*mountstate.Slot[mountstate.Lock]{}, map[fsapi.Ino]bool{}}
	for s := range state.Handles.All() {
		c.handles[s.Value.Number] = &s.Value
	}
	for s := range state.Locks.All() {
		if key := (lockHolder{s.Value.Ino, s.Value.Owner}); !s.Value.Flock {
			c.locks[key] = append(c.locks[key], s)
		}
	}
	for s := range state.Unsynced.All() {
		c.unsynced[s.Value.Ino] = true
	}
	return c
}

// needsNoOwner reports whether a close has nothing to save or to report.
func (c *closeTable) needsNoOwner(w *fuseconn.Waiting, hooks Hooks) bool {
	const failing = mountstate.HandleBroken | mountstate.HandleFenced | mountstate.HandleErrorPending
	h := c.handles[w.Handle]
	if h == nil {
		return false
	}
	traits := h.Traits.Load()
	isClean := traits&failing == 0 && (traits&mountstate.HandleWrites == 0 || !c.unsynced[h.Ino])
	return isClean || hooks.IsForkOf(w.PID, h.Pid, c.state.Dev, h.Ino) // the parent's close reports an error
}

// releaseLocks keeps the next owner from reclaiming the locks that end with a close. The kernel sends no other unlock.
func (c *closeTable) releaseLocks(w *fuseconn.Waiting) {
	if h := c.handles[w.Handle]; h != nil {
		key := lockHolder{h.Ino, w.LockOwner}
		for _, s := range c.locks[key] {
			c.state.Locks.Remove(s)
		}
		delete(c.locks, key)
	}
}

// CloseInherited closes the files that this process has from its parent in a kept mount, whose device number is given as in
// the mount table. Call it before the process starts any child, if it is to continue that mount. A child would close the files
// while nobody answers, and package os starts no second child, such as the keeper, until its first has exited.
func CloseInherited(device string) {
	if dev, ok := keptDevice(device); ok {
		closeInherited(dev)
	}
}

// closeInherited waits only until the descriptors are gone, not for the mount's replies.
func closeInherited(dev uint64) {
	entries, _ := os.ReadDir("/proc/self/fd") // without /proc, no keeper can be started
	for _, e := range entries {
		if fd, _ := strconv.Atoi(e.Name()); fd > unix.Stderr && isInheritedFrom(fd, dev) {
			go func() { _ = unix.Close(fd) }() // the parent's close reports an error
			for isInheritedFrom(fd, dev) {
				time.Sleep(time.Millisecond)
			}
		}
	}
}

func isInheritedFrom(fd int, dev uint64) bool {
	if flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFD, 0); err != nil || flags&unix.FD_CLOEXEC != 0 {
		return false
	}
	var st unix.Statx_t
	return unix.Statx(fd, "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, 0, &st) == nil && unix.Mkdev(st.Dev_major, st.Dev_minor) == dev
}
