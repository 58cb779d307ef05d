package message

import "github.com/strakefs/strake/internal/core/fsapi"

// Found is the answer to Lookup. It begins as Attr does.
type Found struct {
	Attr fsapi.Attr
	// Values are those of the first of Named.Xattrs; nil where the inode has none of the name.
	Values []*[]byte
}

// Fields implements Message.
func (m *Found) Fields(c *Coder) {
	attr(c, &m.Attr)
	list(c, &m.Values, func(c *Coder, p **[]byte) { optional(c, p, octets) })
}

// Batched is the answer to Batch. It begins as Attrs does.
type Batched struct {
	List   []fsapi.Attr
	Synced bool // Batch.Sync was
}

// Fields implements Message.
func (m *Batched) Fields(c *Coder) {
	list(c, &m.List, attr)
	flag(c, &m.Synced)
}
