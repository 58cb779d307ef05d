package message

import "github.com/strakefs/strake/internal/core/fsapi"

// ReadDir is the request of OpReadDir, which continues after Cookie, and of OpReadNames, which continues after the
// name After and also returns the extended attribute Xattr.
type ReadDir struct {
	Handle    uint64
	Cookie    uint64
	Attrs     bool
	After     string
	Xattr     string
	Limit     uint32 // entries
	WantLease bool
	// Dir, unless it is 0, is opened as Cred for this OpReadDir only, in place of Handle.
	Dir  fsapi.Ino
	Cred fsapi.Cred
	// Prefetch is as in ReadSmall.
	Prefetch bool
	// SkipXattrs leaves out the extended attributes of the entries that have any.
	SkipXattrs bool
}

// Fields implements Message.
func (m *ReadDir) Fields(c *Coder) {
	num(c, &m.Handle)
	num(c, &m.Cookie)
	flag(c, &m.Attrs)
	text(c, &m.After)
	text(c, &m.Xattr)
	num(c, &m.Limit)
	flag(c, &m.WantLease)
	num(c, &m.Dir)
	cred(c, &m.Cred)
	flag(c, &m.Prefetch)
	flag(c, &m.SkipXattrs)
}

// Entries is the reply to ReadDir.
type Entries struct {
	List []fsapi.Dirent
	End  bool // nothing comes after them
	// Values is parallel to List, for OpReadNames.
	Values []*[]byte
	// Xattrs is parallel to List, for ReadDir.Dir under a lease. An element is nil if it could not be read.
	Xattrs []*Xattrs
	// Unannounced says that the directory changes without notices, so that its listing must not be cached.
	Unannounced bool
}

// Fields implements Message.
func (m *Entries) Fields(c *Coder) {
	list(c, &m.List, dirent)
	flag(c, &m.End)
	xattrValues(c, &m.Values)
	list(c, &m.Xattrs, optionalXattrs)
	flag(c, &m.Unannounced)
}

// Xattrs are the extended attributes of an inode, as listxattr(2) shows them to the superuser. It is the reply to OpXattrs.
type Xattrs struct {
	Names []string
	// Values belong to a prefix of Names. One is nil if it is large, or the client may not read it.
	Values []*[]byte
}

// Fields implements Message.
func (m *Xattrs) Fields(c *Coder) {
	list(c, &m.Names, text)
	xattrValues(c, &m.Values)
}

func optionalXattrs(c *Coder, p **Xattrs) {
	optional(c, p, func(c *Coder, x *Xattrs) { x.Fields(c) })
}
