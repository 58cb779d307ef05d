package nlm

import "github.com/strakefs/strake/internal/transport/wire/xdr"

// Res holds the results of LOCK, CANCEL, UNLOCK and GRANTED.
type Res struct {
	Cookie []byte
	Stat   Stat
}

func readStat(d *xdr.Decoder) Stat {
	s := Stat(d.Uint32())
	if s > Failed {
		d.Fail("%d is not a state of a lock", s)
	}
	return s
}

// ReadRes decodes Res from d.
func ReadRes(d *xdr.Decoder) Res { return Res{readObject(d), readStat(d)} }

// Append appends the results.
func (r *Res) Append(b []byte) []byte {
	return xdr.AppendUint32(xdr.AppendOpaque(b, r.Cookie), uint32(r.Stat))
}

// Holder is nlm_holder: the conflicting lock that TEST reports.
type Holder struct {
	Exclusive bool
	Svid      uint32
	Owner     []byte
	Offset    uint64
	Length    uint64 // 0: to the end of any file
}

// TestRes holds the results of TEST.
type TestRes struct {
	Res
	Holder Holder // where Stat is Denied
}

// ReadTestRes decodes TestRes from d.
func ReadTestRes(d *xdr.Decoder, version uint32) TestRes {
	r := TestRes{Res: ReadRes(d)}
	if r.Stat == Denied {
		r.Holder = Holder{d.Bool(), d.Uint32(), readObject(d), readSize(d, version), readSize(d, version)}
	}
	return r
}

// Append appends the results.
func (r *TestRes) Append(b []byte, version uint32) []byte {
	b = r.Res.Append(b)
	if r.Stat != Denied {
		return b
	}
	h := &r.Holder
	b = xdr.AppendOpaque(xdr.AppendUint32(xdr.AppendBool(b, h.Exclusive), h.Svid), h.Owner)
	return appendSize(appendSize(b, h.Offset, version), h.Length, version)
}

// ShareRes holds the results of SHARE and UNSHARE.
type ShareRes struct {
	Res
	Sequence uint32
}

// ReadShareRes decodes ShareRes from d.
func ReadShareRes(d *xdr.Decoder) ShareRes { return ShareRes{ReadRes(d), d.Uint32()} }

// Append appends the results.
func (r *ShareRes) Append(b []byte) []byte { return xdr.AppendUint32(r.Res.Append(b), r.Sequence) }
