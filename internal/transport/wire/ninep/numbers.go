package ninep

import "strconv"

// Version strings of Tversion and Rversion. A server replies with Unknown if it does not support the client's.
const (
	Version = "9P2000.L"
	Unknown = "unknown"
)

// Reserved values for an absent tag, fid and user ID.
const (
	NoTag uint16 = 1<<16 - 1 // of Tversion
	NoFid uint32 = 1<<32 - 1 // Tattach.Afid without authentication
	NoUid uint32 = 1<<32 - 1 // Tattach.NUname where Uname names the user
)

// MaxWalk limits the names in a Twalk.
const MaxWalk = 16

// Type is a message type number. A reply's number is that of its request plus one.
type Type uint8

// The types.
const (
	TypeRlerror      Type = 7
	TypeTstatfs      Type = 8
	TypeRstatfs      Type = 9
	TypeTlopen       Type = 12
	TypeRlopen       Type = 13
	TypeTlcreate     Type = 14
	TypeRlcreate     Type = 15
	TypeTsymlink     Type = 16
	TypeRsymlink     Type = 17
	TypeTmknod       Type = 18
	TypeRmknod       Type = 19
	TypeTrename      Type = 20
	TypeRrename      Type = 21
	TypeTreadlink    Type = 22
	TypeRreadlink    Type = 23
	TypeTgetattr     Type = 24
	TypeRgetattr     Type = 25
	TypeTsetattr     Type = 26
	TypeRsetattr     Type = 27
	TypeTxattrwalk   Type = 30
	TypeRxattrwalk   Type = 31
	TypeTxattrcreate Type = 32
	TypeRxattrcreate Type = 33
	TypeTreaddir     Type = 40
	TypeRreaddir     Type = 41
	TypeTfsync       Type = 50
	TypeRfsync       Type = 51
	TypeTlock        Type = 52
	TypeRlock        Type = 53
	TypeTgetlock     Type = 54
	TypeRgetlock     Type = 55
	TypeTlink        Type = 70
	TypeRlink        Type = 71
	TypeTmkdir       Type = 72
	TypeRmkdir       Type = 73
	TypeTrenameat    Type = 74
	TypeRrenameat    Type = 75
	TypeTunlinkat    Type = 76
	TypeRunlinkat    Type = 77
	TypeTversion     Type = 100
	TypeRversion     Type = 101
	TypeTauth        Type = 102
	TypeRauth        Type = 103
	TypeTattach      Type = 104
	TypeRattach      Type = 105
	TypeTflush       Type = 108
	TypeRflush       Type = 109
	TypeTwalk        Type = 110
	TypeRwalk        Type = 111
	TypeTread        Type = 116
	TypeRread        Type = 117
	TypeTwrite       Type = 118
	TypeRwrite       Type = 119
	TypeTclunk       Type = 120
	TypeRclunk       Type = 121
	TypeTremove      Type = 122
	TypeRremove      Type = 123
)

// Errno is an error number as defined by Linux on most architectures, regardless of the server's platform.
type Errno uint32

// Error implements error.
func (e Errno) Error() string { return "errno " + strconv.Itoa(int(e)) }

// The error numbers that a file server needs.
const (
	EPERM        Errno = 1
	ENOENT       Errno = 2
	EINTR        Errno = 4
	EIO          Errno = 5
	ENXIO        Errno = 6
	E2BIG        Errno = 7
	EBADF        Errno = 9
	EAGAIN       Errno = 11
	ENOMEM       Errno = 12
	EACCES       Errno = 13
	EBUSY        Errno = 16
	EEXIST       Errno = 17
	EXDEV        Errno = 18
	ENOTDIR      Errno = 20
	EISDIR       Errno = 21
	EINVAL       Errno = 22
	ENFILE       Errno = 23
	EFBIG        Errno = 27
	ENOSPC       Errno = 28
	EROFS        Errno = 30
	EMLINK       Errno = 31
	ERANGE       Errno = 34
	EDEADLK      Errno = 35
	ENAMETOOLONG Errno = 36
	ENOTEMPTY    Errno = 39
	ELOOP        Errno = 40
	ENODATA      Errno = 61
	EPROTO       Errno = 71
	EOPNOTSUPP   Errno = 95
	ETIMEDOUT    Errno = 110
	ESTALE       Errno = 116
	EDQUOT       Errno = 122
)

// QidType is the file type in a Qid.
type QidType uint8

// The file types of 9P2000.L.
const (
	QidFile    QidType = 0
	QidSymlink QidType = 0x02
	QidDir     QidType = 0x80
)

// OpenFlags are those of open(2), as Linux numbers them on most processors.
type OpenFlags uint32

// Open flags. The lowest two bits are the access mode.
const (
	OpenReadOnly   OpenFlags = 0
	OpenWriteOnly  OpenFlags = 1
	OpenReadWrite  OpenFlags = 2
	OpenAccessMask OpenFlags = 3
	OpenCreate     OpenFlags = 0o100
	OpenExcl       OpenFlags = 0o200
	OpenTrunc      OpenFlags = 0o1000
	OpenAppend     OpenFlags = 0o2000
	OpenDsync      OpenFlags = 0o10000
	OpenDirect     OpenFlags = 0o40000
	OpenDirectory  OpenFlags = 0o200000
	OpenNoTime     OpenFlags = 0o1000000
	OpenSync       OpenFlags = 0o4000000
)

// The types of files in the high bits of a mode, as stat(2) has them.
const (
	ModeType    uint32 = 0o170000
	ModeFIFO    uint32 = 0o010000
	ModeChar    uint32 = 0o020000
	ModeDir     uint32 = 0o040000
	ModeBlock   uint32 = 0o060000
	ModeRegular uint32 = 0o100000
	ModeSymlink uint32 = 0o120000
	ModeSocket  uint32 = 0o140000
)

// AttrMask selects the requested attributes in a Tgetattr, and the valid ones in an Rgetattr.
type AttrMask uint64

// The attributes.
const (
	AttrBasic       AttrMask = 0x07ff // the fields of stat(2), from mode to blocks
	AttrBtime       AttrMask = 0x0800
	AttrGen         AttrMask = 0x1000
	AttrDataVersion AttrMask = 0x2000
)

// SetMask selects the attributes that a Tsetattr changes.
type SetMask uint32

// Bits of a SetMask. SetAtime and SetMtime use the server's time, unless SetAtimeTo or SetMtimeTo is also set.
const (
	SetMode    SetMask = 1 << 0
	SetUid     SetMask = 1 << 1
	SetGid     SetMask = 1 << 2
	SetSize    SetMask = 1 << 3
	SetAtime   SetMask = 1 << 4
	SetMtime   SetMask = 1 << 5
	SetCtime   SetMask = 1 << 6
	SetAtimeTo SetMask = 1 << 7
	SetMtimeTo SetMask = 1 << 8
)

// LockType is the type of a lock.
type LockType uint8

// The types of locks.
const (
	LockRead  LockType = 0
	LockWrite LockType = 1
	LockNone  LockType = 2
)

// LockFlags holds the flags of a Tlock.
type LockFlags uint32

// The flags of locks.
const (
	LockBlock   LockFlags = 1 // a blocking request
	LockReclaim LockFlags = 2 // reclaim a lock after a server restart
)

// LockStatus is the outcome of a Tlock.
type LockStatus uint8

// The answers to a Tlock.
const (
	LockSuccess LockStatus = 0
	LockBlocked LockStatus = 1 // another owner holds a conflicting lock
	LockError   LockStatus = 2
	LockGrace   LockStatus = 3 // grace period: only reclaims are granted
)

// RemoveDir is the flag of a Tunlinkat that removes a directory.
const RemoveDir uint32 = 0x200
