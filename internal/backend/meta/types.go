package meta

import (
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// Flags of an inode. The numbers are stored: append only.
type Flags uint32

// The inode flags.
const (
	HasXattr  Flags = 1 << 0 // has extended attributes
	HasACL    Flags = 1 << 1 // has an access ACL
	HasDefACL Flags = 1 << 2 // has a default ACL (directories)
	HasPolicy Flags = 1 << 3 // has a policy of its own
	HasQuota  Flags = 1 << 4 // has a quota (directories)
	Orphan    Flags = 1 << 5 // unlinked but open
	Trashed   Flags = 1 << 6 // in the trash; Attr.Nlink is 0
	// HasRetention is set if the file has a retention record, which may have expired.
	HasRetention Flags = 1 << 7
	// hasTrashNotes is set if the file has had a hard link in the trash, or was made as a copy there: see trashbyfile.go.
	hasTrashNotes Flags = 1 << 8
)

// Inode is an inode and its primary name, initially the name it was created with. If that link is removed, the first
// remaining one, by directory number and name, becomes primary. IsAncestor, EffectivePolicy and quotas follow primary
// names. The caller may modify only the fields that SetInode lists.
type Inode struct {
	fsapi.Attr
	Parent fsapi.Ino // directory of the primary name, or the last one if trashed; 0 for the root and orphans
	Name   string
	Target string // TypeSymlink
	Flags  Flags

	embedded  bool   // stored in the dentry Parent/Name, its only name, rather than in the inode table
	cookie    uint64 // of that dentry
	deletedAt int64  // Trashed: when, Unix nanoseconds
	expiresAt int64  // Trashed: until when it is kept, Unix nanoseconds

	accounted accountedState // what the usage ledger has charged for it, as of its last read or store
}

// quotaDir returns the innermost directory whose quota can apply to in: itself, or its parent. It returns 0 for an
// unlinked inode.
func (in *Inode) quotaDir() fsapi.Ino {
	switch {
	case in.Nlink == 0:
		return 0
	case in.Type == fsapi.TypeDirectory:
		return in.Ino
	}
	return in.Parent
}

// NewInode holds the arguments of Create. Nil times default to the transaction's.
type NewInode struct {
	Type   fsapi.FileType
	Mode   uint32
	Uid    uint32
	Gid    uint32
	Rdev   uint32
	Target string
	Atime  *time.Time
	Mtime  *time.Time
	// Ino is a number reserved with Store.NewIno, or 0 to take one.
	Ino fsapi.Ino
}

// UnlinkMode selects what happens to a file when its last name is removed.
type UnlinkMode uint8

// The values of UnlinkMode.
const (
	UnlinkDelete   UnlinkMode = iota // its storage is released (in steps, by Reclaim)
	UnlinkToOrphan                   // a handle is open: it lives until DropOrphan
	UnlinkToTrash                    // it goes to the trash
)

// Volume is the record of a volume.
type Volume struct {
	ID        fsapi.VolumeID
	Name      string
	Created   time.Time
	Encrypted bool
	Policy    policy.Policy // every field set
	Quota     Quota
	Deleting  bool
}

// Quota bounds a volume or a directory subtree. Zero is no bound.
type Quota struct {
	Bytes  int64
	Inodes int64
}

// TrashEntry is one deleted file, symlink or directory in the trash.
type TrashEntry struct {
	Ino     fsapi.Ino
	Path    string // where it was, from the volume's root
	Deleted time.Time
	Expires time.Time
	Attr    fsapi.Attr

	Parent fsapi.Ino // the directory it was in, which may be in the trash, or gone
	Name   string
	// IsRemovedLink is set if the entry is only a removed hard link. The file is still linked, or has its own entry.
	IsRemovedLink bool
	Removal
}

// Removal records how an entry got into the trash. It is zero for removals by older releases.
type Removal struct {
	HasUser  bool
	User     uint32    // uid of the remover, if HasUser
	Account  uint64    // fsapi.Cred.Account of the remover; 0: no user, or unknown
	Door     string    // the protocol frontend that was used
	DirMtime time.Time // the directory's mtime before the removal; zero if unknown
	Deletion uint64    // fsapi.Cred.Deletion of the removal
	Replaced bool      // new content took the name, so nobody asked for a deletion
	CopyOf   fsapi.Ino // the file whose earlier content this is, if that was truncated; otherwise 0
	Quota    Quota     // that a directory had
}

// SegmentUse is a stored segment and how much of it is live.
type SegmentUse struct {
	fsapi.Segment
	LiveBytes int64 // bytes of frames that chunk records point to
}

// Options of Open.
type Options struct {
	Clock clock.Clock
	// Uptime is age.Options.Uptime. If it is nil, as in tools that edit the metadata, the age clock is read but not stored.
	Uptime func() time.Duration
	// Boot is age.Options.Boot.
	Boot string
	// Stepped is age.Options.Stepped.
	Stepped time.Duration
	// unverified replaces age.MachineUnverified in tests.
	unverified func() bool
	// MinTime is an optional lower bound for timestamps: the time of the last change by another machine, whose clock may
	// be ahead.
	MinTime time.Time
	// CheckDiskSpace returns an error while the metadata disk is so full that the remaining space is reserved for deletions. It
	// may be nil. It runs inside transactions and must be fast.
	CheckDiskSpace func() error
	// DefaultVolume names the volume whose top-level directories cannot take the names of other
	// volumes. Empty: none.
	DefaultVolume string
	// ServerUser is the user who runs the server, and owns the files of callers without a uid of their own.
	ServerUser Ownership
	// ReadCacheBytes bounds the bytes that are kept for ListDir and CachedXattr. 0: DefaultReadCacheBytes.
	ReadCacheBytes int
	// Grace is how long the copies that a change of policy drops are kept: see Grace. 0: not at all.
	Grace time.Duration
	// DriveLeaving reports whether a drive is being emptied or removed. New parts on such a drive, or on one without a
	// record, are refused with ErrDriveLeft. It runs inside transactions and must not block. If it is nil, drives are
	// not checked and need no records.
	DriveLeaving func(DriveRecord) bool
}
