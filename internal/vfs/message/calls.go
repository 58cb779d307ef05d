package message

import (
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Version is that of these messages, and what a program of this version understands from Oldest on.
const (
	Version = 1
	Oldest  = 1
)

// The calls. The numbers cross the wire: append only.
const (
	OpLookup      uint16 = 1
	OpGetattr     uint16 = 2
	OpSetattr     uint16 = 3
	OpAccess      uint16 = 4
	OpReadlink    uint16 = 5
	OpMknod       uint16 = 6
	OpCreate      uint16 = 7
	OpLink        uint16 = 8
	OpUnlink      uint16 = 9
	OpRmdir       uint16 = 10
	OpRename      uint16 = 11
	OpOpen        uint16 = 12
	OpOpenDir     uint16 = 13
	OpGetxattr    uint16 = 14
	OpSetxattr    uint16 = 15
	OpListxattr   uint16 = 16
	OpRemovexattr uint16 = 17
	OpStatfs      uint16 = 18
	OpBatch       uint16 = 19
	OpSyncfs      uint16 = 20
	OpParent      uint16 = 21

	OpFileAttr  uint16 = 30
	OpRead      uint16 = 31
	OpWrite     uint16 = 32
	OpTruncate  uint16 = 33
	OpFlush     uint16 = 34
	OpSync      uint16 = 35
	OpAllocate  uint16 = 36
	OpSeek      uint16 = 37
	OpCopyRange uint16 = 38
	OpGetLock   uint16 = 39
	OpSetLock   uint16 = 40
	OpClose     uint16 = 41
	// 42 and 43 were OpLocate and OpHold for voters alone. Relays that get fsapi.NotSupported for them pass the bytes on.
	OpSupply uint16 = 44 // bytes of an OpHold after all
	OpLocate uint16 = 45 // the bytes of a part of a file, or where they are
	OpHold   uint16 = 46 // a write whose bytes stay where they are

	OpReadDir   uint16 = 50
	OpReadNames uint16 = 51
	OpSyncDir   uint16 = 52
	OpArrive    uint16 = 53 // a client of a node's door is about to change the volume
	OpHardLinks uint16 = 54 // all names of a Node

	OpReopen    uint16 = 60 // a handle that a server lost at its end
	OpCommit    uint16 = 61 // make durable what was written to a file
	OpReclaimed uint16 = 62 // the client has everything back that it had
	OpBye       uint16 = 63 // the session ends
	OpRenew     uint16 = 64 // the client goes on believing what it knows
	OpCommits   uint16 = 66 // Commit of many
	OpGlance    uint16 = 65 // attributes and bytes of a small file, which stays closed
	OpTidy      uint16 = 67 // the client will not repeat changes of any file with numbers below a Number
	OpCarried   uint16 = 68 // the result of a request of a door's client, if it was carried out

	NoticeChanges uint16 = 70 // of the server: what happened
	NoticeSettled uint16 = 71 // of the client: it will not repeat these writes
	NoticeHeard   uint16 = 72 // of the client: it believes nothing any more that changes with a number have ended
	NoticeRead    uint16 = 73 // of the client: somebody read a file that it knows
	NoticeWanted  uint16 = 74 // of the server: it needs bytes of a write
	NoticeServers uint16 = 75 // of the server, without a message: the servers that can take its place have changed
	NoticeArrived uint16 = 78 // of the server: a client of a door has arrived at another node
	NoticeYielded uint16 = 79 // of the client: it has made way for that
)

// Head begins every call that must not be carried out twice. A client has one call of a slot
// under way at a time, and numbers them; a repeated call has slot and number of the first. A
// number of 0 is of a call that may be carried out twice.
type Head struct {
	Slot   uint32
	Number uint64
	Repeat bool
}

func (m *Head) head(c *Coder) {
	num(c, &m.Slot)
	num(c, &m.Number)
	flag(c, &m.Repeat)
}

// Of is the head itself, for who sends and gets messages of any kind.
func (m *Head) Of() *Head { return m }

// Hello begins a connection.
type Hello struct {
	Session fsapi.SessionID // 0: a new one is wanted
	Bulk    bool            // the connection is the session's second
	Volume  string          // empty: the default one
	Host    string          // of the client, for people
	Dir     string          // where it is mounted there, for people
	Version string          // of the program, for people
	// Quiet is a door of the client that needs not hear what it did itself.
	Quiet string
	// Yields says that the client can lose single locks (Welcome.Losses), not only the whole session.
	Yields bool
	Heard  uint64 // number of the newest loss that it knows of; 0: none
	Leases bool   // it believes what it knows for as long as Welcome.Lease says
	// Supplies says that the client sends again what it wrote, if it is Wanted.
	Supplies bool
	// Number is Welcome.Number of an earlier connection, and counts before Volume: another volume may have the name by now.
	Number fsapi.VolumeID
	// Follows says that the client finds its volume again when another store keeps that.
	Follows bool
	Born    time.Time // Welcome.Born of an earlier connection
	// Direct says that no server has passed the connection on for a token without a Delegation, as older ones do.
	Direct bool
	// Delegation is set by a server that passes the connection on: the client's rights, by access.Delegate. It
	// counts only on the local socket, where it can only take rights away.
	Delegation []byte
	// Hosts says that the client has made an OpArrive, and so must get NoticeArrived.
	Hosts bool
	// Selective says that the client need only hear of inodes that were in its calls and their answers. Once it has
	// heard a ChangeUnknown or has connected again, it believes nothing of earlier ones for more than a second or two,
	// unless it has them open.
	Selective bool
}

// Loss says that others may have the locks that a session had of a file.
type Loss struct {
	Number uint64 // grows with the losses of a session
	Ino    fsapi.Ino
}

// Fields implements Message.
func (m *Hello) Fields(c *Coder) {
	num(c, &m.Session)
	flag(c, &m.Bulk)
	text(c, &m.Volume)
	text(c, &m.Host)
	text(c, &m.Dir)
	text(c, &m.Version)
	text(c, &m.Quiet)
	flag(c, &m.Yields)
	num(c, &m.Heard)
	flag(c, &m.Leases)
	flag(c, &m.Supplies)
	num(c, &m.Number)
	flag(c, &m.Follows)
	moment(c, &m.Born)
	flag(c, &m.Direct)
	octets(c, &m.Delegation)
	flag(c, &m.Hosts)
	flag(c, &m.Selective)
}

// State is what a server knows of the session that a client names.
type State uint8

// The states.
const (
	StateNew      State = 1 // nothing: this is a new session
	StateThere    State = 2 // everything
	StateRestored State = 3 // that there is one: the client must bring back what it had
)

// Welcome answers a Hello.
type Welcome struct {
	Session  fsapi.SessionID
	State    State
	Volume   string // its name
	ReadOnly bool   // the client may change nothing
	Version  string // of the server, for people
	Losses   []Loss // those that the client has not heard of, in their order
	// Lease is for how long the client may believe what it asked for with a lease, in milliseconds: from when it made the last
	// call over the control connection that was answered, and until it hears of a change. 0: it may not.
	Lease uint32
	// Number is that of the volume; 0: the server does not say.
	Number fsapi.VolumeID
	// Passed says that the server has passed the connection on to another store, whose drives and nodes are not its own.
	Passed bool
	// Born is when the root of the volume was made. That is the same in all stores that have the volume, unlike its number.
	Born time.Time
	// Confined says that the client may use a part of the volume only. A listing may then lack names that can be looked up.
	Confined bool
	// User is as whom all calls are made, whatever they say; nil: as they say.
	User *fsapi.Cred
}

// Fields implements Message.
func (m *Welcome) Fields(c *Coder) {
	num(c, &m.Session)
	num(c, &m.State)
	text(c, &m.Volume)
	flag(c, &m.ReadOnly)
	text(c, &m.Version)
	list(c, &m.Losses, func(c *Coder, l *Loss) {
		num(c, &l.Number)
		num(c, &l.Ino)
	})
	num(c, &m.Lease)
	num(c, &m.Number)
	flag(c, &m.Passed)
	moment(c, &m.Born)
	flag(c, &m.Confined)
	optional(c, &m.User, cred)
}

// Empty is an answer that says nothing but that all went well.
type Empty struct{}

// Fields implements Message.
func (m *Empty) Fields(*Coder) {}

// Named is a call about a name in a directory: Lookup, Unlink, Rmdir.
type Named struct {
	Head
	Cred fsapi.Cred
	Dir  fsapi.Ino
	Name string
	// Lease, here and below, asks for a lease on the inodes that the answer tells of, and on a directory whose names it tells of.
	Lease bool
	// Request, here and below, is the request of a door's client that the call carries out.
	Request Request
	// Xattrs are the extended attributes that Lookup is to bring: see vfs.Xattrs.
	Xattrs []string
	// Ahead is what Lookup is to resolve below the name, too: see vfs.Lookahead.
	Ahead *PathAhead
}

// Fields implements Message.
func (m *Named) Fields(c *Coder) {
	m.head(c)
	cred(c, &m.Cred)
	num(c, &m.Dir)
	text(c, &m.Name)
	flag(c, &m.Lease)
	request(c, &m.Request)
	list(c, &m.Xattrs, text)
	optional(c, &m.Ahead, pathAhead)
	clientOf(c, &m.Cred)
}

// Node is a call about an inode: Getattr, Readlink, Statfs, Parent, Commit.
type Node struct {
	Ino   fsapi.Ino
	Lease bool
}

// Fields implements Message.
func (m *Node) Fields(c *Coder) {
	num(c, &m.Ino)
	flag(c, &m.Lease)
}

// Nodes is a call about inodes: Commits. The answer has the attributes of those that are there, for which it was done.
type Nodes struct{ Inos []fsapi.Ino }

// Fields implements Message.
func (m *Nodes) Fields(c *Coder) { list(c, &m.Inos, num[fsapi.Ino]) }

// Glance is a call: how a file is, with its bytes if there are not more than Most. It has a lease.
type Glance struct {
	Cred  fsapi.Cred
	Ino   fsapi.Ino
	Flags vfs.OpenFlags
	Most  uint32
}

// Fields implements Message.
func (m *Glance) Fields(c *Coder) {
	cred(c, &m.Cred)
	num(c, &m.Ino)
	num(c, &m.Flags)
	num(c, &m.Most)
	clientOf(c, &m.Cred)
}

// Glanced answers Glance. The bytes are its data.
type Glanced struct {
	Attr  fsapi.Attr
	Whole bool // the bytes are there
}

// Fields implements Message.
func (m *Glanced) Fields(c *Coder) {
	attr(c, &m.Attr)
	flag(c, &m.Whole)
}

// Attr is an answer.
type Attr struct{ Attr fsapi.Attr }

// Fields implements Message.
func (m *Attr) Fields(c *Coder) { attr(c, &m.Attr) }

// Setattr is a call. Data numbers what it does to a regular file's size and times.
type Setattr struct {
	Head
	Cred    fsapi.Cred
	Ino     fsapi.Ino
	Set     vfs.SetAttr
	Data    vfs.DataCall
	Request Request
}

// Fields implements Message.
func (m *Setattr) Fields(c *Coder) {
	m.head(c)
	cred(c, &m.Cred)
	num(c, &m.Ino)
	setAttr(c, &m.Set)
	dataCall(c, &m.Data)
	request(c, &m.Request)
	clientOf(c, &m.Cred)
}

// Access is a call.
type Access struct {
	Cred fsapi.Cred
	Ino  fsapi.Ino
	Want uint32
}

// Fields implements Message.
func (m *Access) Fields(c *Coder) {
	cred(c, &m.Cred)
	num(c, &m.Ino)
	num(c, &m.Want)
}

// Text is an answer.
type Text struct{ Text string }

// Fields implements Message.
func (m *Text) Fields(c *Coder) { text(c, &m.Text) }

// Make is a call that makes an inode: Mknod, Create. Flags and Handle are Create's. The client truncates a file
// that was there, as it numbers its changes of data by inode.
type Make struct {
	Head
	Cred   fsapi.Cred
	Dir    fsapi.Ino
	Name   string
	Node   vfs.NewNode
	Flags  vfs.OpenFlags
	Handle uint64
	Lease  bool
	// DirLease asks that a new directory comes under the session's directory lease.
	DirLease bool
	Request  Request
}

// Fields implements Message.
func (m *Make) Fields(c *Coder) {
	m.head(c)
	cred(c, &m.Cred)
	num(c, &m.Dir)
	text(c, &m.Name)
	newNode(c, &m.Node)
	num(c, &m.Flags)
	num(c, &m.Handle)
	flag(c, &m.Lease)
	request(c, &m.Request)
	flag(c, &m.DirLease)
	clientOf(c, &m.Cred)
}

// Opened answers Create, Open and OpenDir.
type Opened struct {
	Attr fsapi.Attr
	// Ticket opens the file again after a restart of the server, whatever its mode is then.
	Ticket []byte
	// Keep asks the client to keep what it writes until it is durable.
	Keep bool
	// There says that Create found the file.
	There bool
	// Plain says that it has no extended attributes.
	Plain bool
	// First says where the bytes of Open.ReadN are; Attr was read after it. A relay adds the bytes as the answer's data.
	First *Located
	// Stable says that the server has honoured vfs.OpenStable.
	Stable bool
}

// Fields implements Message.
func (m *Opened) Fields(c *Coder) {
	attr(c, &m.Attr)
	octets(c, &m.Ticket)
	flag(c, &m.Keep)
	flag(c, &m.There)
	flag(c, &m.Plain)
	optional(c, &m.First, func(c *Coder, l *Located) { l.Fields(c) })
	flag(c, &m.Stable)
}

// Link is a call.
type Link struct {
	Head
	Cred     fsapi.Cred
	Ino, Dir fsapi.Ino
	Name     string
	Request  Request
}

// Fields implements Message.
func (m *Link) Fields(c *Coder) {
	m.head(c)
	cred(c, &m.Cred)
	num(c, &m.Ino)
	num(c, &m.Dir)
	text(c, &m.Name)
	request(c, &m.Request)
	clientOf(c, &m.Cred)
}

// Rename is a call.
type Rename struct {
	Head
	Cred    fsapi.Cred
	FromDir fsapi.Ino
	From    string
	ToDir   fsapi.Ino
	To      string
	Flags   vfs.RenameFlags
	Request Request
}

// Fields implements Message.
func (m *Rename) Fields(c *Coder) {
	m.head(c)
	cred(c, &m.Cred)
	num(c, &m.FromDir)
	text(c, &m.From)
	num(c, &m.ToDir)
	text(c, &m.To)
	num(c, &m.Flags)
	request(c, &m.Request)
	clientOf(c, &m.Cred)
}

// Open is a call, also for directories. The client chooses the number of the handle. Data numbers
// the truncation that Flags ask for.
type Open struct {
	Head
	Cred   fsapi.Cred
	Ino    fsapi.Ino
	Flags  vfs.OpenFlags
	Handle uint64
	Data   vfs.DataCall
	// ReadOff and ReadN are the bytes that will be read first: see vfs.FirstRead.
	ReadOff, ReadN int64
}

// Fields implements Message.
func (m *Open) Fields(c *Coder) {
	m.head(c)
	cred(c, &m.Cred)
	num(c, &m.Ino)
	num(c, &m.Flags)
	num(c, &m.Handle)
	dataCall(c, &m.Data)
	signed(c, &m.ReadOff)
	signed(c, &m.ReadN)
	clientOf(c, &m.Cred)
}

// Xattr is a call about an extended attribute, or about all of an inode.
type Xattr struct {
	Head
	Cred    fsapi.Cred
	Ino     fsapi.Ino
	Name    string
	Value   []byte
	Flags   vfs.XattrFlags
	Request Request
}

// Fields implements Message.
func (m *Xattr) Fields(c *Coder) {
	m.head(c)
	cred(c, &m.Cred)
	num(c, &m.Ino)
	text(c, &m.Name)
	octets(c, &m.Value)
	num(c, &m.Flags)
	request(c, &m.Request)
	clientOf(c, &m.Cred)
}

// Octets is an answer.
type Octets struct{ Value []byte }

// Fields implements Message.
func (m *Octets) Fields(c *Coder) { octets(c, &m.Value) }

// Texts is an answer.
type Texts struct{ List []string }

// Fields implements Message.
func (m *Texts) Fields(c *Coder) { list(c, &m.List, text) }

// StatFS is an answer.
type StatFS struct{ StatFS fsapi.StatFS }

// Fields implements Message.
func (m *StatFS) Fields(c *Coder) { statFS(c, &m.StatFS) }

// Batch is a call.
type Batch struct {
	Head
	Cred fsapi.Cred
	Ops  []vfs.Op
	Sync fsapi.Ino // a directory to sync after it; 0: none
}

// Fields implements Message.
func (m *Batch) Fields(c *Coder) {
	m.head(c)
	cred(c, &m.Cred)
	list(c, &m.Ops, op)
	num(c, &m.Sync)
	clientOf(c, &m.Cred)
}

// Attrs is an answer.
type Attrs struct{ List []fsapi.Attr }

// Fields implements Message.
func (m *Attrs) Fields(c *Coder) { list(c, &m.List, attr) }

// Place is an answer: a name in a directory.
type Place struct {
	Dir  fsapi.Ino
	Name string
}

// Fields implements Message.
func (m *Place) Fields(c *Coder) {
	num(c, &m.Dir)
	text(c, &m.Name)
}

// Range is a call about a range of an open file, or about its handle alone: FileAttr, Read,
// Truncate (Off), Seek, Close. Data is Truncate's.
type Range struct {
	Head
	Handle uint64
	Off, N int64
	Hole   bool
	Data   vfs.DataCall
}

// Fields implements Message.
func (m *Range) Fields(c *Coder) {
	m.head(c)
	num(c, &m.Handle)
	signed(c, &m.Off)
	signed(c, &m.N)
	flag(c, &m.Hole)
	dataCall(c, &m.Data)
}

// Write is a call; the bytes are its data.
type Write struct {
	Head
	Handle uint64
	Off    int64
	Data   vfs.DataCall
	// Append says that a repeated append is meant, which wrote at the end of file if the
	// server cannot tell where.
	Append bool
	Lease  bool
}

// Fields implements Message.
func (m *Write) Fields(c *Coder) {
	m.head(c)
	num(c, &m.Handle)
	signed(c, &m.Off)
	dataCall(c, &m.Data)
	flag(c, &m.Append)
	flag(c, &m.Lease)
}

// Written answers Write, Truncate and Setattr of what has data.
type Written struct {
	N      int64     // bytes
	Off    int64     // where they are
	Mtime  time.Time // of the file after it
	Attr   fsapi.Attr
	Send   bool // see Hold
	Always bool // with Send: so it is for all writes through this handle
}

// Fields implements Message.
func (m *Written) Fields(c *Coder) {
	signed(c, &m.N)
	signed(c, &m.Off)
	moment(c, &m.Mtime)
	attr(c, &m.Attr)
	flag(c, &m.Send)
	flag(c, &m.Always)
}

// Flush is a call.
type Flush struct {
	Head
	Handle uint64
	Owner  vfs.LockOwner
}

// Fields implements Message.
func (m *Flush) Fields(c *Coder) {
	m.head(c)
	num(c, &m.Handle)
	owner(c, &m.Owner)
}

// Sync is a call of files and directories. It must not come twice: an error is reported once.
type Sync struct {
	Head
	Handle   uint64
	DataOnly bool
}

// Fields implements Message.
func (m *Sync) Fields(c *Coder) {
	m.head(c)
	num(c, &m.Handle)
	flag(c, &m.DataOnly)
}

// Allocate is a call.
type Allocate struct {
	Head
	Handle uint64
	Mode   vfs.AllocMode
	Off, N int64
}

// Fields implements Message.
func (m *Allocate) Fields(c *Coder) {
	m.head(c)
	num(c, &m.Handle)
	num(c, &m.Mode)
	signed(c, &m.Off)
	signed(c, &m.N)
}

// Number is an answer.
type Number struct{ N int64 }

// Fields implements Message.
func (m *Number) Fields(c *Coder) { signed(c, &m.N) }

// CopyRange is a call.
type CopyRange struct {
	Head
	From, To       uint64 // handles
	Off, ToOff, Nr int64
}

// Fields implements Message.
func (m *CopyRange) Fields(c *Coder) {
	m.head(c)
	num(c, &m.From)
	num(c, &m.To)
	signed(c, &m.Off)
	signed(c, &m.ToOff)
	signed(c, &m.Nr)
}

// Lock is a call, and the answer of GetLock.
type Lock struct {
	Head
	Handle uint64
	Lock   vfs.Lock
	Wait   bool
	NoWait bool // fsapi.Cred.NoWait of who opened the file
}

// Fields implements Message.
func (m *Lock) Fields(c *Coder) {
	m.head(c)
	num(c, &m.Handle)
	lock(c, &m.Lock)
	flag(c, &m.Wait)
	flag(c, &m.NoWait)
	c.noWait = m.NoWait
}

// ReadDir is a call: the entries after Cookie, or, of ReadNames, those whose names come after
// After, with the value of an extended attribute.
type ReadDir struct {
	Handle uint64
	Cookie uint64
	Attrs  bool
	After  string
	Xattr  string
	Most   uint32 // entries
	Lease  bool
}

// Fields implements Message.
func (m *ReadDir) Fields(c *Coder) {
	num(c, &m.Handle)
	num(c, &m.Cookie)
	flag(c, &m.Attrs)
	text(c, &m.After)
	text(c, &m.Xattr)
	num(c, &m.Most)
	flag(c, &m.Lease)
}

// Entries is an answer. Values are of ReadNames: as many as there are entries, or none.
type Entries struct {
	List   []fsapi.Dirent
	End    bool // nothing comes after them
	Values []*[]byte
}

// Fields implements Message.
func (m *Entries) Fields(c *Coder) {
	list(c, &m.List, dirent)
	flag(c, &m.End)
	list(c, &m.Values, func(c *Coder, p **[]byte) { optional(c, p, octets) })
}

// Reopen is a call: a handle comes back by its ticket. Again says that it is for writing again what was written
// before.
type Reopen struct {
	Handle uint64
	Ticket []byte
	Again  bool
}

// Fields implements Message.
func (m *Reopen) Fields(c *Coder) {
	num(c, &m.Handle)
	octets(c, &m.Ticket)
	flag(c, &m.Again)
}

// Ticket is what is in one, for the server that gave it: what was opened, how, and by whom.
type Ticket struct {
	Volume fsapi.VolumeID
	Ino    fsapi.Ino
	Dir    bool
	Flags  vfs.OpenFlags
	Cred   fsapi.Cred
	Owner  string // of a confined session, which alone may use the ticket; "": it is of another
	Path   string // of the file then, for such a session
}

// Fields implements Message.
func (m *Ticket) Fields(c *Coder) {
	num(c, &m.Volume)
	num(c, &m.Ino)
	flag(c, &m.Dir)
	num(c, &m.Flags)
	cred(c, &m.Cred)
	text(c, &m.Owner)
	text(c, &m.Path)
	clientOf(c, &m.Cred)
}

// Changes is a notice of the server. Others wait until the client has heard of those with a number.
type Changes struct {
	List   []fsapi.Change
	Number uint64       // 0: nobody waits
	Forget bool         // the client is to forget everything that it has leases for
	Own    []bool       // of List: the client did it
	Dirs   []fsapi.Attr // directories in which it did something, as they are now
	// Revoked says why the credential of the session has ended; "": it has not. The client does not connect again.
	Revoked string
}

// Fields implements Message.
func (m *Changes) Fields(c *Coder) {
	list(c, &m.List, change)
	num(c, &m.Number)
	flag(c, &m.Forget)
	list(c, &m.Own, flag)
	list(c, &m.Dirs, attr)
	text(c, &m.Revoked)
}

// Heard is a notice of the client.
type Heard struct{ Number uint64 }

// Fields implements Message.
func (m *Heard) Fields(c *Coder) { num(c, &m.Number) }

// Settled is a notice of the client: it will not repeat writes to these files with numbers below those given.
type Settled struct{ Files []SettledFile }

// SettledFile is a part of Settled.
type SettledFile struct {
	Ino   fsapi.Ino
	Below uint64
}

// Fields implements Message.
func (m *Settled) Fields(c *Coder) {
	list(c, &m.Files, func(c *Coder, f *SettledFile) {
		num(c, &f.Ino)
		num(c, &f.Below)
	})
}

// Hold is a Write whose bytes stay on the machine of the client until they are stored. Where they must be sent all the same,
// Written.Send says so, and the call counts as not made.
type Hold struct {
	N    int64  // bytes
	Node uint32 // that has them
	ID   uint64 // by which it knows them
	Write
}

// Fields implements Message.
func (m *Hold) Fields(c *Coder) {
	signed(c, &m.N)
	num(c, &m.Node)
	num(c, &m.ID)
	m.Write.Fields(c)
}

// Wanted is a notice of the server: what a client wrote to a file by one call is needed, and its machine has lost it.
type Wanted struct {
	Ino    fsapi.Ino
	Number uint64 // vfs.DataCall
}

// Fields implements Message.
func (m *Wanted) Fields(c *Coder) {
	num(c, &m.Ino)
	num(c, &m.Number)
}

// Supply is a call that answers Wanted; the bytes are its data.
type Supply struct {
	Wanted
	None bool // the client does not have them
}

// Fields implements Message.
func (m *Supply) Fields(c *Coder) {
	m.Wanted.Fields(c)
	flag(c, &m.None)
}
