package nfs4

import "github.com/strakefs/strake/internal/transport/wire/xdr"

// Compound is COMPOUND4args.
type Compound struct {
	Tag   []byte
	Minor uint32
	// Ops ends at the first unknown operation, because nothing after it can be decoded.
	Ops []Args
	// Count is how many operations the sender announced. Append ignores it.
	Count uint32
	// Body is the encoded operations after the first. Append ignores it.
	Body []byte
}

// ReadCompound decodes a call with up to limit of its operations. For a minor version other than 1 or 2 it
// decodes only the header. After xdr.ErrFormat, the last of Ops is the malformed operation, or Ops is empty if
// the header is malformed.
func ReadCompound(d xdr.Decoder, limit int) (Compound, error) {
	m := Compound{Tag: d.Opaque(MaxOpaque), Minor: d.Uint32(), Count: d.Uint32()}
	if d.Err() != nil || m.Minor < 1 || m.Minor > 2 {
		return m, d.Err()
	}
	c := &coder{reads: true, in: d}
	m.Ops = make([]Args, 0, min(m.Count, 8))
	for i := range min(m.Count, uint32(limit)) {
		op := Op(c.in.Uint32())
		a := newArgs(op)
		if a == nil || !op.In(m.Minor) {
			m.Ops = append(m.Ops, Bare(op))
			return m, c.in.Err()
		}
		a.code(c)
		if m.Ops = append(m.Ops, a); c.in.Err() != nil {
			return m, c.in.Err()
		}
		if i == 0 {
			m.Body = c.in.Rest()
		}
	}
	if int(m.Count) == len(m.Ops) {
		return m, c.in.End()
	}
	return m, nil
}

// Append appends the call.
func (m *Compound) Append(b []byte) []byte {
	c := &coder{out: xdr.AppendUint32(xdr.AppendUint32(xdr.AppendOpaque(b, m.Tag), m.Minor), uint32(len(m.Ops)))}
	for _, a := range m.Ops {
		c.out = xdr.AppendUint32(c.out, uint32(a.Op()))
		a.code(c)
	}
	return c.out
}

// AppendReplyHeader appends the part of COMPOUND4res that precedes its n results. Its length depends only on
// the tag, so a server can overwrite it once the status and n are known.
func AppendReplyHeader(b []byte, s Status, tag []byte, n int) []byte {
	return xdr.AppendUint32(xdr.AppendOpaque(xdr.AppendUint32(b, uint32(s)), tag), uint32(n))
}

// AppendStatus appends the beginning of an operation's result.
func AppendStatus(b []byte, op Op, s Status) []byte {
	return xdr.AppendUint32(xdr.AppendUint32(b, uint32(op)), uint32(s))
}

// AppendResult appends the body of an operation's result, which follows its status.
func AppendResult(b []byte, r Result) []byte {
	c := &coder{out: b}
	r.code(c)
	return c.out
}

// Reply is COMPOUND4res, as a client reads it.
type Reply struct {
	Status  Status
	Tag     []byte
	Results []OpResult
}

// OpResult is nfs_resop4.
type OpResult struct {
	Op     Op
	Status Status
	Result Result // nil: nothing follows the status
}

// ReadReply decodes a COMPOUND reply. It returns xdr.ErrFormat if the reply is malformed.
func ReadReply(d xdr.Decoder) (r Reply, err error) {
	c := &coder{reads: true, in: d}
	u32(c, &r.Status)
	c.opaque(&r.Tag, MaxOpaque)
	list(c, &r.Results, unbounded, func(o *OpResult, c *coder) {
		u32(c, &o.Op)
		u32(c, &o.Status)
		if o.Result = newResult(o.Op, o.Status); o.Result != nil {
			o.Result.code(c)
		}
	})
	return r, c.in.End()
}
