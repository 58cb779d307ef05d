package message

import "github.com/strakefs/strake/internal/vfs"

// Arrive is a call, answered with Admitted. With a Number it is NoticeArrived.
type Arrive struct {
	vfs.Arrival
	Number uint64 // for the Yielded that answers the notice
}

// Fields implements Message.
func (m *Arrive) Fields(c *Coder) {
	text(c, &m.Subject)
	flag(c, &m.Shares)
	num(c, &m.Number)
}

// Admitted answers Arrive.
type Admitted struct{ vfs.Admission }

// Fields implements Message.
func (m *Admitted) Fields(c *Coder) {
	num(c, &m.Session)
	flag(c, &m.Shared)
}

// Yielded is NoticeYielded.
type Yielded struct {
	Number uint64 // of the notice
	Shared bool   // as in vfs.Admission
}

// Fields implements Message.
func (m *Yielded) Fields(c *Coder) {
	num(c, &m.Number)
	flag(c, &m.Shared)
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
