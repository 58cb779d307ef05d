package transfer

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"hash"
	"io"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Kind is the way in which a copy differs from its source. The values appear in JSON.
type Kind string

// The kinds of difference.
const (
	Missing    Kind = "missing"    // only the source has the name
	Leftover   Kind = "leftover"   // an earlier run imported it, and the source no longer has it
	Extra      Kind = "extra"      // only the destination has it, and no run is known to have imported it
	Unreadable Kind = "unreadable" // on either side, so it could not be compared

	DiffType    Kind = "type"
	DiffContent Kind = "content"
	DiffTarget  Kind = "target"
	DiffDevice  Kind = "device"
	DiffOwner   Kind = "owner"
	DiffGroup   Kind = "group"
	DiffMode    Kind = "mode"
	DiffMtime   Kind = "mtime"
	DiffLinks   Kind = "links"
	DiffACL     Kind = "acl"
	DiffXattr   Kind = "xattr"
)

// shapeDiffers compares existence, type, size, symlink target and device number. It returns the first
// difference, or "". A file that differs in one of these must be recreated.
func shapeDiffers(e, old *Entry) Kind {
	switch {
	case old == nil:
		return Missing
	case old.Type != e.Type:
		return DiffType
	case old.Size != e.Size:
		return DiffContent
	case old.Target != e.Target:
		return DiffTarget
	case old.Rdev != e.Rdev:
		return DiffDevice
	}
	return ""
}

// attrsDiffer compares what chown, chmod, utimes and setxattr can set in the destination.
func (c *Capabilities) attrsDiffer(e, old *Entry) (kinds []Kind) {
	add := func(k Kind, differs bool) {
		if differs && !slices.Contains(kinds, k) {
			kinds = append(kinds, k)
		}
	}
	isSymlink := e.Type == fsapi.TypeSymlink
	add(DiffOwner, e.Uid != old.Uid && c.setsOwner())
	add(DiffGroup, e.Gid != old.Gid && c.setsGroup(e.Gid))
	add(DiffMode, (e.Mode^old.Mode)&keptModeBits != 0 && keepsModes && c.Modes && !isSymlink)
	add(DiffMtime, !c.closestTime(e.Mtime, old.Mtime) && (keepsSymlinkTimes || !isSymlink))
	for _, name := range c.xattrsDiffer(e, old) {
		isACL := strings.HasPrefix(name, aclPrefix)
		add(DiffACL, isACL)
		add(DiffXattr, !isACL)
	}
	return kinds
}

// xattrsDiffer names the extended attributes that must be set or removed to make old like e.
func (c *Capabilities) xattrsDiffer(e, old *Entry) (names []string) {
	for name, value := range e.Xattrs {
		rewrittenByServer := name == vfs.ObjectXattr && c.Transactions
		if was, ok := old.Xattrs[name]; !ok || !bytes.Equal(value, was) && !rewrittenByServer {
			names = append(names, name)
		}
	}
	for name := range old.Xattrs {
		if _, ok := e.Xattrs[name]; !ok && keepsXattrs && e.Err == nil && c.storesXattr(name) && !setByDestination(name) {
			names = append(names, name)
		}
	}
	return names
}

// setByDestination reports whether a file keeps an attribute although its source has none: those that the
// server gives a bucket, an object or a retained file, and the label that SELinux gives every file.
func setByDestination(name string) bool {
	return strings.HasPrefix(name, "user.s3.") || name == fsapi.RetentionXattr || name == "security.selinux"
}

// contentMatch is the result of comparing two files without reading them.
type contentMatch uint8

const (
	contentDiffers contentMatch = iota
	contentUnknown              // the bytes must be compared
	contentSame
)

// quickCheck compares two files by size and mtime, like rsync's quick check. known is false if the journal has
// no record of the source with its current ctime. The bytes must then be compared: a program may have written
// the file and reset its mtime, but a chmod or a new hard link changes the ctime too.
func (r *Run) quickCheck(e, old *Entry, known bool) contentMatch {
	sameTime := old != nil && r.can.sameTime(e.Mtime, old.Mtime)
	switch year := e.Mtime.UTC().Year(); {
	case shapeDiffers(e, old) != "":
		return contentDiffers
	case e.Type != fsapi.TypeRegular, sameTime && known && !r.o.Checksum:
		return contentSame
	case sameTime, r.o.Checksum, year <= 1980, year >= 2038: // FAT, ext3 and XFS cannot store such dates
		return contentUnknown
	}
	return contentDiffers
}

// sameBytes reports whether the source file e has the same content as the destination's file at the path to.
func (r *Run) sameBytes(ctx context.Context, src Tree, e *Entry, to string) (bool, error) {
	a, err := digestOf(ctx, src, e.Path, e.Size)
	if err != nil {
		return false, err
	}
	b, err := digestOf(ctx, r.o.Dest, to, e.Size)
	return a == b, err
}

// digestOf returns the sparseDigest of a file, without reading its holes.
func digestOf(ctx context.Context, t Tree, p string, size int64) (sum [sha256.Size]byte, err error) {
	f, err := t.Open(ctx, p, size)
	if err != nil {
		return sum, err
	}
	defer f.Close()
	d := sparseDigest{hash: sha256.New()}
	buf := make([]byte, min(f.Size()+1, 1<<20)) // an uncached file has no read-ahead
	err = f.Ranges(ctx, func(off, n int64) error {
		s, err := f.Section(ctx, off, n)
		if err != nil {
			return err
		}
		defer s.Close()
		_, err = io.CopyBuffer(io.NewOffsetWriter(&d, off), &exactReader{s, n}, buf)
		return fsapi.Wrap(fsapi.KindOf(err), err, "read "+join(t.String(), p))
	})
	return d.sum(f.Size()), err
}

// sparseDigest hashes the blocks of a file that are not all zeros, each with its number. So the sum does not
// depend on which zeros a file system keeps as holes, and holes cost nothing.
type sparseDigest struct {
	hash   hash.Hash
	number int64
	block  [4096]byte
}

// WriteAt implements io.WriterAt for ascending offsets.
func (d *sparseDigest) WriteAt(p []byte, off int64) (int, error) {
	const size = int64(len(d.block))
	for rest := p; len(rest) > 0; {
		if off/size != d.number {
			d.flush()
			d.number = off / size
		}
		n := copy(d.block[off%size:], rest)
		rest, off = rest[n:], off+int64(n)
	}
	return len(p), nil
}

var zeroBlock [len(sparseDigest{}.block)]byte

func (d *sparseDigest) flush() {
	if d.block != zeroBlock {
		d.hash.Write(binary.BigEndian.AppendUint64(nil, uint64(d.number)))
		d.hash.Write(d.block[:])
		d.block = zeroBlock
	}
}

func (d *sparseDigest) sum(size int64) [sha256.Size]byte {
	d.flush()
	d.hash.Write(binary.BigEndian.AppendUint64(nil, uint64(size)))
	return [sha256.Size]byte(d.hash.Sum(nil))
}
