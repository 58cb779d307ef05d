//go:build linux

package fuse

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/fuseconn"
	"github.com/strakefs/strake/internal/vfs"
)

// changeKind is the call of vfs.FS that a change stands for. The numbers are in mountstate.State.Names.
type changeKind uint8

const (
	changeMake changeKind = iota + 1
	changeLink
	changeUnlink
	changeRmdir
	changeRename
	changeSetattr
	changeSetxattr
	changeRemovexattr
)

// change is a change of names or attributes.
type change struct {
	changeHead
	name  string
	other string // the new name, the target of a symlink, or the value of an extended attribute
}

// changeHead is the fixed part of a change, as it is logged.
type changeHead struct {
	Request      fuseconn.RequestID
	Ino          fsapi.Ino // the directory, or the inode whose attributes change
	Other        fsapi.Ino // the inode that is made or linked, or the new directory
	Before       uint64    // Attr.Change of Ino before the change
	Order        uint64    // from changeOrder
	At           int64     // Unix nanoseconds
	Atime, Mtime int64     // likewise
	Uid, Gid     uint32    // of the caller
	NewUid       uint32
	NewGid       uint32
	Mode, Umask  uint32
	Rdev         uint32
	Flags        uint32 // of the rename or the extended attribute; for changeSetattr the fuse.FATTR_… bits
	NameLen      uint16
	Kind         changeKind
	Type         fsapi.FileType
}

// changeOrder numbers the changes of all mounts of this process.
var changeOrder atomic.Uint64

// bytesOf returns the memory of a struct without pointers.
func bytesOf[T any](v *T) []byte {
	return unsafe.Slice((*byte)(unsafe.Pointer(v)), unsafe.Sizeof(*v))
}

// stringBytes returns the bytes of s, which must not be changed.
func stringBytes(s string) []byte { return unsafe.Slice(unsafe.StringData(s), len(s)) }

func (ch *change) apply(ctx context.Context, fs vfs.FS, c *fsapi.Cred) (a fsapi.Attr, err error) {
	switch ch.Kind {
	case changeMake:
		return fs.Mknod(ctx, c, ch.Ino, ch.name, vfs.NewNode{Type: ch.Type, Mode: ch.Mode, Umask: ch.Umask, Rdev: ch.Rdev, Target: ch.other})
	case changeLink:
		return fs.Link(ctx, c, ch.Other, ch.Ino, ch.name)
	case changeUnlink:
		return a, fs.Unlink(ctx, c, ch.Ino, ch.name)
	case changeRmdir:
		return a, fs.Rmdir(ctx, c, ch.Ino, ch.name)
	case changeRename:
		return a, fs.Rename(ctx, c, ch.Ino, ch.name, ch.Other, ch.other, vfs.RenameFlags(ch.Flags))
	case changeSetattr:
		return fs.Setattr(ctx, c, ch.Ino, ch.setAttr())
	case changeSetxattr:
		return a, fs.Setxattr(ctx, c, ch.Ino, ch.name, []byte(ch.other), vfs.XattrFlags(ch.Flags))
	case changeRemovexattr:
		return a, fs.Removexattr(ctx, c, ch.Ino, ch.name)
	}
	return a, fsapi.Errorf(fsapi.NotSupported, "a later version has logged a change of kind %d", ch.Kind)
}

// setattrChange returns the change by which an inode got the attributes a. It has no Flags if s has set only what
// unsyncedFiles tracks.
func setattrChange(s *vfs.SetAttr, a *fsapi.Attr) *change {
	ch := &change{changeHead: changeHead{
		Kind: changeSetattr, Ino: a.Ino, Mode: a.Mode, NewUid: a.Uid, NewGid: a.Gid, Atime: a.Atime.UnixNano(), Mtime: a.Mtime.UnixNano(),
	}}
	if s.Mode != nil {
		ch.Flags |= fuse.FATTR_MODE
	}
	if s.Uid != nil || s.Gid != nil {
		ch.Flags |= fuse.FATTR_UID
	}
	if a.Type != fsapi.TypeRegular && setsTimes(s) {
		ch.Flags |= fuse.FATTR_MTIME
	}
	return ch
}

func setsTimes(s *vfs.SetAttr) bool {
	return s.Atime != nil || s.Mtime != nil || s.TouchAtime || s.TouchMtime
}

func (ch *change) setAttr() (s vfs.SetAttr) {
	if ch.Flags&fuse.FATTR_MODE != 0 {
		s.Mode = &ch.Mode
	}
	if ch.Flags&fuse.FATTR_UID != 0 {
		s.Uid, s.Gid = &ch.NewUid, &ch.NewGid
	}
	if ch.Flags&fuse.FATTR_MTIME != 0 {
		s.Atime, s.Mtime = new(time.Unix(0, ch.Atime)), new(time.Unix(0, ch.Mtime))
	}
	return s
}

// execute makes a change for a request, once.
func (r *raw) execute(ctx context.Context, h *fuse.InHeader, ch *change) (fsapi.Attr, error) {
	c, a, err := r.once(ctx, h)
	if c == nil {
		return a, err
	}
	before := r.names.counter(ctx, ch.Ino)
	if a, err = ch.apply(ctx, r.fs, c); err == nil {
		r.names.record(h, ch, before, a.Ino)
	}
	return a, err
}

// nameLog lets the next process repeat the changes of names and attributes that a crash has taken back. Programs go on as
// if they had been made: SQLite would roll a committed transaction back if its deleted journal returned.
//
// Only a server's own mount has the log, since other clients may change the names of a shared one meanwhile. There a
// change that is not durable marks its directory as unsynced. Safe for concurrent use.
type nameLog struct {
	r  *raw
	mu sync.Mutex // guards mountstate.State.Names
}

// counter returns the change counter of an inode, to pass to record.
func (l *nameLog) counter(ctx context.Context, ino fsapi.Ino) uint64 {
	if !l.r.restartable || l.r.o.Shared {
		return 0
	}
	a, _ := l.r.o.Restart.Backend.Getattr(ctx, ino) // the change will fail too
	return a.Change
}

// record logs a change that has been made. made is the inode of its result.
func (l *nameLog) record(h *fuse.InHeader, ch *change, before uint64, made fsapi.Ino) {
	switch r := l.r; {
	case !r.restartable || ch.Ino >= fsapi.FirstVirtualIno:
	case r.o.Shared:
		r.unsynced.noteIfBuffered(ch.Ino, h.Uid)
		if ch.Kind == changeRename {
			r.unsynced.noteIfBuffered(ch.Other, h.Uid)
		}
	default:
		ch.Request, ch.Uid, ch.Gid, ch.Before, ch.At = fuseconn.IDOf(h), h.Uid, h.Gid, before, time.Now().UnixNano()
		if ch.Kind == changeMake {
			ch.Other = made
		}
		l.append(ch)
	}
}

func (l *nameLog) append(ch *change) {
	ch.NameLen = uint16(len(ch.name))
	l.mu.Lock()
	defer l.mu.Unlock()
	ch.Order = changeOrder.Add(1)
	l.r.state.Names.Append(1, bytesOf(&ch.changeHead), stringBytes(ch.name), stringBytes(ch.other))
}
