package message

import (
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// This release speaks the protocol versions from MinVersion to Version.
const (
	Version    = 1
	MinVersion = 1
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
	OpXattrs      uint16 = 22 // the Xattrs of an Inode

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
	// 42 and 43 are retired. An old relay that gets fsapi.NotSupported for them forwards the bytes instead.
	OpResend     uint16 = 44 // the bytes of a staged write, after NoticeResend
	OpLocate     uint16 = 45 // the bytes of a part of a file, or where they are
	OpStageWrite uint16 = 46 // a write whose bytes stay on the client's node

	OpReadDir   uint16 = 50
	OpReadNames uint16 = 51
	OpSyncDir   uint16 = 52
	OpArrive    uint16 = 53 // wait until other nodes have finished a client's changes: see vfs.Arriver
	OpHardLinks uint16 = 54 // all names of an Inode

	OpReopen       uint16 = 60 // restore a handle after a server restart
	OpCommit       uint16 = 61 // make durable what was written to a file
	OpReclaimed    uint16 = 62 // the client has finished reclaiming
	OpBye          uint16 = 63 // the session ends
	OpRenew        uint16 = 64 // renew the cache leases
	OpCommits      uint16 = 66 // OpCommit for several files
	OpReadSmall    uint16 = 65 // attributes and bytes of a small file, which stays closed
	OpTrimRecords  uint16 = 67 // delete the records of writes below Number.N, which will not be replayed
	OpCachedResult uint16 = 68 // the stored result of a fsapi.RequestID

	NoticeChanges     uint16 = 70 // from the server: changes of the volume
	NoticeCommitted   uint16 = 71 // from the client: it will not replay these writes
	NoticeInvalidated uint16 = 72 // from the client: acknowledges NoticeChanges
	NoticeRead        uint16 = 73 // from the client: a cached file was read
	NoticeResend      uint16 = 74 // from the server: it needs the bytes of a staged write
	NoticeServers     uint16 = 75 // from the server, empty: the failover servers have changed
	NoticeArrived     uint16 = 78 // from the server: a door's client has switched to another node
	NoticeAck         uint16 = 79 // from the client: acknowledges NoticeArrived, NoticeConflict, NoticeEvict or NoticeWriteBack
)

// Head begins every at-most-once call. As in NFSv4.1, a client has one call in flight per slot, and a retransmission
// has the same Slot and Seq. Seq 0 bypasses the reply cache.
type Head struct {
	Slot         uint32
	Seq          uint64
	IsRetransmit bool
}

func (m *Head) head(c *Coder) {
	num(c, &m.Slot)
	num(c, &m.Seq)
	flag(c, &m.IsRetransmit)
}

// Header gives generic code the Head that a message embeds.
func (m *Head) Header() *Head { return m }

// Hello begins a connection.
type Hello struct {
	Session fsapi.SessionID // 0: a new one is wanted
	Bulk    bool            // this is the session's connection for file data, not its control connection
	Volume  string          // empty: the default one
	Host    string          // of the client, for display
	Dir     string          // where it is mounted there, for display
	Version string          // of the program, for display
	// QuietDoor names a door of the client that needs no notices of its own changes.
	QuietDoor string
	// RevocableLocks says that the client can lose single locks (Welcome.Losses), not only the whole session.
	RevocableLocks   bool
	AckedLoss        uint64 // number of the newest LockLoss that the client knows of; 0: none
	WantsCacheLeases bool
	// CanResend means that the client handles NoticeResend.
	CanResend bool
	// VolumeID is from an earlier Welcome. It takes precedence over Volume, since another volume may have that name by now.
	VolumeID fsapi.VolumeID
	// CanFollowMove means that the client can follow its volume to another store.
	CanFollowMove bool
	VolumeCreated time.Time // from an earlier Welcome
	// RightsPreserved is set by the client, and cleared by a server that forwards a connection with a credential. Older
	// servers drop the field, and add no ForwardedRights. So a session without a credential is recorded as the local
	// administrator's only if this is set.
	RightsPreserved bool
	// ForwardedRights holds the client's rights, encoded by access.Delegate. A server sets it when it forwards the
	// connection. It is honoured only on the local socket, where it can only reduce rights.
	ForwardedRights []byte
	// HasRoamingClients says that the client has made an OpArrive, and so must get NoticeArrived.
	HasRoamingClients bool
	// SelectiveNotices requests notices only for inodes in the client's calls and their replies. After a ChangeUnknown or a
	// reconnection, the client drops all cached inodes within two seconds, except open ones.
	SelectiveNotices bool
	// CanWriteBack means that the client is a mount, and handles NoticeWriteBack.
	CanWriteBack bool
	// Predecessor is the session of an earlier process of the same mount, which a new session ends and takes over from.
	// The client repeats it until it sends OpReclaimed.
	Predecessor fsapi.SessionID
	// Node names the node in whose server process the mount runs; "": it has a process of its own.
	Node string
	// Features are those that the client has.
	Features Features
}

// Features is a set of extensions of the protocol. One is used only if both sides have it.
type Features uint32

// The features. The bits cross the wire.
const (
	// FeatureListings covers ReadDir.Dir, OpXattrs, Inode.WantPermissionLease and Range.AlsoClose.
	FeatureListings Features = 1 << iota
	// FeatureLeaseTerms covers LeaseTerms, OpLeaseDir, DeferReplace and Applied.Recall.
	FeatureLeaseTerms

	AllFeatures = FeatureListings | FeatureLeaseTerms
)

// LockLoss reports that a session's locks of a file were revoked.
type LockLoss struct {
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
	text(c, &m.QuietDoor)
	flag(c, &m.RevocableLocks)
	num(c, &m.AckedLoss)
	flag(c, &m.WantsCacheLeases)
	flag(c, &m.CanResend)
	num(c, &m.VolumeID)
	flag(c, &m.CanFollowMove)
	timestamp(c, &m.VolumeCreated)
	flag(c, &m.RightsPreserved)
	octets(c, &m.ForwardedRights)
	flag(c, &m.HasRoamingClients)
	flag(c, &m.SelectiveNotices)
	flag(c, &m.CanWriteBack)
	num(c, &m.Predecessor)
	text(c, &m.Node)
	num(c, &m.Features)
}

// State says how much of a client's session the server still has.
type State uint8

// The states.
const (
	StateNew      State = 1 // a new session
	StateLive     State = 2 // the server has all its state
	StateRestored State = 3 // the server has only its record: the client must reclaim
)

// Welcome answers a Hello.
type Welcome struct {
	Session  fsapi.SessionID
	State    State
	Volume   string     // its name
	ReadOnly bool       // the client may change nothing
	Version  string     // of the server, for display
	Losses   []LockLoss // not yet acknowledged, in order
	// LeaseMillis is the duration of cache leases; 0: none are granted. It runs from the start of the last call that
	// got a reply on the control connection.
	LeaseMillis uint32
	// VolumeID is 0 from an older server.
	VolumeID fsapi.VolumeID
	// Forwarded means that the server has forwarded the connection to another store, with other drives and nodes.
	Forwarded bool
	// VolumeCreated is the creation time of the volume's root. Unlike VolumeID, it is the same in every store that has
	// the volume.
	VolumeCreated time.Time
	// Confined says that the client may use a part of the volume only. A listing may then lack names that can be looked up.
	Confined bool
	// User, if set, replaces the credentials of all calls.
	User *fsapi.Cred
	// Succeeds means that the server keeps the locks and unlinked files of Hello.Predecessor until OpReclaimed.
	Succeeds bool
	// Features are those of Hello.Features that the server has, too.
	Features Features
}

// Fields implements Message.
func (m *Welcome) Fields(c *Coder) {
	num(c, &m.Session)
	num(c, &m.State)
	text(c, &m.Volume)
	flag(c, &m.ReadOnly)
	text(c, &m.Version)
	list(c, &m.Losses, func(c *Coder, l *LockLoss) {
		num(c, &l.Number)
		num(c, &l.Ino)
	})
	num(c, &m.LeaseMillis)
	num(c, &m.VolumeID)
	flag(c, &m.Forwarded)
	timestamp(c, &m.VolumeCreated)
	flag(c, &m.Confined)
	optional(c, &m.User, cred)
	flag(c, &m.Succeeds)
	num(c, &m.Features)
}

// Empty is a message without fields.
type Empty struct{}

// Fields implements Message.
func (m *Empty) Fields(*Coder) {}

// Named is a call about a name in a directory: Lookup, Unlink, Rmdir.
type Named struct {
	Head
	Cred fsapi.Cred
	Dir  fsapi.Ino
	Name string
	// WantLease, here and below, requests cache leases on the inodes and directories that the reply describes.
	WantLease bool
	// Request, here and below, is the call's key in the duplicate request cache.
	Request RequestID
	// Xattrs are extended attributes that Lookup should also return.
	Xattrs []string
	// Ahead is the rest of a path that Lookup should also resolve: see vfs.Lookahead.
	Ahead *PathAhead
}

// Fields implements Message.
func (m *Named) Fields(c *Coder) {
	m.head(c)
	cred(c, &m.Cred)
	num(c, &m.Dir)
	text(c, &m.Name)
	flag(c, &m.WantLease)
	request(c, &m.Request)
	list(c, &m.Xattrs, text)
	optional(c, &m.Ahead, pathAhead)
	credTail(c, &m.Cred)
	num(c, &m.Cred.Deletion)
}

// Inode is a call about an inode: Getattr, Readlink, Statfs, Parent, Commit.
type Inode struct {
	Ino       fsapi.Ino
	WantLease bool
	// WantPermissionLease requests the part of a cache lease that covers the mode, the owner and the extended attributes.
	// It outlasts changes of a directory's names.
	WantPermissionLease bool
}

// Fields implements Message.
func (m *Inode) Fields(c *Coder) {
	num(c, &m.Ino)
	flag(c, &m.WantLease)
	flag(c, &m.WantPermissionLease)
}

// Inodes is the request of OpCommits. The reply has the attributes of the files that were committed.
type Inodes struct{ Inos []fsapi.Ino }

// Fields implements Message.
func (m *Inodes) Fields(c *Coder) { list(c, &m.Inos, num[fsapi.Ino]) }

// ReadSmall requests a file's attributes, and its content if that has at most MaxSize bytes, under a cache lease.
type ReadSmall struct {
	Cred    fsapi.Cred
	Ino     fsapi.Ino
	Flags   vfs.OpenFlags
	MaxSize uint32
	// Prefetch says that no program has asked yet. The call then fails where it would recall a directory lease.
	Prefetch bool
}

// Fields implements Message.
func (m *ReadSmall) Fields(c *Coder) {
	cred(c, &m.Cred)
	num(c, &m.Ino)
	num(c, &m.Flags)
	num(c, &m.MaxSize)
	credTail(c, &m.Cred)
	flag(c, &m.Prefetch)
}

// SmallFile is the reply to ReadSmall.
type SmallFile struct {
	Attr    fsapi.Attr
	HasData bool // the reply's data is the whole content
}

// Fields implements Message.
func (m *SmallFile) Fields(c *Coder) {
	attr(c, &m.Attr)
	flag(c, &m.HasData)
}

// Attr is a reply with an inode's attributes.
type Attr struct{ Attr fsapi.Attr }

// Fields implements Message.
func (m *Attr) Fields(c *Coder) { attr(c, &m.Attr) }

// Setattr is the request of OpSetattr. Data identifies a change of a regular file's size or times for replay.
type Setattr struct {
	Head
	Cred    fsapi.Cred
	Ino     fsapi.Ino
	Set     vfs.SetAttr
	Data    fsapi.WriteSeq
	Request RequestID
}

// Fields implements Message.
func (m *Setattr) Fields(c *Coder) {
	m.head(c)
	cred(c, &m.Cred)
	num(c, &m.Ino)
	setAttr(c, &m.Set)
	writeSeq(c, &m.Data)
	request(c, &m.Request)
	credTail(c, &m.Cred)
}

// Access is the request of OpAccess.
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

// Text is the reply to OpReadlink.
type Text struct{ Text string }

// Fields implements Message.
func (m *Text) Fields(c *Coder) { text(c, &m.Text) }

// Make is the request of OpMknod and, with Flags and Handle, of OpCreate. The client truncates an existing file by a
// second call, since it numbers data changes per inode.
type Make struct {
	Head
	Cred      fsapi.Cred
	Dir       fsapi.Ino
	Name      string
	Node      vfs.NewNode
	Flags     vfs.OpenFlags
	Handle    uint64
	WantLease bool
	// WantDirLease asks that a new directory comes under the session's directory lease.
	WantDirLease bool
	Request      RequestID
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
	flag(c, &m.WantLease)
	request(c, &m.Request)
	flag(c, &m.WantDirLease)
	credTail(c, &m.Cred)
}

// Opened answers Create, Open and OpenDir.
type Opened struct {
	Attr fsapi.Attr
	// Token is a signed ReopenToken. It reopens the file after a server restart, even if its mode has changed.
	Token []byte
	// NeedsReplay asks the client to keep what it writes until it is durable.
	NeedsReplay bool
	// Existed says that Create found the file.
	Existed bool
	// NoXattrs says that it has no extended attributes.
	NoXattrs bool
	// FirstRead locates the range that Open.ReadN requested; Attr was read afterwards. A relay adds the bytes to the
	// reply.
	FirstRead *Located
	// Stable says that the server has honoured vfs.OpenStable.
	Stable bool
}

// Fields implements Message.
func (m *Opened) Fields(c *Coder) {
	attr(c, &m.Attr)
	octets(c, &m.Token)
	flag(c, &m.NeedsReplay)
	flag(c, &m.Existed)
	flag(c, &m.NoXattrs)
	optional(c, &m.FirstRead, func(c *Coder, l *Located) { l.Fields(c) })
	flag(c, &m.Stable)
}

// Link is the request of OpLink.
type Link struct {
	Head
	Cred     fsapi.Cred
	Ino, Dir fsapi.Ino
	Name     string
	Request  RequestID
}

// Fields implements Message.
func (m *Link) Fields(c *Coder) {
	m.head(c)
	cred(c, &m.Cred)
	num(c, &m.Ino)
	num(c, &m.Dir)
	text(c, &m.Name)
	request(c, &m.Request)
	credTail(c, &m.Cred)
}

// Rename is the request of OpRename.
type Rename struct {
	Head
	Cred    fsapi.Cred
	FromDir fsapi.Ino
	From    string
	ToDir   fsapi.Ino
	To      string
	Flags   vfs.RenameFlags
	Request RequestID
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
	credTail(c, &m.Cred)
}

// Open is the request of OpOpen and OpOpenDir. The client chooses the handle's number. If Flags truncate the file,
// Data identifies that change for replay.
type Open struct {
	Head
	Cred   fsapi.Cred
	Ino    fsapi.Ino
	Flags  vfs.OpenFlags
	Handle uint64
	Data   fsapi.WriteSeq
	// ReadOff and ReadN are the bytes that will be read first: see vfs.OpenAndRead.
	ReadOff, ReadN int64
}

// Fields implements Message.
func (m *Open) Fields(c *Coder) {
	m.head(c)
	cred(c, &m.Cred)
	num(c, &m.Ino)
	num(c, &m.Flags)
	num(c, &m.Handle)
	writeSeq(c, &m.Data)
	signed(c, &m.ReadOff)
	signed(c, &m.ReadN)
	credTail(c, &m.Cred)
}

// Xattr is the request of OpGetxattr, OpSetxattr, OpListxattr and OpRemovexattr.
type Xattr struct {
	Head
	Cred    fsapi.Cred
	Ino     fsapi.Ino
	Name    string
	Value   []byte
	Flags   vfs.XattrFlags
	Request RequestID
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
	credTail(c, &m.Cred)
}

// Octets is the reply to OpGetxattr.
type Octets struct{ Value []byte }

// Fields implements Message.
func (m *Octets) Fields(c *Coder) { octets(c, &m.Value) }

// Texts is the reply to OpListxattr.
type Texts struct{ List []string }

// Fields implements Message.
func (m *Texts) Fields(c *Coder) { list(c, &m.List, text) }

// StatFS is the reply to OpStatfs.
type StatFS struct{ StatFS fsapi.StatFS }

// Fields implements Message.
func (m *StatFS) Fields(c *Coder) { statFS(c, &m.StatFS) }

// Batch is the request of OpBatch.
type Batch struct {
	Head
	Cred    fsapi.Cred
	Ops     []vfs.Op
	SyncDir fsapi.Ino // a directory to sync after it; 0: none
}

// Fields implements Message.
func (m *Batch) Fields(c *Coder) {
	m.head(c)
	cred(c, &m.Cred)
	list(c, &m.Ops, op)
	num(c, &m.SyncDir)
	credTail(c, &m.Cred)
}

// Attrs is the reply to OpCommits.
type Attrs struct{ List []fsapi.Attr }

// Fields implements Message.
func (m *Attrs) Fields(c *Coder) { list(c, &m.List, attr) }

// DirName is a name in a directory, and the reply to OpParent.
type DirName struct {
	Dir  fsapi.Ino
	Name string
}

// Fields implements Message.
func (m *DirName) Fields(c *Coder) {
	num(c, &m.Dir)
	text(c, &m.Name)
}

// Range is the request of OpFileAttr, OpRead, OpTruncate, OpSeek and OpClose. For OpTruncate, Off is the new size
// and Data identifies the change for replay.
type Range struct {
	Head
	Handle uint64
	Off, N int64
	Hole   bool // OpSeek looks for a hole, not for data
	Data   fsapi.WriteSeq
	// AlsoClose are further handles for OpClose.
	AlsoClose []uint64
}

// Fields implements Message.
func (m *Range) Fields(c *Coder) {
	m.head(c)
	num(c, &m.Handle)
	signed(c, &m.Off)
	signed(c, &m.N)
	flag(c, &m.Hole)
	writeSeq(c, &m.Data)
	list(c, &m.AlsoClose, num[uint64])
}

// Write is the request of OpWrite. The bytes travel as the call's data; the field Data identifies the write for
// replay.
type Write struct {
	Head
	Handle uint64
	Off    int64
	Data   fsapi.WriteSeq
	// Append writes at the end of file. A retransmission uses the original offset if the server knows it.
	Append    bool
	WantLease bool
}

// Fields implements Message.
func (m *Write) Fields(c *Coder) {
	m.head(c)
	num(c, &m.Handle)
	signed(c, &m.Off)
	writeSeq(c, &m.Data)
	flag(c, &m.Append)
	flag(c, &m.WantLease)
}

// Written is the reply to a write or truncation.
type Written struct {
	N           int64     // bytes
	Off         int64     // where they are
	Mtime       time.Time // of the file after it
	Attr        fsapi.Attr
	NotStaged   bool // the client must send the bytes: see StageWrite
	NeverStaged bool // with NotStaged: no write through this handle can be staged
}

// Fields implements Message.
func (m *Written) Fields(c *Coder) {
	signed(c, &m.N)
	signed(c, &m.Off)
	timestamp(c, &m.Mtime)
	attr(c, &m.Attr)
	flag(c, &m.NotStaged)
	flag(c, &m.NeverStaged)
}

// Flush is the request of OpFlush.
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

// Sync is the request of OpSync and OpSyncDir. It is at-most-once, because a write-back error is reported only once.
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

// Allocate is the request of OpAllocate.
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

// Number is a message with one integer.
type Number struct{ N int64 }

// Fields implements Message.
func (m *Number) Fields(c *Coder) { signed(c, &m.N) }

// CopyRange is the request of OpCopyRange.
type CopyRange struct {
	Head
	From, To      uint64 // handles
	Off, ToOff, N int64
}

// Fields implements Message.
func (m *CopyRange) Fields(c *Coder) {
	m.head(c)
	num(c, &m.From)
	num(c, &m.To)
	signed(c, &m.Off)
	signed(c, &m.ToOff)
	signed(c, &m.N)
}

// Lock is the request of OpSetLock and OpGetLock, and the latter's reply.
type Lock struct {
	Head
	Handle uint64
	Lock   vfs.Lock
	Wait   bool
	NoWait bool // fsapi.Cred.NoWait of the file's opener
}

// Fields implements Message.
func (m *Lock) Fields(c *Coder) {
	m.head(c)
	num(c, &m.Handle)
	lock(c, &m.Lock)
	flag(c, &m.Wait)
	flag(c, &m.NoWait)
	c.noWait = m.NoWait // for the function NoWait
}

// Reopen restores a handle from its token. With ForReplay the handle is for replaying earlier writes.
type Reopen struct {
	Handle    uint64
	Token     []byte
	ForReplay bool
}

// Fields implements Message.
func (m *Reopen) Fields(c *Coder) {
	num(c, &m.Handle)
	octets(c, &m.Token)
	flag(c, &m.ForReplay)
}

// ReopenToken records which file was opened, how, and by whom. It is opaque to the client.
type ReopenToken struct {
	Volume       fsapi.VolumeID
	Ino          fsapi.Ino
	IsDir        bool
	Flags        vfs.OpenFlags
	Cred         fsapi.Cred
	CredentialID string // the only credential that may use the token; "" unless the session is confined
	Path         string // of the file at the open, for a confined session

	// Btime distinguishes the file from one that reuses its number after a rollback of the store. It is zero if unknown.
	Btime time.Time
}

// Fields implements Message.
func (m *ReopenToken) Fields(c *Coder) {
	num(c, &m.Volume)
	num(c, &m.Ino)
	flag(c, &m.IsDir)
	num(c, &m.Flags)
	cred(c, &m.Cred)
	text(c, &m.CredentialID)
	text(c, &m.Path)
	credTail(c, &m.Cred)
	timestamp(c, &m.Btime)
}

// Changes is the message of NoticeChanges.
type Changes struct {
	List       []fsapi.Change
	NoticeID   uint64       // to acknowledge with Invalidated; 0: not needed
	DropLeases bool         // all cache leases are revoked
	Own        []bool       // parallel to List: this client made the change
	Dirs       []fsapi.Attr // current attributes of the directories that it changed
	// RevokedReason, if set, says why the session's credential is no longer valid. The client does not reconnect.
	RevokedReason string
}

// Fields implements Message.
func (m *Changes) Fields(c *Coder) {
	list(c, &m.List, change)
	num(c, &m.NoticeID)
	flag(c, &m.DropLeases)
	list(c, &m.Own, flag)
	list(c, &m.Dirs, attr)
	text(c, &m.RevokedReason)
}

// Invalidated is the message of NoticeInvalidated.
type Invalidated struct {
	NoticeID uint64
	// KernelBlocked marks a provisional acknowledgement: only the client's kernel has yet to apply the notice, and it
	// may be waiting for the reply to one of the client's mutations. The server releases the mutations that are waiting
	// now. The client repeats this until the final acknowledgement. An older server treats it as final.
	KernelBlocked bool
}

// Fields implements Message.
func (m *Invalidated) Fields(c *Coder) {
	num(c, &m.NoticeID)
	flag(c, &m.KernelBlocked)
}

// Committed is the message of NoticeCommitted.
type Committed struct{ Files []CommittedFile }

// CommittedFile promises that the writes to Ino with numbers below Below will not be replayed.
type CommittedFile struct {
	Ino   fsapi.Ino
	Below uint64
}

// Fields implements Message.
func (m *Committed) Fields(c *Coder) {
	list(c, &m.Files, func(c *Coder, f *CommittedFile) {
		num(c, &f.Ino)
		num(c, &f.Below)
	})
}

// StageWrite is a Write whose bytes stay on the client's node until they are stored. If the server refuses that, it
// sets Written.NotStaged, and the call counts as not executed.
type StageWrite struct {
	N    int64  // bytes
	Node uint32 // that has them
	ID   uint64 // in its staging buffer
	Write
}

// Fields implements Message.
func (m *StageWrite) Fields(c *Coder) {
	signed(c, &m.N)
	num(c, &m.Node)
	num(c, &m.ID)
	m.Write.Fields(c)
}

// WriteID identifies a write of a session. It is the message of NoticeResend.
type WriteID struct {
	Ino fsapi.Ino
	Seq uint64 // fsapi.WriteSeq
}

// Fields implements Message.
func (m *WriteID) Fields(c *Coder) {
	num(c, &m.Ino)
	num(c, &m.Seq)
}

// Resend is the request of OpResend; the bytes are its data.
type Resend struct {
	WriteID
	Missing bool // the client does not have them
}

// Fields implements Message.
func (m *Resend) Fields(c *Coder) {
	m.WriteID.Fields(c)
	flag(c, &m.Missing)
}
