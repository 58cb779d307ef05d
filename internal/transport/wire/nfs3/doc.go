// Package nfs3 encodes and decodes the messages of NFS version 3 and the MOUNT protocol (RFC 1813).
//
// The Read functions record errors in the xdr.Decoder, which the caller must check. Decoded byte slices alias
// the message.
package nfs3

// RPC program numbers and versions, and the well-known NFS port.
const (
	Program      = 100003
	Version      = 3
	MountProgram = 100005
	MountVersion = 3 // version 1 differs in its 32-byte handles
	Port         = 2049
)

// Sizes and limits in bytes.
const (
	MaxHandle = 64
	MaxName   = 255  // longer ones are refused by the file system
	MaxPath   = 4096 // of symbolic links and exports
	VerfSize  = 8    // create, cookie and write verifiers
	AttrSize  = 84   // of an Attr
)

// The procedures of NFS.
const (
	ProcGetattr uint32 = iota + 1
	ProcSetattr
	ProcLookup
	ProcAccess
	ProcReadlink
	ProcRead
	ProcWrite
	ProcCreate
	ProcMkdir
	ProcSymlink
	ProcMknod
	ProcRemove
	ProcRmdir
	ProcRename
	ProcLink
	ProcReaddir
	ProcReaddirplus
	ProcFsstat
	ProcFsinfo
	ProcPathconf
	ProcCommit
)

// Status is nfsstat3, or mountstat3, which uses the same values.
type Status uint32

// Status codes.
const (
	OK          Status = 0
	Perm        Status = 1
	NoEnt       Status = 2
	IO          Status = 5
	NXIO        Status = 6
	Acces       Status = 13
	Exist       Status = 17
	XDev        Status = 18
	NoDev       Status = 19
	NotDir      Status = 20
	IsDir       Status = 21
	Inval       Status = 22
	FBig        Status = 27
	NoSpc       Status = 28
	ROFS        Status = 30
	MLink       Status = 31
	NameTooLong Status = 63
	NotEmpty    Status = 66
	DQuot       Status = 69
	Stale       Status = 70
	BadHandle   Status = 10001
	NotSync     Status = 10002 // the ctime guard of a SETATTR does not match
	BadCookie   Status = 10003
	NotSupp     Status = 10004
	TooSmall    Status = 10005 // the client's size limit is too small for any result
	ServerFault Status = 10006
	BadType     Status = 10007
	Jukebox     Status = 10008 // try again later
)

// Type is the type of a file: ftype3.
type Type uint32

// The types.
const (
	Regular     Type = 1
	Directory   Type = 2
	BlockDevice Type = 3
	CharDevice  Type = 4
	Symlink     Type = 5
	Socket      Type = 6
	FIFO        Type = 7
)

// Stable is stable_how: the durability of a WRITE when the server replies.
type Stable uint32

// Durability levels.
const (
	Unstable Stable = 0 // not durable until a COMMIT
	DataSync Stable = 1
	FileSync Stable = 2
)

// CreateMode is createmode3. It selects the behaviour of CREATE if the name exists.
type CreateMode uint32

// The modes.
const (
	Unchecked CreateMode = 0 // use the existing file
	Guarded   CreateMode = 1 // fail
	Exclusive CreateMode = 2 // fail, unless the file was created with the same verifier
)

// Permission bits of ACCESS.
const (
	AccessRead    uint32 = 0x01
	AccessLookup  uint32 = 0x02
	AccessModify  uint32 = 0x04
	AccessExtend  uint32 = 0x08
	AccessDelete  uint32 = 0x10
	AccessExecute uint32 = 0x20
)

// Bits of the properties field in the results of FSINFO.
const (
	HasLink       uint32 = 0x01
	HasSymlink    uint32 = 0x02
	IsHomogeneous uint32 = 0x08
	CanSetTime    uint32 = 0x10
	AllProperties        = HasLink | HasSymlink | IsHomogeneous | CanSetTime
)
