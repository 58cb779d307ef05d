package nfs3

import "github.com/strakefs/strake/internal/transport/wire/xdr"

// Verf is an opaque verifier.
type Verf [VerfSize]byte

func readVerf(d *xdr.Decoder) (v Verf) {
	copy(v[:], d.Fixed(VerfSize))
	return v
}

// Name is diropargs3: a directory handle and a file name. A decoded Dir aliases the message.
type Name struct {
	Dir  []byte
	Name string
}

// ReadHandle decodes a file handle. The result aliases the message.
func ReadHandle(d *xdr.Decoder) []byte { return d.Opaque(MaxHandle) }

// ReadName decodes the arguments of LOOKUP, REMOVE and RMDIR. It accepts names longer than MaxName, so that the
// server can reply with NameTooLong.
func ReadName(d *xdr.Decoder) Name { return Name{ReadHandle(d), d.String(MaxPath)} }

// Append appends the arguments.
func (n Name) Append(b []byte) []byte { return xdr.AppendOpaque(xdr.AppendOpaque(b, n.Dir), n.Name) }

// SetattrArgs are the arguments of SETATTR.
type SetattrArgs struct {
	Handle []byte
	Set    SetAttr
	Guard  *Time // the ctime that the file must have; nil: any
}

// ReadSetattr decodes SetattrArgs from d.
func ReadSetattr(d *xdr.Decoder) SetattrArgs {
	a := SetattrArgs{Handle: ReadHandle(d), Set: readSetAttr(d)}
	if d.Bool() {
		t := readTime(d)
		a.Guard = &t
	}
	return a
}

// Append appends the arguments.
func (a *SetattrArgs) Append(b []byte) []byte {
	b = a.Set.append(xdr.AppendOpaque(b, a.Handle))
	if b = xdr.AppendBool(b, a.Guard != nil); a.Guard != nil {
		b = a.Guard.append(b)
	}
	return b
}

// ReadArgs are the arguments of READ.
type ReadArgs struct {
	Handle []byte
	Offset uint64
	Count  uint32
}

// ReadRead decodes ReadArgs from d.
func ReadRead(d *xdr.Decoder) ReadArgs { return ReadArgs{ReadHandle(d), d.Uint64(), d.Uint32()} }

// Append appends the arguments.
func (a *ReadArgs) Append(b []byte) []byte {
	return xdr.AppendUint32(xdr.AppendUint64(xdr.AppendOpaque(b, a.Handle), a.Offset), a.Count)
}

// WriteArgs are the arguments of WRITE. Data aliases the message.
type WriteArgs struct {
	Handle []byte
	Offset uint64
	Stable Stable
	Data   []byte
}

// ReadWrite decodes WriteArgs from d.
func ReadWrite(d *xdr.Decoder) WriteArgs {
	a := WriteArgs{Handle: ReadHandle(d), Offset: d.Uint64()}
	count := d.Uint32()
	if a.Stable = Stable(d.Uint32()); a.Stable > FileSync {
		d.Fail("%d is not a stable_how", a.Stable)
	}
	a.Data = d.Opaque(len(d.Rest()))
	if uint64(count) < uint64(len(a.Data)) { // RFC 1813: count says how much is to be written
		a.Data = a.Data[:count]
	}
	return a
}

// Append appends the arguments.
func (a *WriteArgs) Append(b []byte) []byte {
	b = xdr.AppendUint64(xdr.AppendOpaque(b, a.Handle), a.Offset)
	b = xdr.AppendUint32(xdr.AppendUint32(b, uint32(len(a.Data))), uint32(a.Stable))
	return xdr.AppendOpaque(b, a.Data)
}

// CreateArgs are the arguments of CREATE.
type CreateArgs struct {
	Name
	Mode CreateMode
	Set  SetAttr // for Unchecked and Guarded
	Verf Verf    // for Exclusive
}

// ReadCreate decodes CreateArgs from d.
func ReadCreate(d *xdr.Decoder) CreateArgs {
	a := CreateArgs{Name: ReadName(d), Mode: CreateMode(d.Uint32())}
	switch a.Mode {
	case Unchecked, Guarded:
		a.Set = readSetAttr(d)
	case Exclusive:
		a.Verf = readVerf(d)
	default:
		d.Fail("%d is not a createmode3", a.Mode)
	}
	return a
}

// Append appends the arguments.
func (a *CreateArgs) Append(b []byte) []byte {
	b = xdr.AppendUint32(a.Name.Append(b), uint32(a.Mode))
	if a.Mode == Exclusive {
		return xdr.AppendFixed(b, a.Verf[:])
	}
	return a.Set.append(b)
}

// MkdirArgs are the arguments of MKDIR.
type MkdirArgs struct {
	Name
	Set SetAttr
}

// ReadMkdir decodes MkdirArgs from d.
func ReadMkdir(d *xdr.Decoder) MkdirArgs { return MkdirArgs{ReadName(d), readSetAttr(d)} }

// Append appends the arguments.
func (a *MkdirArgs) Append(b []byte) []byte { return a.Set.append(a.Name.Append(b)) }

// SymlinkArgs are the arguments of SYMLINK.
type SymlinkArgs struct {
	Name
	Set    SetAttr
	Target string
}

// ReadSymlink decodes SymlinkArgs from d.
func ReadSymlink(d *xdr.Decoder) SymlinkArgs {
	return SymlinkArgs{ReadName(d), readSetAttr(d), d.String(MaxPath)}
}

// Append appends the arguments.
func (a *SymlinkArgs) Append(b []byte) []byte {
	return xdr.AppendOpaque(a.Set.append(a.Name.Append(b)), a.Target)
}

// MknodArgs are the arguments of MKNOD.
type MknodArgs struct {
	Name
	Type         Type
	Set          SetAttr // only for devices, sockets and FIFOs
	Major, Minor uint32  // for devices
}

// ReadMknod decodes MknodArgs from d.
func ReadMknod(d *xdr.Decoder) MknodArgs {
	a := MknodArgs{Name: ReadName(d), Type: Type(d.Uint32())}
	switch a.Type {
	case CharDevice, BlockDevice:
		a.Set, a.Major, a.Minor = readSetAttr(d), d.Uint32(), d.Uint32()
	case Socket, FIFO:
		a.Set = readSetAttr(d)
	}
	return a
}

// Append appends the arguments.
func (a *MknodArgs) Append(b []byte) []byte {
	b = xdr.AppendUint32(a.Name.Append(b), uint32(a.Type))
	switch a.Type {
	case CharDevice, BlockDevice:
		b = xdr.AppendUint32(xdr.AppendUint32(a.Set.append(b), a.Major), a.Minor)
	case Socket, FIFO:
		b = a.Set.append(b)
	}
	return b
}

// RenameArgs are the arguments of RENAME.
type RenameArgs struct{ From, To Name }

// ReadRename decodes RenameArgs from d.
func ReadRename(d *xdr.Decoder) RenameArgs { return RenameArgs{ReadName(d), ReadName(d)} }

// Append appends the arguments.
func (a *RenameArgs) Append(b []byte) []byte { return a.To.Append(a.From.Append(b)) }

// LinkArgs are the arguments of LINK.
type LinkArgs struct {
	Handle []byte
	To     Name
}

// ReadLink decodes LinkArgs from d.
func ReadLink(d *xdr.Decoder) LinkArgs { return LinkArgs{ReadHandle(d), ReadName(d)} }

// Append appends the arguments.
func (a *LinkArgs) Append(b []byte) []byte { return a.To.Append(xdr.AppendOpaque(b, a.Handle)) }

// ReaddirArgs are the arguments of READDIR and READDIRPLUS.
type ReaddirArgs struct {
	Dir      []byte
	Cookie   uint64
	Verf     Verf
	DirCount uint32 // dircount: maximum bytes of names and cookies; READDIRPLUS only
	MaxCount uint32 // count or maxcount: maximum bytes of the results
}

// ReadReaddir decodes the arguments of READDIR, or of READDIRPLUS if plus is set.
func ReadReaddir(d *xdr.Decoder, plus bool) ReaddirArgs {
	a := ReaddirArgs{Dir: ReadHandle(d), Cookie: d.Uint64(), Verf: readVerf(d)}
	if plus {
		a.DirCount = d.Uint32()
	}
	a.MaxCount = d.Uint32()
	return a
}

// Append appends the arguments.
func (a *ReaddirArgs) Append(b []byte, plus bool) []byte {
	b = xdr.AppendFixed(xdr.AppendUint64(xdr.AppendOpaque(b, a.Dir), a.Cookie), a.Verf[:])
	if plus {
		b = xdr.AppendUint32(b, a.DirCount)
	}
	return xdr.AppendUint32(b, a.MaxCount)
}

// AccessArgs are the arguments of ACCESS.
type AccessArgs struct {
	Handle []byte
	Want   uint32
}

// ReadAccess decodes AccessArgs from d.
func ReadAccess(d *xdr.Decoder) AccessArgs { return AccessArgs{ReadHandle(d), d.Uint32()} }

// Append appends the arguments.
func (a *AccessArgs) Append(b []byte) []byte {
	return xdr.AppendUint32(xdr.AppendOpaque(b, a.Handle), a.Want)
}
