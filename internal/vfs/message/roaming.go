package message

import "github.com/strakefs/strake/internal/vfs"

// Arrive is the request of OpArrive: a client has switched to the calling node (see vfs.Arriver). With a NoticeID it is
// NoticeArrived, which asks the other nodes to finish that client's changes.
type Arrive struct {
	vfs.Arrival
	NoticeID uint64 // for the Ack
}

// Fields implements Message.
func (m *Arrive) Fields(c *Coder) {
	text(c, &m.OrderingKey)
	flag(c, &m.MultiConn)
	num(c, &m.NoticeID)
}

// Admitted answers Arrive.
type Admitted struct{ vfs.Admission }

// Fields implements Message.
func (m *Admitted) Fields(c *Coder) {
	num(c, &m.Session)
	flag(c, &m.MultiConnElsewhere)
}

// Ack is NoticeAck: a client has acted on a notice.
type Ack struct {
	NoticeID           uint64
	MultiConnElsewhere bool // as in vfs.Admission
	Incomplete         bool // the write-back has failed
}

// Fields implements Message.
func (m *Ack) Fields(c *Coder) {
	num(c, &m.NoticeID)
	flag(c, &m.MultiConnElsewhere)
	flag(c, &m.Incomplete)
}

// HardLinks answers OpHardLinks.
type HardLinks struct{ List []vfs.HardLink }

// Fields implements Message.
func (m *HardLinks) Fields(c *Coder) {
	list(c, &m.List, func(c *Coder, l *vfs.HardLink) {
		num(c, &l.Dir)
		text(c, &l.Name)
	})
}
