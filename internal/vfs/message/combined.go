package message

import "github.com/strakefs/strake/internal/core/fsapi"

// LookupReply is the reply to OpLookup. It extends Attr, which older servers send.
type LookupReply struct {
	Attr fsapi.Attr
	// XattrValues are the values of a prefix of Named.Xattrs; nil for a missing attribute.
	XattrValues []*[]byte
	// Prefetched are the results for a prefix of Named.Ahead.
	Prefetched []Resolved
}

// PathAhead is the wire form of vfs.PathAhead.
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

// Resolved is the result for one name of a PathAhead.
type Resolved struct {
	Attr        fsapi.Attr // Ino is 0 where the name does not exist
	XattrValues []*[]byte  // as in LookupReply
}

func xattrValues(c *Coder, p *[]*[]byte) {
	list(c, p, func(c *Coder, p **[]byte) { optional(c, p, octets) })
}

// Fields implements Message.
func (m *LookupReply) Fields(c *Coder) {
	attr(c, &m.Attr)
	xattrValues(c, &m.XattrValues)
	list(c, &m.Prefetched, func(c *Coder, r *Resolved) {
		attr(c, &r.Attr)
		xattrValues(c, &r.XattrValues)
	})
}

// BatchReply is the reply to OpBatch. It extends Attrs, which older servers send.
type BatchReply struct {
	List   []fsapi.Attr
	Synced bool // the directory Batch.SyncDir was synced
}

// Fields implements Message.
func (m *BatchReply) Fields(c *Coder) {
	list(c, &m.List, attr)
	flag(c, &m.Synced)
}
