package message

import "github.com/strakefs/strake/internal/core/fsapi"

// ViewCall is a read that one process of a node asks of another, which has the metadata of a further group. It is no
// call of a session: see package follower. Each operation uses some of the fields.
type ViewCall struct {
	View   uint64 // chosen by the caller; calls with the same number read the same moment
	Volume string
	Cred   fsapi.Cred
	Ino    fsapi.Ino
	Name   string
	Xattrs []string
	Flags  uint32
	Off, N int64
}

// Fields implements Message.
func (m *ViewCall) Fields(c *Coder) {
	num(c, &m.View)
	text(c, &m.Volume)
	cred(c, &m.Cred)
	credTail(c, &m.Cred)
	num(c, &m.Ino)
	text(c, &m.Name)
	list(c, &m.Xattrs, text)
	num(c, &m.Flags)
	signed(c, &m.Off)
	signed(c, &m.N)
}
