package ninep

import (
	"errors"
	"math"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/ninep"
	"github.com/strakefs/strake/internal/vfs"
)

const (
	// statfsBlock is the block size in Rstatfs, in bytes.
	statfsBlock = 4096
	// ioBlock is st_blksize, in bytes. Programs size their reads and writes by it, and an uncached client
	// sends a request for each.
	ioBlock = 128 << 10
	// fsType is V9FS_MAGIC, the f_type of statfs(2).
	fsType = 0x01021997
)

// modeTypes maps file types to the S_IFMT bits of a mode.
var modeTypes = [...]uint32{
	fsapi.TypeRegular: ninep.ModeRegular, fsapi.TypeDirectory: ninep.ModeDir, fsapi.TypeSymlink: ninep.ModeSymlink,
	fsapi.TypeCharDev:  ninep.ModeChar,
	fsapi.TypeBlockDev: ninep.ModeBlock, fsapi.TypeFIFO: ninep.ModeFIFO, fsapi.TypeSocket: ninep.ModeSocket,
}

func qidType(t fsapi.FileType) ninep.QidType {
	switch t {
	case fsapi.TypeDirectory:
		return ninep.QidDir
	case fsapi.TypeSymlink:
		return ninep.QidSymlink
	}
	return ninep.QidFile
}

// qidOf returns the qid of an inode, whose path becomes st_ino. The version is always 0, which stops Linux
// from caching content whatever its mount options: other protocols may change the file, and Linux 7.2 reads
// zeros after evicting the cached start of a new file. Other clients can use the data version in Rgetattr.
func qidOf(a *fsapi.Attr) ninep.Qid { return ninep.Qid{Type: qidType(a.Type), Path: a.Serial()} }

// generation distinguishes the copies of an inode in different snapshots, which share a qid path.
func generation(i fsapi.Ino) uint64 {
	if i < fsapi.FirstSnapshotIno {
		return 0
	}
	return uint64(uint32(i >> fsapi.SnapshotShift))
}

// joinDev encodes a device number in Linux's 32-bit dev_t format.
func joinDev(major, minor uint32) uint32 { return minor&0xff | major<<8 | minor&^0xff<<12 }

func timeOf(t time.Time) ninep.Time {
	return ninep.Time{Sec: uint64(t.Unix()), Nsec: uint64(t.Nanosecond())}
}

func (r *request) getattr(in *ninep.Tgetattr) (ninep.Message, error) {
	p, err := r.ref(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.unref(p)
	a, err := p.FS.Getattr(r, p.ino)
	if err != nil {
		return nil, err
	}
	return &ninep.Rgetattr{
		Mask: ninep.AttrBasic | ninep.AttrBtime | ninep.AttrGen | ninep.AttrDataVersion,
		Qid:  qidOf(&a), Mode: modeTypes[a.Type] | a.Mode, Uid: a.Uid, Gid: a.Gid, Nlink: uint64(a.Nlink), Rdev: uint64(a.Rdev),
		Size: uint64(a.Size), BlockSize: ioBlock, Blocks: uint64(a.Used+511) / 512,
		Atime: timeOf(a.Atime), Mtime: timeOf(a.Mtime), Ctime: timeOf(a.Ctime), Btime: timeOf(a.Btime),
		Gen: generation(a.Ino), DataVersion: a.Change,
	}, nil
}

// setAttrOf converts the valid fields of a Tsetattr.
func setAttrOf(in *ninep.Tsetattr) (s vfs.SetAttr, err error) {
	if in.Mask&ninep.SetMode != 0 {
		mode := in.Mode & fsapi.ModeMask
		s.Mode = &mode
	}
	if in.Mask&ninep.SetUid != 0 {
		s.Uid = &in.Uid
	}
	if in.Mask&ninep.SetGid != 0 {
		s.Gid = &in.Gid
	}
	if in.Mask&ninep.SetSize != 0 {
		if in.Size > math.MaxInt64 {
			return s, fsapi.Errorf(fsapi.Invalid, "a size of %d bytes", in.Size)
		}
		size := int64(in.Size)
		s.Size = &size
	}
	set := func(mask, to ninep.SetMask, t ninep.Time, at **time.Time, touch *bool) {
		switch {
		case in.Mask&mask == 0:
		case in.Mask&to == 0:
			*touch = true
		default:
			v := time.Unix(int64(t.Sec), int64(t.Nsec))
			*at = &v
		}
	}
	set(ninep.SetAtime, ninep.SetAtimeTo, in.Atime, &s.Atime, &s.TouchAtime)
	set(ninep.SetMtime, ninep.SetMtimeTo, in.Mtime, &s.Mtime, &s.TouchMtime)
	return s, nil
}

func (r *request) setattr(in *ninep.Tsetattr) (ninep.Message, error) {
	set, err := setAttrOf(in)
	if err != nil {
		return nil, err
	}
	p, err := r.refWritable(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.unref(p)
	if set.Size != nil && p.open != nil && p.open.writes { // ftruncate(2) works whatever the file's current mode
		if err := p.open.file.Truncate(r, *set.Size); err != nil {
			return nil, err
		}
		set.Size, set.TouchMtime = nil, false
	}
	if set == (vfs.SetAttr{}) {
		return &ninep.Rsetattr{}, nil
	}
	gid := noGroup
	if set.Gid != nil {
		gid = *set.Gid
	}
	err = p.asUser(r, gid, func(c *fsapi.Cred) error {
		_, err := p.FS.Setattr(r, c, p.ino, set)
		return err
	}, p.ino)
	if errors.Is(err, fsapi.NotPermitted) && r.onlyClearsSetID(p, &set) {
		_, err = p.FS.Setattr(r, &fsapi.Cred{Door: fsapi.ParseDoor(doorName)}, p.ino, set)
	}
	return &ninep.Rsetattr{}, err
}

// onlyClearsSetID reports whether set only clears setuid or setgid on a file that the user may write. The
// client's kernel sends such a change before a write, even if the user is not the owner.
func (r *request) onlyClearsSetID(p fidRef, set *vfs.SetAttr) bool {
	if set.Mode == nil || *set != (vfs.SetAttr{Mode: set.Mode}) {
		return false
	}
	a, err := p.FS.Getattr(r, p.ino)
	const privileges = fsapi.ModeSetuid | fsapi.ModeSetgid
	if err != nil || a.Type != fsapi.TypeRegular {
		return false
	}
	added, removed := *set.Mode&^a.Mode, a.Mode&^*set.Mode
	if added != 0 || removed&^privileges != 0 {
		return false
	}
	if p.open != nil && p.open.writes {
		return true
	}
	const write = 2
	return p.asUser(r, noGroup, func(c *fsapi.Cred) error { return p.FS.Access(r, c, p.ino, write) }, p.ino) == nil
}

func (r *request) statfs(in *ninep.Tstatfs) (ninep.Message, error) {
	p, err := r.ref(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.unref(p)
	s, err := p.FS.Statfs(r, p.ino)
	return &ninep.Rstatfs{
		FSType: fsType, BlockSize: statfsBlock,
		Blocks: uint64(s.Total) / statfsBlock, BlocksFree: uint64(s.Free) / statfsBlock, BlocksAvail: uint64(s.Avail) / statfsBlock,
		Files: uint64(s.Inodes + s.InodesFree), FilesFree: uint64(s.InodesFree), FSID: uint64(p.Volume), NameLen: fsapi.MaxName,
	}, err
}
