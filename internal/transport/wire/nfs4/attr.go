package nfs4

import (
	"encoding/binary"
	"math/bits"

	"github.com/strakefs/strake/internal/transport/wire/xdr"
)

// Attr is the number of an attribute.
type Attr uint8

// The attributes that this package supports.
const (
	AttrSupportedAttrs  Attr = 0
	AttrType            Attr = 1
	AttrFHExpireType    Attr = 2
	AttrChange          Attr = 3
	AttrSize            Attr = 4
	AttrLinkSupport     Attr = 5
	AttrSymlinkSupport  Attr = 6
	AttrNamedAttr       Attr = 7
	AttrFSID            Attr = 8
	AttrUniqueHandles   Attr = 9
	AttrLeaseTime       Attr = 10
	AttrRdattrError     Attr = 11
	AttrACL             Attr = 12
	AttrACLSupport      Attr = 13
	AttrCanSetTime      Attr = 15
	AttrCaseInsensitive Attr = 16
	AttrCasePreserving  Attr = 17
	AttrChownRestricted Attr = 18
	AttrFilehandle      Attr = 19
	AttrFileID          Attr = 20
	AttrFilesAvail      Attr = 21
	AttrFilesFree       Attr = 22
	AttrFilesTotal      Attr = 23
	AttrHomogeneous     Attr = 26
	AttrMaxFileSize     Attr = 27
	AttrMaxLink         Attr = 28
	AttrMaxName         Attr = 29
	AttrMaxRead         Attr = 30
	AttrMaxWrite        Attr = 31
	AttrMode            Attr = 33
	AttrNoTrunc         Attr = 34
	AttrNumLinks        Attr = 35
	AttrOwner           Attr = 36
	AttrOwnerGroup      Attr = 37
	AttrRawDev          Attr = 41
	AttrSpaceAvail      Attr = 42
	AttrSpaceFree       Attr = 43
	AttrSpaceTotal      Attr = 44
	AttrSpaceUsed       Attr = 45
	AttrTimeAccess      Attr = 47
	AttrTimeAccessSet   Attr = 48
	AttrTimeCreate      Attr = 50
	AttrTimeDelta       Attr = 51
	AttrTimeMetadata    Attr = 52
	AttrTimeModify      Attr = 53
	AttrTimeModifySet   Attr = 54
	AttrMountedOnFileID Attr = 55
	AttrSuppattrExcl    Attr = 75 // suppattr_exclcreat
	AttrModeUmask       Attr = 81 // of version 4.2
	AttrXattrSupport    Attr = 82 // of version 4.2

	// attrBeyond is set in a decoded Bitmap in place of any higher attribute, so that it is seen as
	// unsupported.
	attrBeyond Attr = 95
)

// Bitmap is bitmap4, a set of attributes.
type Bitmap [3]uint32

// maxBitmap limits the 32-bit words of a received bitmap.
const maxBitmap = 32

// BitmapOf returns the set of the given attributes.
func BitmapOf(attrs ...Attr) (m Bitmap) {
	for _, a := range attrs {
		m[a/32] |= 1 << (a % 32)
	}
	return m
}

// Has reports whether a is in the set.
func (m Bitmap) Has(a Attr) bool { return m[a/32]&(1<<(a%32)) != 0 }

// And returns the intersection of m and o.
func (m Bitmap) And(o Bitmap) Bitmap { return Bitmap{m[0] & o[0], m[1] & o[1], m[2] & o[2]} }

// Or returns the union of m and o.
func (m Bitmap) Or(o Bitmap) Bitmap { return Bitmap{m[0] | o[0], m[1] | o[1], m[2] | o[2]} }

// Without returns the attributes of m that are not in o.
func (m Bitmap) Without(o Bitmap) Bitmap { return Bitmap{m[0] &^ o[0], m[1] &^ o[1], m[2] &^ o[2]} }

// Any reports whether the set has an element.
func (m Bitmap) Any() bool { return m != Bitmap{} }

func (m *Bitmap) code(c *coder) {
	n := uint32(len(m))
	for n > 0 && m[n-1] == 0 {
		n--
	}
	enum(c, &n, 0, maxBitmap)
	for i := range int(min(n, maxBitmap)) {
		if i < len(m) {
			u32(c, &m[i])
		} else if c.in.Uint32() != 0 {
			*m = m.Or(BitmapOf(attrBeyond))
		}
	}
}

// Known returns the attributes that this package supports in a minor version.
func Known(minor uint32) (m Bitmap) {
	var all Attrs
	for a := range attrBeyond {
		if all.codeOne(&coder{}, a) && (minor >= 2 || a < AttrModeUmask) {
			m = m.Or(BitmapOf(a))
		}
	}
	return m
}

// Type is nfs_ftype4.
type Type uint32

// The types of files.
const (
	Regular Type = iota + 1
	Directory
	BlockDevice
	CharDevice
	Symlink
	Socket
	FIFO
)

// Time is nfstime4. Nsec above 999,999,999 is not valid.
type Time struct {
	Sec  int64
	Nsec uint32
}

func (t *Time) code(c *coder) {
	u64(c, &t.Sec)
	u32(c, &t.Nsec)
}

// SetTime is settime4.
type SetTime struct {
	Given bool // false selects the server's time
	Time
}

func (t *SetTime) code(c *coder) {
	if c.flag(&t.Given); t.Given {
		t.Time.code(c)
	}
}

// Device is specdata4.
type Device struct{ Major, Minor uint32 }

func (d *Device) code(c *coder) {
	u32(c, &d.Major)
	u32(c, &d.Minor)
}

// MaxACEs limits the entries of a received ACL.
const MaxACEs = 8192

func (e *ACE) code(c *coder) {
	u32(c, &e.Type)
	u32(c, &e.Flags)
	u32(c, &e.Mask)
	c.text(&e.Who, MaxOpaque)
}

// Attrs holds decoded attribute values. Only the fields selected by Mask are meaningful.
type Attrs struct {
	Mask Bitmap

	Type                    Type
	Change, Size, SpaceUsed uint64
	FSID                    [2]uint64
	FileID, MountedOnFileID uint64
	Filehandle              []byte
	Mode, Umask, NumLinks   uint32 // Mode is also that of AttrModeUmask
	Owner, OwnerGroup       string
	RawDev                  Device
	ACL                     []ACE
	RdattrError             Status

	TimeAccess, TimeCreate, TimeMetadata, TimeModify Time
	TimeAccessSet, TimeModifySet                     SetTime

	FSAttrs
}

// FSAttrs holds the per-file-system attributes.
type FSAttrs struct {
	SupportedAttrs, SuppattrExcl Bitmap
	FHExpireType, ACLSupport     uint32
	LeaseTime                    uint32 // seconds
	MaxLink, MaxName             uint32
	TimeDelta                    Time

	MaxFileSize, MaxRead, MaxWrite    uint64
	FilesAvail, FilesFree, FilesTotal uint64
	SpaceAvail, SpaceFree, SpaceTotal uint64

	LinkSupport, SymlinkSupport, NamedAttr, UniqueHandles, CanSetTime, XattrSupport bool
	CaseInsensitive, CasePreserving, ChownRestricted, Homogeneous, NoTrunc          bool
}

// codeOne encodes or decodes attribute n. It returns false if n is not supported.
func (a *Attrs) codeOne(c *coder, n Attr) bool {
	switch n {
	case AttrType:
		u32(c, &a.Type)
	case AttrChange:
		u64(c, &a.Change)
	case AttrSize:
		u64(c, &a.Size)
	case AttrFSID:
		u64(c, &a.FSID[0])
		u64(c, &a.FSID[1])
	case AttrRdattrError:
		u32(c, &a.RdattrError)
	case AttrACL:
		list(c, &a.ACL, MaxACEs, (*ACE).code)
	case AttrFilehandle:
		c.opaque(&a.Filehandle, MaxHandle)
	case AttrFileID:
		u64(c, &a.FileID)
	case AttrMode:
		u32(c, &a.Mode)
	case AttrNumLinks:
		u32(c, &a.NumLinks)
	case AttrOwner:
		c.text(&a.Owner, MaxOpaque)
	case AttrOwnerGroup:
		c.text(&a.OwnerGroup, MaxOpaque)
	case AttrRawDev:
		a.RawDev.code(c)
	case AttrSpaceUsed:
		u64(c, &a.SpaceUsed)
	case AttrTimeAccess:
		a.TimeAccess.code(c)
	case AttrTimeAccessSet:
		a.TimeAccessSet.code(c)
	case AttrTimeCreate:
		a.TimeCreate.code(c)
	case AttrTimeMetadata:
		a.TimeMetadata.code(c)
	case AttrTimeModify:
		a.TimeModify.code(c)
	case AttrTimeModifySet:
		a.TimeModifySet.code(c)
	case AttrMountedOnFileID:
		u64(c, &a.MountedOnFileID)
	case AttrModeUmask:
		u32(c, &a.Mode)
		u32(c, &a.Umask)
	default:
		return a.FSAttrs.codeOne(c, n)
	}
	return true
}

func (a *FSAttrs) codeOne(c *coder, n Attr) bool {
	switch n {
	case AttrSupportedAttrs:
		a.SupportedAttrs.code(c)
	case AttrSuppattrExcl:
		a.SuppattrExcl.code(c)
	case AttrTimeDelta:
		a.TimeDelta.code(c)
	case AttrFHExpireType:
		u32(c, &a.FHExpireType)
	case AttrACLSupport:
		u32(c, &a.ACLSupport)
	case AttrLeaseTime:
		u32(c, &a.LeaseTime)
	case AttrMaxLink:
		u32(c, &a.MaxLink)
	case AttrMaxName:
		u32(c, &a.MaxName)
	case AttrMaxFileSize:
		u64(c, &a.MaxFileSize)
	case AttrMaxRead:
		u64(c, &a.MaxRead)
	case AttrMaxWrite:
		u64(c, &a.MaxWrite)
	case AttrFilesAvail:
		u64(c, &a.FilesAvail)
	case AttrFilesFree:
		u64(c, &a.FilesFree)
	case AttrFilesTotal:
		u64(c, &a.FilesTotal)
	case AttrSpaceAvail:
		u64(c, &a.SpaceAvail)
	case AttrSpaceFree:
		u64(c, &a.SpaceFree)
	case AttrSpaceTotal:
		u64(c, &a.SpaceTotal)
	case AttrLinkSupport:
		c.flag(&a.LinkSupport)
	case AttrSymlinkSupport:
		c.flag(&a.SymlinkSupport)
	case AttrNamedAttr:
		c.flag(&a.NamedAttr)
	case AttrUniqueHandles:
		c.flag(&a.UniqueHandles)
	case AttrCanSetTime:
		c.flag(&a.CanSetTime)
	case AttrXattrSupport:
		c.flag(&a.XattrSupport)
	case AttrCaseInsensitive:
		c.flag(&a.CaseInsensitive)
	case AttrCasePreserving:
		c.flag(&a.CasePreserving)
	case AttrChownRestricted:
		c.flag(&a.ChownRestricted)
	case AttrHomogeneous:
		c.flag(&a.Homogeneous)
	case AttrNoTrunc:
		c.flag(&a.NoTrunc)
	default:
		return false
	}
	return true
}

// values encodes or decodes the attributes in Mask, in ascending order.
func (a *Attrs) values(c *coder) {
	for i, w := range a.Mask {
		for ; w != 0; w &= w - 1 {
			if n := Attr(32*i + bits.TrailingZeros32(w)); !a.codeOne(c, n) {
				c.fail("attribute %d is not known", n)
			}
		}
	}
}

// Append appends the attributes as a fattr4. Mask must be within Known.
func (a *Attrs) Append(b []byte) []byte {
	c := coder{out: b}
	a.Mask.code(&c)
	at := len(c.out)
	c.unused()
	a.values(&c)
	binary.BigEndian.PutUint32(c.out[at:], uint32(len(c.out)-at-4))
	return c.out
}

// Fattr returns the attributes in encoded form.
func (a *Attrs) Fattr() Fattr {
	var c coder
	a.values(&c)
	return Fattr{a.Mask, c.out}
}

// Fattr is fattr4, with the values still encoded. Decoding is a separate step, because values have no lengths:
// an unknown attribute makes all later ones unreadable.
type Fattr struct {
	Mask   Bitmap
	Values []byte
}

func (f *Fattr) code(c *coder) {
	f.Mask.code(c)
	c.opaque(&f.Values, unbounded)
}

// Attrs decodes the values. It returns xdr.ErrFormat if they are malformed or an attribute is not Known.
func (f *Fattr) Attrs() (Attrs, error) {
	a, c := Attrs{Mask: f.Mask}, coder{reads: true, in: xdr.NewDecoder(f.Values)}
	a.values(&c)
	return a, c.in.End()
}
