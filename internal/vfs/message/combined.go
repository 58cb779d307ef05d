package message

import "github.com/strakefs/strake/internal/core/fsapi"

// Found is the answer to Lookup. It begins as Attr does.
type Found struct {
	Attr fsapi.Attr
	// Values are those of the first of Named.Xattrs; nil where the inode has none of the name.
	Values []*[]byte
	// Below are the answers for the first names of Named.Ahead.
	Below []Resolved
}

// PathAhead is a vfs.PathAhead.
type PathAhead struct {
	Cred   fsapi.Cred
	Names  []string
	Xattrs []string
}

func pathAhead(c *Coder, p *PathAhead) {
	cred(c, &p.Cred)
	list(c, &p.Names, text)
	list(c, &p.Xattrs, text)
}

// Resolved is what a name of a PathAhead stands for.
type Resolved struct {
	Attr   fsapi.Attr // Ino is 0 where the name does not exist
	Values []*[]byte  // as those of Found
}

func xattrValues(c *Coder, p *[]*[]byte) {
	list(c, p, func(c *Coder, p **[]byte) { optional(c, p, octets) })
}

// Fields implements Message.
func (m *Found) Fields(c *Coder) {
	attr(c, &m.Attr)
	xattrValues(c, &m.Values)
	list(c, &m.Below, func(c *Coder, r *Resolved) {
		attr(c, &r.Attr)
		xattrValues(c, &r.Values)
	})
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
