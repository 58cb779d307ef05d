package fsapi

import (
	"slices"
	"time"
)

// FileType is the type of an inode. The numbers are stored: append only.
type FileType uint8

// The file types of POSIX.
const (
	TypeRegular   FileType = 1
	TypeDirectory FileType = 2
	TypeSymlink   FileType = 3
	TypeCharDev   FileType = 4
	TypeBlockDev  FileType = 5
	TypeFIFO      FileType = 6
	TypeSocket    FileType = 7
)

// Permission bits beyond rwxrwxrwx, as in st_mode of stat(2).
const (
	ModeSetuid uint32 = 0o4000
	ModeSetgid uint32 = 0o2000
	ModeSticky uint32 = 0o1000
	ModeMask   uint32 = 0o7777
)

// TempPrefix begins the names of files that a door, a copy or a restore has not finished. Consumers of change events
// can ignore them.
const TempPrefix = ".strake-"

// Bounds of the namespace.
const (
	MaxName      = 255       // bytes in a name
	MaxSymlink   = 4095      // bytes in a symlink's target
	MaxLinks     = 1<<31 - 1 // hard links of an inode
	MaxXattrName = 255       // bytes in an extended attribute's name, prefix included
	MaxXattr     = 64 << 10  // bytes in an extended attribute's value
	MaxXattrList = 64 << 10  // bytes in the names of an inode's extended attributes, each with a NUL: what listxattr(2) gives
	MaxFileSize  = 1<<62 - 1 // bytes in a file
)

// Attr holds an inode's attributes, as in stat(2).
type Attr struct {
	Ino    Ino
	Type   FileType
	Mode   uint32 // permission bits with setuid, setgid, sticky: 0..07777
	Uid    uint32
	Gid    uint32
	Nlink  uint32
	Rdev   uint32 // device number of a device node, as Linux encodes dev_t in 32 bits
	Size   int64  // bytes
	Used   int64  // bytes of file ranges that hold data or are preallocated; st_blocks is Used/512 rounded up
	Atime  time.Time
	Mtime  time.Time
	Ctime  time.Time
	Btime  time.Time // creation
	Change uint64    // grows with every change of content or attributes; the basis of ETags and NFS pre/post checks

	Skew ContentSkew // of a regular file: see ContentVersion
}

// Dirent is one name in a directory.
type Dirent struct {
	Name   string
	Ino    Ino
	Type   FileType
	Cookie uint64 // position after this entry: unique within the directory for as long as the entry lives; > 2
	Attr   Attr   // set where the reader asked for attributes
	// NoXattrs, if set, says that the file had no extended attributes when Attr was read. It does not cross the wire.
	NoXattrs bool
}

// Cred holds the effective ids of the caller, and the options and identity of its call. Groups are the supplementary
// groups; the slice belongs to the caller and is not modified.
type Cred struct {
	Uid    uint32
	Gid    uint32
	Groups []uint32
	// KernelChecked says that the client, a kernel mounted with default_permissions,
	// has applied mode bits, ACLs, the sticky bit and ownership rules already.
	KernelChecked bool
	// Unprivileged says that the caller does not administer the server, even with uid 0: a write
	// token, or a user without a uid. Package access and network exports set it.
	Unprivileged bool
	// FSetID lets an Unprivileged uid 0 write to a program without clearing its set-ID bits, as
	// CAP_FSETID does. It does not cross the wire.
	FSetID bool
	// NoAtime keeps a listing from updating the directory's access time (O_NOATIME).
	NoAtime bool
	// Door is the protocol frontend that makes the call; zero: the server itself.
	Door Door
	// Call identifies the change. A decorator that derives other credentials for the same call must keep it.
	Call Call
	// Client is the calling NFSv4 client, or 0. Its own delegations and share reservations do not conflict with the call.
	Client ClientID
	// NoWait has a call wait about a second at most for the recall of a delegation. Then it fails with vfs.ErrRecalling.
	NoWait bool
	// Account distinguishes users who act as the same uid, so that each has a separate trash under a quota. It
	// is greater than any uid, or 0 if the caller is not a Strake user. It grants no permissions.
	Account uint64
	// Deletion, unless 0, makes the removals that share it one entry of the trash. It is the time at which the first of
	// them was requested, in Unix nanoseconds. It crosses the wire only with Unlink and Rmdir.
	Deletion uint64
}

// ClientID names a client of NFSv4. It is the same at every node, and after a restart of either side. It is never 0.
type ClientID uint64

// Root is the superuser's credentials.
var Root = &Cred{}

// InGroup reports whether gid is the primary or a supplementary group of c.
func (c *Cred) InGroup(gid uint32) bool {
	return c.Gid == gid || slices.Contains(c.Groups, gid)
}

// ExtentKind says what an extent's range holds. The numbers are stored:
// append only.
type ExtentKind uint8

// The kinds of extent. A range with no extent is a hole.
const (
	ExtentData      ExtentKind = 1 // a range of a chunk
	ExtentInline    ExtentKind = 2 // the bytes themselves, sealed as a frame, in the extent record
	ExtentUnwritten ExtentKind = 3 // preallocated: reads as zeros, counts as used
)

// Extent maps the file range [Off, Off+Len) to bytes. For ExtentData and
// ExtentInline these are the chunk's bytes [ChunkOff, ChunkOff+Len).
type Extent struct {
	Off      int64
	Len      int64
	Kind     ExtentKind
	Chunk    ChunkID
	ChunkOff uint32
	ChunkLen uint32   // plaintext length of the whole chunk
	Loc      Location // of the chunk when the extent was written; valid as long as that segment exists
	Inline   []byte   // ExtentInline: the sealed frame
}

// End is the first byte after the extent.
func (e *Extent) End() int64 { return e.Off + e.Len }

// Usage is the space and the inodes that a volume or subtree uses.
type Usage struct {
	Bytes  int64 // sum of Attr.Used
	Inodes int64
}

// StatFS is a volume's capacity as in statvfs(3), in bytes and inodes. Used + Free == Total. Avail is the space
// that a user may still write.
type StatFS struct {
	Total, Used, Free, Avail int64
	Inodes, InodesFree       int64
}

// RetentionXattr is the extended attribute that holds a file's retention, as
// policy.Retained's text. Package meta's SetXattr and RemoveXattr leave it alone.
const RetentionXattr = "user.strake.retention"
