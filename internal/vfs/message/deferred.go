package message

import (
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// The calls of directory leases, under which a client acknowledges changes locally and sends them later. It makes
// these calls only after MknodReply.Leased or with FeatureLeaseTerms, which older servers never send.
const (
	OpGrantInos  uint16 = 90 // inode numbers for the holder of a lease
	OpDeferred   uint16 = 91 // changes that the client has acknowledged locally
	NoticeRecall uint16 = 92 // from the server, empty: release the lease
	OpLeaseDir   uint16 = 93 // add a directory that exists to the lease
)

// DeferredSlot is Head.Slot of Deferred. No other call uses it.
const DeferredSlot uint32 = 0

// MknodReply is the reply to OpMknod. It extends Attr, which older servers send.
type MknodReply struct {
	Attr fsapi.Attr
	// Leased says that the new directory is under the session's lease.
	Leased bool
	Terms  vfs.LeaseTerms
}

// Fields implements Message.
func (m *MknodReply) Fields(c *Coder) {
	attr(c, &m.Attr)
	flag(c, &m.Leased)
	leaseTerms(c, &m.Terms)
}

func leaseTerms(c *Coder, p *vfs.LeaseTerms) {
	num(c, &p.Quota)
	flag(c, &p.OwnerQuotas)
}

// LeaseDir is the request of OpLeaseDir.
type LeaseDir struct {
	Cred fsapi.Cred
	Dir  fsapi.Ino
}

// Fields implements Message.
func (m *LeaseDir) Fields(c *Coder) {
	cred(c, &m.Cred)
	num(c, &m.Dir)
}

// LeasedDir is the reply to LeaseDir. The zero value is a refusal.
type LeasedDir struct {
	Attr   fsapi.Attr
	Xattrs *Xattrs
	Entry  DirName // of the directory in its parent
	Terms  vfs.LeaseTerms
	Now    time.Time // by the server's clock
	// Entries has all names but "." and "..". The first ones come with their attributes, under a cache lease.
	Entries Entries
	// Leased is parallel to Entries.List, and says which of the inodes are under the lease, too.
	Leased []bool
}

// Fields implements Message.
func (m *LeasedDir) Fields(c *Coder) {
	attr(c, &m.Attr)
	optionalXattrs(c, &m.Xattrs)
	m.Entry.Fields(c)
	leaseTerms(c, &m.Terms)
	timestamp(c, &m.Now)
	list(c, &m.Leased, flag)
	m.Entries.Fields(c)
}

// InoRequest asks for Count inode numbers, of which the first will be used at or below Dir.
type InoRequest struct {
	Dir   fsapi.Ino
	Count uint32
}

// Fields implements Message.
func (m *InoRequest) Fields(c *Coder) {
	num(c, &m.Dir)
	num(c, &m.Count)
}

// InoRange is the inode numbers [First, End) that a server gave to a session. MAC proves that to the next server.
type InoRange struct {
	First, End fsapi.Ino
	MAC        []byte
}

func inoRange(c *Coder, p *InoRange) {
	num(c, &p.First)
	num(c, &p.End)
	octets(c, &p.MAC)
}

// InoGrant is the reply to InoRequest. An empty range is a refusal.
type InoGrant struct {
	Range InoRange
	Now   time.Time // by the server's clock
}

// Fields implements Message.
func (m *InoGrant) Fields(c *Coder) {
	inoRange(c, &m.Range)
	timestamp(c, &m.Now)
}

// DeferredKind is what a DeferredChange does. The numbers cross the wire.
type DeferredKind uint8

// The kinds, with the fields that each uses besides Cred, At and Ino.
const (
	DeferMake    DeferredKind = 1 // Dir, Name, Node; of a regular file Flags, and Handle if it stays open
	DeferWrite   DeferredKind = 2 // Off, Bytes, Data
	DeferSetattr DeferredKind = 3 // Set, without a size; Data if it sets the times of a regular file
	DeferUnlink  DeferredKind = 4 // Dir, Name
	DeferRmdir   DeferredKind = 5 // Dir, Name
	DeferRename  DeferredKind = 6 // Dir, Name, ToDir, To; it replaces nothing
	DeferReplace DeferredKind = 7 // a rename that replaces the file Replaced
)

// DeferredChange is one change that a client has acknowledged locally under its lease.
type DeferredChange struct {
	Kind       DeferredKind
	Seq        uint64 // grows with the session's deferred changes
	Cred       fsapi.Cred
	At         time.Time
	Ino        fsapi.Ino
	Dir, ToDir fsapi.Ino
	Name, To   string
	Node       vfs.NewNode
	Flags      vfs.OpenFlags
	Handle     uint64
	Set        vfs.SetAttr
	Off        int64
	Bytes      []byte
	Data       fsapi.WriteSeq
	Replaced   fsapi.Ino
}

func deferredChange(c *Coder, p *DeferredChange) {
	num(c, &p.Kind)
	num(c, &p.Seq)
	cred(c, &p.Cred)
	timestamp(c, &p.At)
	num(c, &p.Ino)
	num(c, &p.Dir)
	num(c, &p.ToDir)
	text(c, &p.Name)
	text(c, &p.To)
	newNode(c, &p.Node)
	num(c, &p.Flags)
	num(c, &p.Handle)
	setAttr(c, &p.Set)
	if p.Kind == DeferReplace { // in the place of Off, since a change cannot grow
		num(c, &p.Replaced)
	} else {
		signed(c, &p.Off)
	}
	octets(c, &p.Bytes)
	writeSeq(c, &p.Data)
}

// Deferred is a batch of changes to apply in order. A client has one in flight at a time, and resends it unchanged.
type Deferred struct {
	Head
	Changes []DeferredChange
	Ranges  []InoRange // the grants that cover the new inodes' numbers
	// Release gives the lease back. Such a batch has no changes.
	Release bool
}

// Fields implements Message.
func (m *Deferred) Fields(c *Coder) {
	m.head(c)
	list(c, &m.Changes, deferredChange)
	list(c, &m.Ranges, inoRange)
	flag(c, &m.Release)
}

// Applied answers Deferred.
type Applied struct {
	// Tokens has an entry for each applied change: Opened.Token for a new regular file, and otherwise nil.
	Tokens [][]byte
	// Failure says why the next change failed. Those after it were not tried.
	Failure string
	// Recall is NoticeRecall, before the client can defer further changes in place of these.
	Recall bool
}

// Fields implements Message.
func (m *Applied) Fields(c *Coder) {
	list(c, &m.Tokens, octets)
	text(c, &m.Failure)
	flag(c, &m.Recall)
}
