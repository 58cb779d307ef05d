package nfs3

import (
	"time"

	"github.com/strakefs/strake/internal/transport/wire/xdr"
)

// Time is nfstime3: seconds and nanoseconds since the Unix epoch.
type Time struct{ Sec, Nsec uint32 }

// TimeOf converts t, and clamps it to the representable range of 1970 to 2106.
func TimeOf(t time.Time) Time {
	switch s := t.Unix(); {
	case s < 0:
		return Time{}
	case s >= 1<<32:
		return Time{1<<32 - 1, 999_999_999}
	default:
		return Time{uint32(s), uint32(t.Nanosecond())}
	}
}

// Time converts t to a time.Time.
func (t Time) Time() time.Time { return time.Unix(int64(t.Sec), int64(t.Nsec)) }

func (t Time) append(b []byte) []byte {
	return xdr.AppendUint32(xdr.AppendUint32(b, t.Sec), t.Nsec)
}

func readTime(d *xdr.Decoder) Time {
	t := Time{d.Uint32(), d.Uint32()}
	if t.Nsec > 999_999_999 {
		d.Fail("%d nanoseconds are more than a second", t.Nsec)
	}
	return t
}

// Attr is the attributes of a file: fattr3.
type Attr struct {
	Type         Type
	Mode         uint32 // 07777
	Nlink        uint32
	Uid, Gid     uint32
	Size, Used   uint64 // bytes
	Major, Minor uint32 // of a device
	FSID, FileID uint64
	Atime        Time
	Mtime        Time
	Ctime        Time
}

// Append appends the attributes: AttrSize bytes.
func (a *Attr) Append(b []byte) []byte {
	for _, v := range [...]uint32{uint32(a.Type), a.Mode, a.Nlink, a.Uid, a.Gid} {
		b = xdr.AppendUint32(b, v)
	}
	b = xdr.AppendUint64(xdr.AppendUint64(b, a.Size), a.Used)
	b = xdr.AppendUint32(xdr.AppendUint32(b, a.Major), a.Minor)
	b = xdr.AppendUint64(xdr.AppendUint64(b, a.FSID), a.FileID)
	return a.Ctime.append(a.Mtime.append(a.Atime.append(b)))
}

// ReadAttr reads attributes.
func ReadAttr(d *xdr.Decoder) (a Attr) {
	a.Type, a.Mode, a.Nlink, a.Uid, a.Gid = Type(d.Uint32()), d.Uint32(), d.Uint32(), d.Uint32(), d.Uint32()
	a.Size, a.Used, a.Major, a.Minor = d.Uint64(), d.Uint64(), d.Uint32(), d.Uint32()
	a.FSID, a.FileID = d.Uint64(), d.Uint64()
	a.Atime, a.Mtime, a.Ctime = readTime(d), readTime(d), readTime(d)
	return a
}

// AppendPost appends a post_op_attr. A nil a omits the attributes.
func AppendPost(b []byte, a *Attr) []byte {
	if a == nil {
		return xdr.AppendBool(b, false)
	}
	return a.Append(xdr.AppendBool(b, true))
}

// ReadPost decodes a post_op_attr. It returns nil if the attributes are omitted.
func ReadPost(d *xdr.Decoder) *Attr {
	if !d.Bool() {
		return nil
	}
	a := ReadAttr(d)
	return &a
}

// WccAttr is wcc_attr: a file's attributes immediately before an operation. Clients validate their caches
// against it, so no other change may happen between reading it and the operation.
type WccAttr struct {
	Size         uint64
	Mtime, Ctime Time
}

// AppendWcc appends wcc_data, the weak cache consistency data. before and after may be nil if unknown.
func AppendWcc(b []byte, before *WccAttr, after *Attr) []byte {
	b = xdr.AppendBool(b, before != nil)
	if before != nil {
		b = before.Ctime.append(before.Mtime.append(xdr.AppendUint64(b, before.Size)))
	}
	return AppendPost(b, after)
}

// ReadWcc decodes wcc_data. Omitted attributes are nil.
func ReadWcc(d *xdr.Decoder) (before *WccAttr, after *Attr) {
	if d.Bool() {
		before = &WccAttr{Size: d.Uint64(), Mtime: readTime(d), Ctime: readTime(d)}
	}
	return before, ReadPost(d)
}

// SetTime is set_atime or set_mtime. The zero value leaves the time unchanged.
type SetTime struct {
	Now bool  // use the server's time
	To  *Time // use this time, unless Now is set
}

// SetAttr is sattr3. A nil field leaves its attribute unchanged.
type SetAttr struct {
	Mode, Uid, Gid *uint32
	Size           *uint64
	Atime, Mtime   SetTime
}

func optional(d *xdr.Decoder) *uint32 {
	if !d.Bool() {
		return nil
	}
	v := d.Uint32()
	return &v
}

func appendOptional(b []byte, v *uint32) []byte {
	if b = xdr.AppendBool(b, v != nil); v != nil {
		b = xdr.AppendUint32(b, *v)
	}
	return b
}

// time_how.
const (
	dontChange  = 0
	setToServer = 1
	setToClient = 2
)

func readSetTime(d *xdr.Decoder) (s SetTime) {
	switch how := d.Uint32(); how {
	case dontChange:
	case setToServer:
		s.Now = true
	case setToClient:
		t := readTime(d)
		s.To = &t
	default:
		d.Fail("%d is not a time_how", how)
	}
	return s
}

func (s SetTime) append(b []byte) []byte {
	switch {
	case s.Now:
		return xdr.AppendUint32(b, setToServer)
	case s.To == nil:
		return xdr.AppendUint32(b, dontChange)
	}
	return s.To.append(xdr.AppendUint32(b, setToClient))
}

func readSetAttr(d *xdr.Decoder) (s SetAttr) {
	s.Mode, s.Uid, s.Gid = optional(d), optional(d), optional(d)
	if d.Bool() {
		v := d.Uint64()
		s.Size = &v
	}
	s.Atime, s.Mtime = readSetTime(d), readSetTime(d)
	return s
}

func (s *SetAttr) append(b []byte) []byte {
	b = appendOptional(appendOptional(appendOptional(b, s.Mode), s.Uid), s.Gid)
	if b = xdr.AppendBool(b, s.Size != nil); s.Size != nil {
		b = xdr.AppendUint64(b, *s.Size)
	}
	return s.Mtime.append(s.Atime.append(b))
}
