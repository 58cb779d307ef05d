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
	// block is how programs on clients see the file system: in statfs(2).
	block = 4096
	// ioBlock is st_blksize of files. A client without a cache asks for each of a program's reads
	// and writes, which are as large as this says.
	ioBlock = 128 << 10
	// fsType is what statfs(2) says of mounts of v9fs.
	fsType = 0x01021997
)

// formats are the file types in the high bits of a mode.
var formats = [...]uint32{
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

// qidOf stands for an inode. Its path becomes st_ino. Version 0 tells Linux to keep no content,
// whatever it was mounted with: other doors may change the file, and Linux 7.2 reads zeros where
// it had kept the beginning of a new file and forgot it. Tgetattr has the version for others.
func qidOf(a *fsapi.Attr) ninep.Qid { return ninep.Qid{Type: qidType(a.Type), Path: a.Serial()} }

// generation tells inodes apart that have one serial number: those of several snapshots.
func generation(i fsapi.Ino) uint64 {
	if i < fsapi.FirstSnapshotIno {
		return 0
	}
	return uint64(uint32(i >> fsapi.SnapshotShift))
}

// joinDev is a device number, as Linux encodes dev_t in 32 bits.
func joinDev(major, minor uint32) uint32 { return minor&0xff | major<<8 | minor&^0xff<<12 }

func timeOf(t time.Time) ninep.Time {
	return ninep.Time{Sec: uint64(t.Unix()), Nsec: uint64(t.Nanosecond())}
}

func (r *request) getattr(in *ninep.Tgetattr) (ninep.Message, error) {
	p, err := r.use(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.leave(p)
	a, err := p.FS.Getattr(r, p.ino)
	if err != nil {
		return nil, err
	}
	return &ninep.Rgetattr{
		Mask: ninep.AttrBasic | ninep.AttrBtime | ninep.AttrGen | ninep.AttrDataVersion,
		Qid:  qidOf(&a), Mode: formats[a.Type] | a.Mode, Uid: a.Uid, Gid: a.Gid, Nlink: uint64(a.Nlink), Rdev: uint64(a.Rdev),
		Size: uint64(a.Size), BlockSize: ioBlock, Blocks: uint64(a.Used+511) / 512,
		Atime: timeOf(a.Atime), Mtime: timeOf(a.Mtime), Ctime: timeOf(a.Ctime), Btime: timeOf(a.Btime),
		Gen: generation(a.Ino), DataVersion: a.Change,
	}, nil
}

// setOf is the change that a client asks for.
func setOf(in *ninep.Tsetattr) (s vfs.SetAttr, err error) {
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
	set, err := setOf(in)
	if err != nil {
		return nil, err
	}
	p, err := r.change(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.leave(p)
	if set.Size != nil && p.open != nil && p.open.writes { // ftruncate(2): the mode does not matter any more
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
	err = p.as(r, gid, func(c *fsapi.Cred) error {
		_, err := p.FS.Setattr(r, c, p.ino, set)
		return err
	}, p.ino)
	if errors.Is(err, fsapi.NotPermitted) && r.unprivileges(p, &set) {
		_, err = p.FS.Setattr(r, &fsapi.Cred{Door: fsapi.ParseDoor(doorName)}, p.ino, set)
	}
	return &ninep.Rsetattr{}, err
}

// unprivileges reports whether a change only takes setuid and setgid from a file, by somebody
// who may write it. A client's kernel does this for him before he writes.
func (r *request) unprivileges(p place, set *vfs.SetAttr) bool {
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
	return p.as(r, noGroup, func(c *fsapi.Cred) error { return p.FS.Access(r, c, p.ino, write) }, p.ino) == nil
}

func (r *request) statfs(in *ninep.Tstatfs) (ninep.Message, error) {
	p, err := r.use(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.leave(p)
	s, err := p.FS.Statfs(r, p.ino)
	return &ninep.Rstatfs{
		FSType: fsType, BlockSize: block,
		Blocks: uint64(s.Total) / block, BlocksFree: uint64(s.Free) / block, BlocksAvail: uint64(s.Avail) / block,
		Files: uint64(s.Inodes + s.InodesFree), FilesFree: uint64(s.InodesFree), FSID: uint64(p.Volume), NameLen: fsapi.MaxName,
	}, err
}
