// Package vfs defines FS, one volume as POSIX sees it, and the types and helpers that go
// with it. Doors use this package and fsapi only. Package local implements FS over stored
// metadata and chunks, and package remote over a connection to a server.
//
// It must not know protocols, metadata or drives.
package vfs

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// FS is one volume as POSIX sees it. Every method may be called concurrently.
// Names are single components: "", ".", "..", a slash or a NUL in one is
// fsapi.Invalid, over 255 bytes fsapi.NameTooLong. Slices passed in belong to
// the caller again when the call returns. Implementations pass vfstest.
//
// Every call checks permissions by POSIX.1-2017 and acl(5) unless c.KernelChecked.
// An error has the fsapi kind that matches the errno of the corresponding system call.
//
// The arguments decide what a call does; c also has the caller's role (Cred.Door) and the identity of the change
// (Cred.Call). The context carries tracing (Caller), hints that an FS may ignore (hints.go, Lookahead), and two scopes
// that must cover nested calls: SessionFence and WithLeaseHolder.
type FS interface {
	// Lookup finds a name. "." and ".." are understood here.
	Lookup(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) (fsapi.Attr, error)
	// Getattr is stat(2). It sees writes not yet stored.
	Getattr(ctx context.Context, ino fsapi.Ino) (fsapi.Attr, error)
	// Setattr is chmod(2), chown(2), truncate(2), utimensat(2).
	Setattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, s SetAttr) (fsapi.Attr, error)
	// Access is access(2): want is a set of 4 (read), 2 (write), 1 (execute).
	Access(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, want uint32) error
	// Readlink returns the target of a symlink.
	Readlink(ctx context.Context, ino fsapi.Ino) (string, error)

	// Mknod makes an inode of any type: mkdir(2), mknod(2), symlink(2), and a
	// regular file without opening it.
	Mknod(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, n NewNode) (fsapi.Attr, error)
	// Create is open(2) with O_CREAT: flags may hold O_EXCL, O_TRUNC.
	Create(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, n NewNode, flags OpenFlags) (fsapi.Attr, File, error)
	// Link is link(2); Unlink unlink(2); Rmdir rmdir(2).
	Link(ctx context.Context, c *fsapi.Cred, ino, dir fsapi.Ino, name string) (fsapi.Attr, error)
	Unlink(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) error
	Rmdir(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) error
	// Rename is renameat2(2). Before it replaces a regular file, it makes the source's data durable as its ack policy
	// requires (durability, D2).
	Rename(ctx context.Context, c *fsapi.Cred, fromDir fsapi.Ino, from string, toDir fsapi.Ino, to string, flags RenameFlags) error

	// Open is open(2) of a regular file.
	Open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags OpenFlags) (File, error)
	// OpenDir is opendir(3).
	OpenDir(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) (Dir, error)

	// Getxattr returns the whole value; the caller owns it. system.posix_acl_access and system.posix_acl_default are in
	// the kernel's binary form (acl(5), linux/posix_acl_xattr.h). user.strake.policy is the policy as text; setting it
	// changes the named keys (policy.ParseChange).
	Getxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string) ([]byte, error)
	// Setxattr is setxattr(2) with its flags.
	Setxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string, value []byte, flags XattrFlags) error
	Listxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) ([]string, error)
	Removexattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string) error

	// Statfs is statvfs(3) as seen at ino: the nearest quota or the volume.
	Statfs(ctx context.Context, ino fsapi.Ino) (fsapi.StatFS, error)
	// Batch does all of ops or none, in one transaction, in order.
	Batch(ctx context.Context, c *fsapi.Cred, ops []Op) ([]fsapi.Attr, error)
	// CachedResult looks a request up in the volume's duplicate request cache, and changes nothing. It returns the
	// result once that is durable, or ErrNotExecuted.
	//
	// Mknod, Link, Unlink, Rmdir, Rename, Setattr, Setxattr, Removexattr, and Create with OpenExcl store c.Call.Request with a
	// successful change. If the request is already stored, they return the cached result and ignore their arguments. So each
	// takes effect once, even across a crash or failover. Other calls ignore the request. A failed Setattr may have made some
	// of its changes: it stores the request last, after it has flushed a file whose size or times it sets.
	//
	// The result of Mknod, Link and Setattr is the inode's current attributes; if it is gone, only Ino and Type (after
	// Link and Setattr always TypeRegular).
	//
	// A volume keeps a request for an hour, or for five minutes if it has no Slot. After a start it keeps them for an
	// hour. Beyond 65,536 requests it evicts the oldest of the more common kind (with or without a Slot). A leader of an
	// earlier release fails every CachedResult.
	CachedResult(ctx context.Context, r fsapi.RequestID) (fsapi.Attr, error)
	// Syncfs is syncfs(2): everything written before the call is durable.
	Syncfs(ctx context.Context) error
	// Watch calls fn for every change after it happened, in order per inode,
	// until stop is called. fn must return quickly and not call FS.
	Watch(fn func(fsapi.Change)) (stop func())
	// Parent returns one directory and name of an inode, for building paths. It returns 0 and "" for the root, and
	// fsapi.NotExist for an orphan.
	Parent(ctx context.Context, ino fsapi.Ino) (dir fsapi.Ino, name string, err error)
}

// File is an open regular file. Every method may be called concurrently.
type File interface {
	Ino() fsapi.Ino
	Attr(ctx context.Context) (fsapi.Attr, error)
	// ReadAt fills p from off. It returns fewer bytes, with a nil error, only at end of file.
	// It returns fsapi.BadHandle if the file is not open for reading.
	ReadAt(ctx context.Context, p []byte, off int64) (int, error)
	// WriteAt writes all of p or fails; with OpenAppend it writes at the end
	// of file, wherever that is, atomically, and off is ignored.
	WriteAt(ctx context.Context, p []byte, off int64) (int, error)
	// Truncate is ftruncate(2).
	Truncate(ctx context.Context, size int64) error
	// Flush handles close(2) of one descriptor. It releases the POSIX locks of owner, and returns any write-back error
	// that has not been reported yet. If the file was modified and might stay only in memory for more than seconds, it
	// waits in between until the file is durable or ctx ends (D33).
	Flush(ctx context.Context, owner LockOwner) error
	// Sync is fsync(2), or fdatasync(2) with dataOnly. It waits as the ack policy requires (D2), and reports lost writes (D6).
	Sync(ctx context.Context, dataOnly bool) error
	// Allocate is fallocate(2).
	Allocate(ctx context.Context, mode AllocMode, off, n int64) error
	// Seek is lseek(2) with SEEK_DATA or SEEK_HOLE. fsapi.NoDevice past the
	// last data.
	Seek(ctx context.Context, off int64, hole bool) (int64, error)
	// CopyRange is copy_file_range(2): shares chunks where it can. dst must be
	// of the same FS, else fsapi.CrossDevice.
	CopyRange(ctx context.Context, off int64, dst File, dstOff, n int64) (int64, error)
	// GetLock returns a lock that conflicts with l, or one of type LockNone.
	GetLock(ctx context.Context, l Lock) (Lock, error)
	// SetLock takes or (LockNone) releases l. It returns fsapi.WouldBlock on a conflict if wait is false. A wait may
	// fail with fsapi.Deadlock or fsapi.Interrupted.
	SetLock(ctx context.Context, l Lock, wait bool) error
	// Close releases the handle with its flock; it never blocks on storage.
	Close() error
}

// Dir is an open directory. One reader at a time.
type Dir interface {
	// Read calls fn for the entries after cookie, in order, until fn returns false. Cookie 0 starts with "." and "..".
	// An entry that exists throughout a listing is returned exactly once. attrs requests Dirent.Attr.
	Read(ctx context.Context, cookie uint64, attrs bool, fn func(fsapi.Dirent) bool) error
	// ReadNames calls fn for the entries whose names are greater than after, in byte order and without "." and "..",
	// until fn returns false. fn gets each entry's attributes, and owns the value of its extended attribute xattr,
	// which is read without a permission check. That is nil if it is missing or xattr is empty.
	ReadNames(ctx context.Context, after, xattr string, fn func(e fsapi.Dirent, value []byte) bool) error
	// Sync is fsync(2) of the directory: its names are durable.
	Sync(ctx context.Context) error
	Close() error
}

// SetAttr is a change of attributes; nil fields stay. TouchAtime and TouchMtime
// are UTIME_NOW, which needs write permission only.
type SetAttr struct {
	Mode                   *uint32
	Uid, Gid               *uint32
	Size                   *int64
	Atime, Mtime           *time.Time
	TouchAtime, TouchMtime bool
	// Ctime, where set, is taken instead of now (a kernel with write-back
	// caching sends it).
	Ctime *time.Time
}

// OwnedBy returns the change that gives c an inode which the server has created in its place. That is none for root,
// whose files belong to the server's user anyway.
func OwnedBy(c *fsapi.Cred) SetAttr {
	if c.Uid == 0 && c.Gid == 0 {
		return SetAttr{}
	}
	return SetAttr{Uid: &c.Uid, Gid: &c.Gid}
}

// NewNode describes an inode to create. Mode is as the process gave it; Umask is applied unless there is a default ACL.
type NewNode struct {
	Type   fsapi.FileType
	Mode   uint32
	Umask  uint32
	Rdev   uint32
	Target string // TypeSymlink
	// Atime and Mtime, where set, are taken instead of now.
	Atime, Mtime *time.Time
}

// Umasked, added to the mode of a NewNode or an Op, says that the client named no mode, and that the server has derived
// this one from its umask. As in POSIX, a default ACL then applies instead. Earlier releases ignore it.
const Umasked uint32 = 1 << 16

// ModeUnderACL returns the mode from which a default ACL takes away.
func (n *NewNode) ModeUnderACL() uint32 {
	switch {
	case n.Mode&Umasked == 0:
		return n.Mode & fsapi.ModeMask
	case n.Type == fsapi.TypeDirectory:
		return 0o777
	}
	return 0o666
}

// OpenFlags is how to open a file.
type OpenFlags uint32

// The open flags, as of open(2).
const (
	OpenRead    OpenFlags = 1 << 0
	OpenWrite   OpenFlags = 1 << 1
	OpenAppend  OpenFlags = 1 << 2
	OpenTrunc   OpenFlags = 1 << 3
	OpenExcl    OpenFlags = 1 << 4
	OpenSync    OpenFlags = 1 << 5 // each write is as if followed by fsync
	OpenDsync   OpenFlags = 1 << 6
	OpenDirect  OpenFlags = 1 << 7 // do not keep read bytes in the chunk cache
	OpenExec    OpenFlags = 1 << 8 // by execve(2): needs execute, not read, permission
	OpenNoAtime OpenFlags = 1 << 9 // O_NOATIME
	// OpenReplaced refuses a file without a name (fsapi.Stale), unless a rename replaced it within Options.Linger. It is
	// for doors whose clients keep file handles, which must not reach deleted files.
	OpenReplaced OpenFlags = 1 << 10
	// OpenSuperseded declares that the file will be removed once it is copied, so CopyRange from it does not charge the
	// same quotas twice. It works only for the server and administrators; a door must not let clients choose it.
	OpenSuperseded OpenFlags = 1 << 11
	// OpenScan marks background reads, such as for a thumbnail: they do not count for tiering, and ignore share
	// reservations and delegations.
	OpenScan OpenFlags = 1 << 12
	// OpenStable is for FS.Open without OpenWrite. Attr, ReadAt, Seek and CopyRange of the handle see the file as it was
	// when it was opened, also after an OpPut or an append. After other changes of the content, reads may fail with ErrChanged.
	OpenStable OpenFlags = 1 << 13
	// OpenUpload is for FS.Create of a name that satisfies IsUploadTemp. Even if a mount creates it, the file then skips
	// the trash, and is removed if it is abandoned. Servers before 0.26.0 ignore it.
	OpenUpload OpenFlags = 1 << 14
	// OpenUncached is for verifying a copy. A read first stores the file's dirty data, and then gets its bytes from the drives,
	// past every cache (D35). It does not count for tiering. Servers before 0.27.0 ignore it.
	OpenUncached OpenFlags = 1 << 15
	// OpenReclaim is for FS.Open of a file that a mount had open before a restart. It may write to it even if it has been
	// moved to the trash. A session may use it only while it succeeds another, or if it is a node's.
	OpenReclaim OpenFlags = 1 << 16
)

// UncachedHeader, with any value, makes a download through REST use OpenUncached.
const UncachedHeader = "Strake-Uncached"

// RenameFlags are those of renameat2(2).
type RenameFlags uint32

// The rename flags.
const (
	RenameNoReplace RenameFlags = 1
	RenameExchange  RenameFlags = 2
)

// XattrFlags are those of setxattr(2).
type XattrFlags uint32

// The xattr flags.
const (
	XattrCreate  XattrFlags = 1
	XattrReplace XattrFlags = 2
)

// AllocMode is the mode of fallocate(2), with its numbers.
type AllocMode uint32

// The modes of fallocate(2).
const (
	AllocKeepSize AllocMode = 0x01
	AllocPunch    AllocMode = 0x02 // with AllocKeepSize
	AllocCollapse AllocMode = 0x08
	AllocZero     AllocMode = 0x10
	AllocInsert   AllocMode = 0x20
	AllocUnshare  AllocMode = 0x40

	// AllocCheckQuota, alone, is Strake's own mode. It changes and reserves nothing, and returns fsapi.Quota if a write
	// of the range would now. A server of an earlier release returns fsapi.NotSupported.
	AllocCheckQuota AllocMode = 1 << 30
)

// LockType is the type of a lock.
type LockType uint8

// The lock types.
const (
	LockNone  LockType = 0
	LockRead  LockType = 1
	LockWrite LockType = 2
)

// LockOwner tells holders of locks apart: Door and Owner together (for FUSE
// the kernel's lock owner, for NLM the host and its handle).
type LockOwner struct {
	Door  string
	Owner uint64
}

// Lock is a byte-range lock (fcntl(2)) or, with Flock, a whole-file lock (flock(2)). The two kinds do not conflict,
// except as BothKinds describes. End is the last byte, inclusive; 1<<63-1 means the end of the file.
type Lock struct {
	Owner LockOwner
	Flock bool
	Type  LockType
	Start int64
	End   int64
	Pid   uint32
	// Reclaim says that the owner had the lock before the server was restarted. Such a lock is
	// taken while locks are reserved (local.LockTable.Reserve).
	Reclaim bool
}

// BothKinds, as the Start of a lock with Flock, makes it conflict with byte-range locks as well. WebDAV locks use
// this. A server of an earlier release treats the lock as a plain flock.
const BothKinds = -1

// OfBothKinds reports whether l conflicts with flocks and byte-range locks alike.
func (l *Lock) OfBothKinds() bool { return l.Flock && l.Start == BothKinds }

// AsRange converts a BothKinds lock to a byte-range lock of the whole file, to check and report conflicts.
func (l *Lock) AsRange() Lock {
	return Lock{Owner: l.Owner, Type: l.Type, End: 1<<63 - 1, Pid: l.Pid}
}

// OpKind is what an Op of a Batch does. The numbers cross the wire.
type OpKind uint8

// The batch operations.
const (
	OpMkdir   OpKind = 1 // Path; Parents makes missing ones
	OpPut     OpKind = 2 // Path gets Data and, unless it is locked, a new inode; owner, mode and attributes stay
	OpRemove  OpKind = 3 // Path: a file, symlink or empty directory
	OpRename  OpKind = 4 // Path to To, replacing
	OpLink    OpKind = 5 // Path gets the second name To
	OpSetattr OpKind = 6
	OpSymlink OpKind = 7 // Path points to Target
	OpMknod   OpKind = 8 // Path is of Type, with Rdev: a device, FIFO or socket
	// OpXattr sets the extended attribute To, which begins with "user.", of Path to Data. Only RoleVersionOwner may set
	// RetentionXattr this way, on a file that has none; an earlier release refuses that with fsapi.Invalid. Target
	// may then hold policy.Retained.Period, as time.Duration prints it; earlier releases ignore that.
	OpXattr OpKind = 9
)

// The version operations change the versions of the S3 key at the path To, by the rules of package objectmeta. Target
// is a version id. The conditions apply to the version that is replaced or deleted. Only the S3 door may use them.
//
// Path is empty, so that a server of an earlier release returns fsapi.Invalid whatever the state of the key.
const (
	// OpPutVersion prepares the key for the version Target, whose file the following operations write. It moves the
	// current version into history, unless both are the null version.
	OpPutVersion OpKind = 10
	// OpPutDeleteMarker adds the delete marker Target, with the record Data and optionally the time Set.Mtime.
	OpPutDeleteMarker OpKind = 11
	// OpDeleteVersion deletes the version Target, if it exists, and makes the newest remaining one current.
	OpDeleteVersion OpKind = 12
)

// IsVersionOp reports whether k is a version operation.
func (k OpKind) IsVersionOp() bool { return k >= OpPutVersion && k <= OpDeleteVersion }

// Op is one operation of a Batch. Paths are slash-separated from the root.
type Op struct {
	Kind    OpKind
	Path    string
	To      string
	Target  string
	Data    []byte // at most 1 MiB each, 8 MiB a batch
	Mode    uint32 // OpMkdir, OpPut, OpMknod; see NewMode
	Type    fsapi.FileType
	Rdev    uint32
	Parents bool
	Set     SetAttr
	// MayMoveRetained lets an OpRename move a file under retention, without changing it. A door may set it to keep a
	// version, but never for a rename that a client has requested.
	MayMoveRetained bool
	// WithContentStamp prefixes the value of an OpXattr with the file's fsapi.Attr.ContentStamp in decimal and a space, so that
	// a reader can detect later changes of the content.
	WithContentStamp bool
	// IfChange and IfIno, unless 0, must match the change counter and number of the inode at Path, or the batch fails
	// with fsapi.Precondition. IfAbsent requires that Path does not exist. An OpSetattr with an empty Set only checks
	// these conditions.
	IfChange uint64
	IfIno    fsapi.Ino
	IfAbsent bool
}

// RenameContinues, as the Target of an OpRename, declares that the file begins with all the content of the one that it
// replaces, as when an upload is resumed. That one then does not go to the trash. Earlier releases ignore it.
const RenameContinues = "continues"

// NewMode returns the mode of the inode that the operation creates. Without a Mode, that is the one of umask 022.
func (op *Op) NewMode() uint32 {
	switch {
	case op.Mode != 0:
		return op.Mode
	case op.Kind == OpMkdir:
		return 0o755 | Umasked
	}
	return 0o644 | Umasked
}

// ParentMode returns the mode of the directories that Parents creates: the permission bits of Set.Mode, or those of umask
// 022 if that is nil or the operation is OpSetattr.
func (op *Op) ParentMode() uint32 {
	if op.Kind == OpSetattr || op.Set.Mode == nil {
		return 0o755 | Umasked
	}
	return *op.Set.Mode & (0o777 | Umasked)
}

// HardLink is one name of a file.
type HardLink struct {
	Dir  fsapi.Ino
	Name string
}

// LinkLister is an FS that knows all names of a file, where FS.Parent gives one.
type LinkLister interface {
	// HardLinks returns the names of a file that has several, and none for other inodes.
	HardLinks(ctx context.Context, ino fsapi.Ino) ([]HardLink, error)
}

// CheckLockRange returns fsapi.Invalid if the type or range of l is not valid.
func CheckLockRange(l *Lock) error {
	if l.Type > LockWrite || !l.Flock && (l.Start < 0 || l.End < l.Start) {
		return fsapi.Errorf(fsapi.Invalid, "lock of type %d over [%d, %d]", l.Type, l.Start, l.End)
	}
	return nil
}

// CheckLock validates l for a file opened with flags. It returns fsapi.Invalid as CheckLockRange does, and
// fsapi.BadHandle if the open mode does not allow the lock type (fcntl(2)).
func CheckLock(l *Lock, flags OpenFlags) error {
	if err := CheckLockRange(l); err != nil {
		return err
	}
	if !l.Flock && (l.Type == LockRead && flags&OpenRead == 0 || l.Type == LockWrite && flags&OpenWrite == 0) {
		return fsapi.Errorf(fsapi.BadHandle, "the handle is not open for a lock of type %d", l.Type)
	}
	return nil
}

// ChangeCounterStep is how far one write, truncation or change of times advances Attr.Change.
const ChangeCounterStep = 16

// WroteOnce reports whether the caller's one write, truncation or change of times is certainly the only change between
// two values of a regular file's Attr.Change.
func WroteOnce(before, after uint64) bool {
	return before%ChangeCounterStep == 0 && after == before+ChangeCounterStep
}
