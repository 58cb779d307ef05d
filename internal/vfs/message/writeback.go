package message

// NoticeWriteBack asks a mount to send the changes that its kernel holds, and then a NoticeAck.
const NoticeWriteBack uint16 = 110

// WriteBack is the message of NoticeWriteBack.
type WriteBack struct {
	NoticeID uint64 // for the Ack
}

// Fields implements Message.
func (m *WriteBack) Fields(c *Coder) { num(c, &m.NoticeID) }
