package nfs4

import "github.com/strakefs/strake/internal/transport/wire/xdr"

// ChangeInfo is change_info4.
type ChangeInfo struct {
	Atomic bool // nothing else changed in between
	Before uint64
	After  uint64
}

func (m *ChangeInfo) code(c *coder) {
	c.flag(&m.Atomic)
	u64(c, &m.Before)
	u64(c, &m.After)
}

// The rights of ACCESS that RFC 8276 adds to those of version 3.
const (
	AccessXARead  uint32 = 0x40
	AccessXAWrite uint32 = 0x80
	AccessXAList  uint32 = 0x100
)

// AccessArgs is ACCESS4args.
type AccessArgs struct{ Want uint32 }

func (m *AccessArgs) code(c *coder) { u32(c, &m.Want) }

// AccessRes is ACCESS4resok.
type AccessRes struct {
	Supported uint32
	Allowed   uint32
}

func (m *AccessRes) code(c *coder) {
	u32(c, &m.Supported)
	u32(c, &m.Allowed)
}

// PutFHArgs is PUTFH4args.
type PutFHArgs struct{ Handle []byte }

func (m *PutFHArgs) code(c *coder) { c.opaque(&m.Handle, MaxHandle) }

// GetFHRes is GETFH4resok.
type GetFHRes struct{ Handle []byte }

func (m *GetFHRes) code(c *coder) { c.opaque(&m.Handle, MaxHandle) }

// LookupArgs is LOOKUP4args.
type LookupArgs struct{ Name string }

func (m *LookupArgs) code(c *coder) { c.name(&m.Name) }

// SecinfoArgs is SECINFO4args.
type SecinfoArgs struct{ Name string }

func (m *SecinfoArgs) code(c *coder) { c.name(&m.Name) }

// SecinfoNoNameArgs is SECINFO_NO_NAME4args.
type SecinfoNoNameArgs struct{ Parent bool }

func (m *SecinfoNoNameArgs) code(c *coder) { c.flag(&m.Parent) }

// SecinfoRes is SECINFO4resok, without RPCSEC_GSS.
type SecinfoRes struct{ Flavors []uint32 }

func (m *SecinfoRes) code(c *coder) { list(c, &m.Flavors, unbounded, word) }

// GetattrArgs is GETATTR4args.
type GetattrArgs struct{ Want Bitmap }

func (m *GetattrArgs) code(c *coder) { m.Want.code(c) }

// SetattrArgs is SETATTR4args. Its result is a Bitmap, whatever the status.
type SetattrArgs struct {
	State StateID
	Attrs Fattr
}

func (m *SetattrArgs) code(c *coder) {
	m.State.code(c)
	m.Attrs.code(c)
}

// VerifyArgs is VERIFY4args.
type VerifyArgs struct{ Attrs Fattr }

func (m *VerifyArgs) code(c *coder) { m.Attrs.code(c) }

// NVerifyArgs is NVERIFY4args.
type NVerifyArgs struct{ Attrs Fattr }

func (m *NVerifyArgs) code(c *coder) { m.Attrs.code(c) }

// ReadlinkRes is READLINK4resok.
type ReadlinkRes struct{ Target string }

func (m *ReadlinkRes) code(c *coder) { c.name(&m.Target) }

// CreateArgs is CREATE4args.
type CreateArgs struct {
	Type   Type
	Target string // for a Symlink
	Device Device // for a BlockDevice or CharDevice
	Name   string
	Attrs  Fattr
}

func (m *CreateArgs) code(c *coder) {
	u32(c, &m.Type)
	switch m.Type {
	case Symlink:
		c.name(&m.Target)
	case BlockDevice, CharDevice:
		m.Device.code(c)
	}
	c.name(&m.Name)
	m.Attrs.code(c)
}

// CreateRes is CREATE4resok.
type CreateRes struct {
	Dir ChangeInfo
	Set Bitmap
}

func (m *CreateRes) code(c *coder) {
	m.Dir.code(c)
	m.Set.code(c)
}

// LinkArgs is LINK4args.
type LinkArgs struct{ Name string }

func (m *LinkArgs) code(c *coder) { c.name(&m.Name) }

// RemoveArgs is REMOVE4args.
type RemoveArgs struct{ Name string }

func (m *RemoveArgs) code(c *coder) { c.name(&m.Name) }

// RenameArgs is RENAME4args.
type RenameArgs struct {
	From string
	To   string
}

func (m *RenameArgs) code(c *coder) {
	c.name(&m.From)
	c.name(&m.To)
}

// RenameRes is RENAME4resok.
type RenameRes struct {
	From ChangeInfo
	To   ChangeInfo
}

func (m *RenameRes) code(c *coder) {
	m.From.code(c)
	m.To.code(c)
}

// ReaddirArgs is READDIR4args.
type ReaddirArgs struct {
	Cookie   uint64
	Verifier uint64
	DirCount uint32 // a hint
	MaxCount uint32 // bytes of ReaddirRes
	Want     Bitmap
}

func (m *ReaddirArgs) code(c *coder) {
	u64(c, &m.Cookie)
	u64(c, &m.Verifier)
	u32(c, &m.DirCount)
	u32(c, &m.MaxCount)
	m.Want.code(c)
}

// Entry is entry4.
type Entry struct {
	Cookie uint64
	Name   string
	Attrs  Fattr
}

func (m *Entry) code(c *coder) {
	u64(c, &m.Cookie)
	c.name(&m.Name)
	m.Attrs.code(c)
}

// ReaddirRes is READDIR4resok. A server may append it in parts: the verifier, AppendEntry for each name, and AppendEnd.
type ReaddirRes struct {
	Verifier uint64
	Entries  []Entry
	EOF      bool
}

func (m *ReaddirRes) code(c *coder) {
	u64(c, &m.Verifier)
	for i := 0; ; i++ {
		more := i < len(m.Entries)
		if c.flag(&more); !more {
			break
		}
		if c.reads {
			m.Entries = append(m.Entries, Entry{})
		}
		m.Entries[i].code(c)
	}
	c.flag(&m.EOF)
}

// AppendEntry appends an Entry of a ReaddirRes.
func AppendEntry(b []byte, cookie uint64, name string, a *Attrs) []byte {
	return a.Append(xdr.AppendOpaque(xdr.AppendUint64(xdr.AppendBool(b, true), cookie), name))
}

// EndSize is how many bytes AppendEnd appends.
const EndSize = 8

// AppendEnd ends a ReaddirRes.
func AppendEnd(b []byte, eof bool) []byte { return xdr.AppendBool(xdr.AppendBool(b, false), eof) }

// XattrOption is setxattr_option4.
type XattrOption uint32

// The options of SETXATTR.
const (
	XattrEither XattrOption = iota
	XattrCreate
	XattrReplace
)

// GetXattrArgs is GETXATTR4args. Names of extended attributes lack the prefix "user.".
type GetXattrArgs struct{ Name string }

func (m *GetXattrArgs) code(c *coder) { c.name(&m.Name) }

// GetXattrRes is the value that GETXATTR gives.
type GetXattrRes struct{ Value []byte }

func (m *GetXattrRes) code(c *coder) { c.opaque(&m.Value, unbounded) }

// SetXattrArgs is SETXATTR4args.
type SetXattrArgs struct {
	Option XattrOption
	Name   string
	Value  []byte
}

func (m *SetXattrArgs) code(c *coder) {
	u32(c, &m.Option)
	c.name(&m.Name)
	c.opaque(&m.Value, unbounded)
}

// ListXattrsArgs is LISTXATTRS4args.
type ListXattrsArgs struct {
	Cookie   uint64
	MaxCount uint32 // bytes of ListXattrsRes
}

func (m *ListXattrsArgs) code(c *coder) {
	u64(c, &m.Cookie)
	u32(c, &m.MaxCount)
}

// ListXattrsRes is LISTXATTRS4resok.
type ListXattrsRes struct {
	Cookie uint64
	Names  []string
	EOF    bool
}

func (m *ListXattrsRes) code(c *coder) {
	u64(c, &m.Cookie)
	list(c, &m.Names, unbounded, text)
	c.flag(&m.EOF)
}

// RemoveXattrArgs is REMOVEXATTR4args.
type RemoveXattrArgs struct{ Name string }

func (m *RemoveXattrArgs) code(c *coder) { c.name(&m.Name) }
