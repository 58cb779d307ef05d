package nfs

import (
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/vfs"
)

// attrOf converts attributes to a fattr3.
func attrOf(t *fsal.Target, a *fsapi.Attr) nfs3.Attr {
	if t.Original != 0 { // clients reject a new fileid, and look a name up again if its file has no links (N3)
		a = new(*a)
		a.Ino, a.Nlink = t.Original, 0
	}
	major, minor := fsal.SplitDev(a.Rdev)
	return nfs3.Attr{
		Type: fsal.TypeOf(a.Type), Mode: a.Mode, Nlink: a.Nlink, Uid: a.Uid, Gid: a.Gid, Size: uint64(a.Size), Used: uint64(a.Used),
		Major: major, Minor: minor,
		FSID: uint64(t.Volume), FileID: a.Serial(), Atime: nfs3.TimeOf(a.Atime), Mtime: nfs3.TimeOf(a.Mtime), Ctime: nfs3.TimeOf(a.Ctime),
	}
}

// setAttrOf converts a sattr3.
func setAttrOf(s *nfs3.SetAttr) vfs.SetAttr {
	out := vfs.SetAttr{Uid: s.Uid, Gid: s.Gid, TouchAtime: s.Atime.Now, TouchMtime: s.Mtime.Now}
	if s.Mode != nil {
		mode := *s.Mode & 0o7777
		out.Mode = &mode
	}
	if s.Size != nil {
		size := int64(min(*s.Size, 1<<63-1))
		out.Size = &size
	}
	if s.Atime.To != nil {
		t := s.Atime.To.Time()
		out.Atime = &t
	}
	if s.Mtime.To != nil {
		t := s.Mtime.To.Time()
		out.Mtime = &t
	}
	return out
}

// modeOf returns the mode that the client requested for a new inode, or otherwise if it sent none.
func modeOf(s *nfs3.SetAttr, otherwise uint32) uint32 {
	if s.Mode != nil {
		return *s.Mode & 0o7777
	}
	return otherwise
}
