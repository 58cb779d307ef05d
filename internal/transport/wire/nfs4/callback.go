package nfs4

import "github.com/strakefs/strake/internal/transport/wire/xdr"

// CallbackOp is nfs_cb_opnum4.
type CallbackOp uint32

// The callbacks that Strake makes.
const (
	CBRecall     CallbackOp = 4
	CBNotifyLock CallbackOp = 13
	cbSequence   CallbackOp = 11
)

// Callback is CB_COMPOUND4args of two operations: CB_SEQUENCE in slot 0, and Op.
type Callback struct {
	Minor    uint32
	Session  SessionID
	Sequence uint32
	Op       CallbackOp
	Handle   []byte
	State    StateID // for CBRecall
	Owner    Owner   // for CBNotifyLock
}

func (m *Callback) code(c *coder) {
	count, first := uint32(2), cbSequence
	c.name(new(string))
	u32(c, &m.Minor)
	c.unused()
	enum(c, &count, 2, 2)
	enum(c, &first, cbSequence, cbSequence)
	c.fixed(m.Session[:])
	u32(c, &m.Sequence)
	for range 4 { // slot ID, highest slot ID, cachethis, and the number of referring call lists
		enum(c, new(uint32), 0, 0)
	}
	switch u32(c, &m.Op); m.Op {
	case CBRecall:
		m.State.code(c)
		c.unused() // the file is not about to be truncated
		c.opaque(&m.Handle, MaxHandle)
	case CBNotifyLock:
		c.opaque(&m.Handle, MaxHandle)
		m.Owner.code(c)
	default:
		c.fail("callback %d is not known", m.Op)
	}
}

// Append appends the call.
func (m *Callback) Append(b []byte) []byte { return AppendResult(b, m) }

// ReadCallback decodes a call that Callback.Append encoded. It returns xdr.ErrFormat for any other.
func ReadCallback(d xdr.Decoder) (m Callback, err error) {
	c := &coder{reads: true, in: d}
	m.code(c)
	return m, c.in.End()
}

// AppendReply appends the reply of a client whose CB_SEQUENCE succeeded.
func (m *Callback) AppendReply(b []byte, s Status) []byte {
	b = xdr.AppendFixed(AppendStatus(AppendReplyHeader(b, s, nil, 2), Op(cbSequence), OK), m.Session[:])
	b = append(xdr.AppendUint32(b, m.Sequence), make([]byte, 12)...) // slot ID, highest slot ID, target highest slot ID
	return AppendStatus(b, Op(m.Op), s)
}

// ReadCallbackReply returns the statuses of CB_SEQUENCE and of the whole CB_COMPOUND, or xdr.ErrFormat.
func ReadCallbackReply(d xdr.Decoder) (sequence, all Status, err error) {
	all = Status(d.Uint32())
	d.Opaque(MaxOpaque)
	if d.Uint32() == 0 {
		return all, all, d.Err()
	}
	d.Uint32()
	return Status(d.Uint32()), all, d.Err()
}
