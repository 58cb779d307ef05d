package compound

import (
	"bytes"
	"cmp"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/nfs/acl"
	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/vfs"
)

func writeOnlyAttrs() nfs4.Bitmap {
	return nfs4.BitmapOf(nfs4.AttrTimeAccessSet, nfs4.AttrTimeModifySet, nfs4.AttrModeUmask)
}

func settableAttrs() nfs4.Bitmap {
	return writeOnlyAttrs().Or(nfs4.BitmapOf(nfs4.AttrSize, nfs4.AttrACL, nfs4.AttrMode, nfs4.AttrOwner, nfs4.AttrOwnerGroup))
}

// exclusiveCreateAttrs returns the attributes that an exclusive create may set (suppattr_exclcreat). The
// access and modification times are excluded because they store the create verifier.
func exclusiveCreateAttrs() nfs4.Bitmap {
	return settableAttrs().Without(nfs4.BitmapOf(nfs4.AttrTimeAccessSet, nfs4.AttrTimeModifySet))
}

// fixedAttrs returns the per-file-system attributes, which depend only on the minor version and the lease
// time.
func fixedAttrs(minor uint32, lease time.Duration) nfs4.FSAttrs {
	known := nfs4.Known(minor)
	return nfs4.FSAttrs{
		SupportedAttrs: known, SuppattrExcl: exclusiveCreateAttrs().And(known), LeaseTime: uint32(lease / time.Second),
		ACLSupport: nfs4.ACESupportAllow | nfs4.ACESupportDeny, TimeDelta: nfs4.Time{Nsec: 1},
		MaxLink: fsapi.MaxLinks, MaxName: fsapi.MaxName, MaxFileSize: fsapi.MaxFileSize,
		MaxRead: fsal.MaxTransfer, MaxWrite: fsal.MaxTransfer,
		LinkSupport: true, SymlinkSupport: true, CanSetTime: true, XattrSupport: true, CasePreserving: true, ChownRestricted: true,
		Homogeneous: true, NoTrunc: true,
	}
}

// readableAttrs returns the supported attributes in want, or NFS4ERR_INVAL if any of them is write-only.
func readableAttrs(c *compound, want nfs4.Bitmap) (nfs4.Bitmap, error) {
	want = want.And(c.s.fixed[c.args.Minor].SupportedAttrs)
	if want.And(writeOnlyAttrs()).Any() {
		return want, nfs4.ErrInval
	}
	return want, nil
}

func timeOf(t time.Time) nfs4.Time {
	if t.IsZero() {
		return nfs4.Time{}
	}
	return nfs4.Time{Sec: t.Unix(), Nsec: uint32(t.Nanosecond())}
}

// mountPointFileID derives from a hash the fileid of a pseudo directory, or of the imaginary directory on
// which an export is mounted. The result lies in a range that no real file uses.
func mountPointFileID(sum uint64) uint64 { return 1<<62 | sum>>8 }

// fillAttrs fills out with the attributes of o. It may also set fields that are not in want, but makes the
// extra calls for the ACL and the space attributes only on request.
func fillAttrs(c *compound, out *nfs4.Attrs, o *object, want nfs4.Bitmap) error {
	out.Mask, out.FSAttrs = want, c.s.fixed[c.args.Minor]
	if want.Has(nfs4.AttrFilehandle) {
		out.Filehandle = c.filehandle(o)
	}
	if o.Target == nil {
		return fillPseudo(c, out, o)
	}
	a := &o.Attrs
	out.Type, out.Mode, out.NumLinks = nfs4.Type(fsal.TypeOf(a.Type)), a.Mode, a.Nlink
	out.Change, out.Size, out.SpaceUsed = a.Change+changeOffset(c, o.Target), uint64(a.Size), uint64(a.Used)
	out.FSID, out.FileID, out.MountedOnFileID = fsidOf(o.Target), a.Serial(), a.Serial()
	if o.Ino == o.Root && want.Has(nfs4.AttrMountedOnFileID) && !isRoot(c, o.Target) {
		out.MountedOnFileID = mountPointFileID(uint64(o.Export)<<32 ^ uint64(o.Volume)<<8)
	}
	out.Owner, out.OwnerGroup = strconv.FormatUint(uint64(a.Uid), 10), strconv.FormatUint(uint64(a.Gid), 10)
	out.RawDev.Major, out.RawDev.Minor = fsal.SplitDev(a.Rdev)
	out.TimeAccess, out.TimeCreate, out.TimeMetadata, out.TimeModify = timeOf(a.Atime), timeOf(a.Btime), timeOf(a.Ctime), timeOf(a.Mtime)
	if want.Has(nfs4.AttrACL) {
		if err := fillACL(c, out, o.Target); err != nil {
			return fsal.Stale(err)
		}
	}
	space := nfs4.BitmapOf(nfs4.AttrFilesAvail, nfs4.AttrFilesFree, nfs4.AttrFilesTotal,
		nfs4.AttrSpaceAvail, nfs4.AttrSpaceFree, nfs4.AttrSpaceTotal)
	if !want.And(space).Any() {
		return nil
	}
	s, err := o.FS.Statfs(&c.call, o.Ino)
	out.FilesAvail, out.FilesFree, out.FilesTotal = uint64(s.InodesFree), uint64(s.InodesFree), uint64(s.Inodes+s.InodesFree)
	out.SpaceAvail, out.SpaceFree, out.SpaceTotal = uint64(s.Avail), uint64(s.Free), uint64(s.Total)
	return fsal.Stale(err)
}

// fsidOf returns the fsid attribute. Each combination of volume and export is a separate file system.
func fsidOf(t *fsal.Target) [2]uint64 { return [2]uint64{uint64(t.Volume), 1<<32 | uint64(t.Export)} }

// fillPseudo fills out with the attributes of a pseudo directory or a volume link.
func fillPseudo(c *compound, out *nfs4.Attrs, o *object) error {
	out.Owner, out.OwnerGroup, out.FileID = "0", "0", mountPointFileID(pathHash(o.pseudo))
	out.MountedOnFileID = out.FileID
	if o.link != nil {
		out.Type, out.Mode, out.NumLinks, out.Size, out.FSID = nfs4.Symlink, 0o777, 1, uint64(len(o.linkTarget())), fsidOf(o.link)
		out.ACL = acl.FromPOSIX(out.Mode, false, nil, nil)
		return nil
	}
	out.Type, out.Mode, out.NumLinks = nfs4.Directory, 0o555, 2
	out.ACL = acl.FromPOSIX(out.Mode, true, nil, nil)
	names, err := pseudoNames(c, o.pseudo)
	out.Change = pathHash(strings.Join(names, "/"))
	return err
}

// The extended attributes that hold POSIX ACLs.
const (
	accessACL  = "system.posix_acl_access"
	defaultACL = "system.posix_acl_default"
)

func fillACL(c *compound, out *nfs4.Attrs, t *fsal.Target) error {
	var lists [2]vfs.ACL
	for i, name := range [...]string{accessACL, defaultACL} {
		value, err := t.FS.Getxattr(&c.call, t.Cred, t.Ino, name)
		if err == nil {
			lists[i], err = vfs.ParseACL(value)
		}
		if err != nil && !errors.Is(err, fsapi.NoAttr) {
			return err
		}
	}
	out.ACL = acl.FromPOSIX(t.Attrs.Mode, t.Attrs.Type == fsapi.TypeDirectory, lists[0], lists[1])
	return nil
}

// currentAttrs fills out with up-to-date attributes of the current filehandle.
func currentAttrs(c *compound, out *nfs4.Attrs, want nfs4.Bitmap) error {
	if c.current.unset() {
		return nfs4.ErrNoFileHandle
	}
	want, err := readableAttrs(c, want)
	if err = cmp.Or(err, c.refresh(&c.current)); err != nil {
		return err
	}
	return fillAttrs(c, out, &c.current, want)
}

func getattr(c *compound, a *nfs4.GetattrArgs) error {
	var out nfs4.Attrs
	err := currentAttrs(c, &out, a.Want)
	if err == nil {
		c.r.Results = out.Append(c.r.Results)
	}
	return err
}

// verify implements VERIFY if same is true, and NVERIFY otherwise.
func verify(c *compound, theirs *nfs4.Fattr, same bool) error {
	var ours nfs4.Attrs
	switch err := currentAttrs(c, &ours, theirs.Mask); {
	case err != nil:
		return err
	case ours.Mask != theirs.Mask:
		return nfs4.ErrAttrNotSupp
	case theirs.Mask.Has(nfs4.AttrRdattrError):
		return nfs4.ErrInval
	case bytes.Equal(ours.Fattr().Values, theirs.Values) == same:
		return nil
	case same:
		return nfs4.ErrNotSame
	}
	return nfs4.ErrSame
}

func access(c *compound, a *nfs4.AccessArgs) error {
	if c.current.unset() {
		return nfs4.ErrNoFileHandle
	}
	known := uint32(2*fsal.AccessExecute - 1)  // all bits up to ACCESS4_EXECUTE
	may := fsal.AccessRead | fsal.AccessLookup // for pseudo directories and volume links
	if t := c.current.Target; t != nil {
		var err error
		if may, err = c.call.Allowed(t); err != nil {
			return err
		}
	}
	allowed := uint32(may)
	if c.args.Minor >= 2 {
		known |= nfs4.AccessXARead | nfs4.AccessXAWrite | nfs4.AccessXAList
		allowed |= nfs4.AccessXAList
		if may&fsal.AccessRead != 0 {
			allowed |= nfs4.AccessXARead
		}
		if may&fsal.AccessModify != 0 {
			allowed |= nfs4.AccessXAWrite
		}
	}
	c.reply(&nfs4.AccessRes{Supported: a.Want & known, Allowed: a.Want & allowed})
	return nil
}
