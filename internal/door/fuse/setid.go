//go:build linux

package fuse

import (
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// With FUSE_HANDLE_KILLPRIV_V2 the server clears the set-user-ID and set-group-ID bits of a file that
// is written. Only the reply to SETATTR carries a mode, so after any other request the kernel would
// go on executing the file with the mode that it has cached. Handles therefore remember whether the
// kernel may have such a mode, and writes to all other files cost nothing more.

func hasSetID(a *fsapi.Attr) bool {
	return a.Mode&(fsapi.ModeSetuid|fsapi.ModeSetgid) != 0 && a.Type == fsapi.TypeRegular
}

// noteMode flags the open handles of a file with set-ID bits. Call it for all attributes that are sent to the
// kernel.
func (r *raw) noteMode(a *fsapi.Attr) {
	if !hasSetID(a) {
		return
	}
	r.files.each(func(_ uint64, f *fileHandle) {
		if f.ino == a.Ino {
			f.setID.Store(true)
		}
	})
}

// mayHaveSetID reports whether the kernel may have cached set-ID bits of a file that is about to be
// truncated by OPEN. A remote server is not asked.
func (r *raw) mayHaveSetID(h *fuse.InHeader) bool {
	if r.o.Shared {
		return true
	}
	a, err := r.fs.Getattr(r.uninterruptible(h), ino(h))
	return err != nil || hasSetID(&a)
}

// noteOpened notes the mode of a file that was opened for writing.
func (r *raw) noteOpened(f *fileHandle) {
	if at, ok := f.file.(openAttrFile); ok {
		a := at.OpenAttr()
		f.setID.Store(hasSetID(&a))
		return
	}
	a, err := f.file.Attr(r.uninterruptible(nil))
	f.setID.Store(err != nil || hasSetID(&a))
}

// afterWrite must end every request that may have changed a file's content. It clears the remaining set-ID bits
// if the caller is unprivileged, that is, lacks CAP_FSETID, and invalidates a cached mode that may have them.
func (r *raw) afterWrite(h *fuse.InHeader, f *fileHandle, unprivileged bool) error {
	r.changes.Add(1)
	stale := f.setID.Load() && f.setID.Swap(false)
	var err error
	if unprivileged && (stale || f.cred.Uid == 0) {
		var a fsapi.Attr
		if a, err = r.fs.Getattr(r.uninterruptible(h), f.ino); err == nil && hasSetID(&a) {
			stale, err = true, r.dropSetID(h, f.cred, &a)
		}
	}
	if stale {
		r.dropAttr(f.ino)
	}
	return err
}

// dropAttr makes the kernel ask for an inode's attributes again. It takes no lock that a request holds.
func (r *raw) dropAttr(ino fsapi.Ino) { r.inval.k.InodeNotify(uint64(ino), -1, 0) }

// dropSetID clears the bits that vfs left because only the door knows the caller: another user who
// writes through root's descriptor, root without CAP_FSETID, or a user outside of the file's group.
// It updates a.
func (r *raw) dropSetID(h *fuse.InHeader, c *fsapi.Cred, a *fsapi.Attr) error {
	mode := a.Mode &^ fsapi.ModeSetuid
	if mode&fsapi.ModeSetgid != 0 && (mode&0o010 != 0 || !inGroup(h, a.Gid)) {
		mode &^= fsapi.ModeSetgid
	}
	if mode == a.Mode {
		return nil
	}
	now, err := r.setattr(r.uninterruptible(h), h, c, a.Ino, vfs.SetAttr{Mode: &mode})
	switch {
	case err == nil:
		*a = now
	case errors.Is(err, fsapi.NotPermitted): // a server that checks the user itself has decided already
		return nil
	}
	return err
}

// inGroup reports whether the caller is in a group. Requests do not carry supplementary groups.
func inGroup(h *fuse.InHeader, gid uint32) bool {
	if h.Gid == gid {
		return true
	}
	s, _ := statusOf(h.Pid)
	return slices.Contains(strings.Fields(s["Groups"]), strconv.FormatUint(uint64(gid), 10))
}
