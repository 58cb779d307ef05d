package local

import (
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// A program has privileges by its set-user-ID and set-group-ID bits and by its capabilities. It loses
// them when its content or its owner changes, as on Linux (file_remove_privs in fs/inode.c).

// isAdmin reports whether c is the superuser and administers the server.
func isAdmin(c *fsapi.Cred) bool { return c.Uid == 0 && !c.Unprivileged }

// mayKeepSetID reports whether c has what Linux calls CAP_FSETID.
func mayKeepSetID(c *fsapi.Cred) bool { return isAdmin(c) || c.Uid == 0 && c.FSetID }

// clearSetID returns mode without the set-ID bits that a change of content or owner by c clears (Linux's
// setattr_should_drop_suidgid). Only the door knows the groups of a KernelChecked caller.
func clearSetID(c *fsapi.Cred, mode, gid uint32) uint32 {
	mode &^= fsapi.ModeSetuid
	if mode&0o010 != 0 || !mayKeepSetID(c) && !c.KernelChecked && !c.InGroup(gid) {
		mode &^= fsapi.ModeSetgid
	}
	return mode
}

// modeAfterWrite returns the mode of a file after c has changed its content.
func modeAfterWrite(c *fsapi.Cred, mode, gid uint32) uint32 {
	if mayKeepSetID(c) {
		return mode
	}
	return clearSetID(c, mode, gid)
}

// keepsCapability reports whether a write by c leaves the capabilities alone. A kernel removes them
// itself before it writes, and a write that is repeated after a failover must not remove later ones.
func keepsCapability(c *fsapi.Cred) bool { return isAdmin(c) && c.KernelChecked }

// dropPrivileges clears the set-ID bits and capabilities of a file whose content c changes. The caller stores in.
func dropPrivileges(tx *meta.Tx, c *fsapi.Cred, in *meta.Inode) error {
	in.Mode = modeAfterWrite(c, in.Mode, in.Gid)
	if keepsCapability(c) {
		return nil
	}
	return dropCapability(tx, in)
}

func dropCapability(tx *meta.Tx, in *meta.Inode) error {
	if in.Flags&meta.HasXattr == 0 {
		return nil
	}
	if err := tx.RemoveXattr(in, vfs.CapabilityXattr); err != nil && fsapi.KindOf(err) != fsapi.NoAttr {
		return err
	}
	return nil
}

// dropPrivilegesBeforeWrite commits dropPrivileges before a buffered write. For a session it also syncs the log,
// because a write that is replayed after a crash does not drop privileges again.
func (wb *writeback) dropPrivilegesBeforeWrite(c *fsapi.Cred, n *node) error {
	n.mu.RLock()
	mode, gid, flags := n.in.Mode, n.in.Gid, n.in.Flags
	n.mu.RUnlock()
	if modeAfterWrite(c, mode, gid) == mode {
		if flags&meta.HasXattr == 0 || n.noCapability.Load() || keepsCapability(c) {
			return nil
		}
		if has, err := wb.hasCapability(n); err != nil || !has {
			return err
		}
	}
	err := wb.names.updateInode(c, n, func(tx *meta.Tx, in *meta.Inode) error {
		if err := tx.CheckMutable(in); err != nil {
			return err
		}
		in.Ctime = tx.Now()
		return dropPrivileges(tx, c, in)
	})
	if err != nil || c.Call.Session == 0 {
		return err
	}
	return wb.o.Meta.Sync(wb.ctx)
}

// hasCapability reports whether n has CapabilityXattr, and caches its absence until the inode changes.
func (wb *writeback) hasCapability(n *node) (bool, error) {
	n.ns.RLock()
	defer n.ns.RUnlock()
	err := wb.view(wb.ctx, func(tx *meta.Tx) error {
		_, err := tx.Xattr(n.ino, vfs.CapabilityXattr)
		return err
	})
	if err != nil && fsapi.KindOf(err) == fsapi.NoAttr {
		n.noCapability.Store(true)
		return false, nil
	}
	return err == nil, err
}
