package nbd

// The magic numbers.
const (
	MagicServer     uint64 = 0x4e42444d41474943 // "NBDMAGIC": the server's first bytes
	MagicOption     uint64 = 0x49484156454F5054 // "IHAVEOPT": before the handshake flags, and before each option
	MagicReply      uint64 = 0x3e889045565a9    // before the reply to an option
	MagicRequest    uint32 = 0x25609513
	MagicSimple     uint32 = 0x67446698
	MagicStructured uint32 = 0x668e33ef
)

// Size limits.
const (
	MaxString  = 4096     // bytes of a name or message
	MaxPayload = 32 << 20 // bytes of payload that every server should accept in one request
	MaxOption  = 64 << 10 // bytes of option data that Strake accepts; no client needs more
)

// HandshakeFlags holds the server's 16 handshake flags or the 32 client flags.
type HandshakeFlags uint32

// The handshake flags.
const (
	FixedNewstyle HandshakeFlags = 1 << 0
	NoZeroes      HandshakeFlags = 1 << 1
)

// Option is the type of a client's request in the handshake phase.
type Option uint32

// The options.
const (
	OptExportName      Option = 1
	OptAbort           Option = 2
	OptList            Option = 3
	OptStartTLS        Option = 5
	OptInfo            Option = 6
	OptGo              Option = 7
	OptStructuredReply Option = 8
	OptListMetaContext Option = 9
	OptSetMetaContext  Option = 10
)

// OptionReply is the type of a reply to an option.
type OptionReply uint32

// Option reply types. RepErrUnsup and above are errors, whose data is a human-readable message.
const (
	RepAck         OptionReply = 1
	RepServer      OptionReply = 2
	RepInfo        OptionReply = 3
	RepMetaContext OptionReply = 4

	RepErrUnsup    OptionReply = 1<<31 + 1
	RepErrPolicy   OptionReply = 1<<31 + 2
	RepErrInvalid  OptionReply = 1<<31 + 3
	RepErrPlatform OptionReply = 1<<31 + 4
	RepErrTLSReqd  OptionReply = 1<<31 + 5
	RepErrUnknown  OptionReply = 1<<31 + 6
	RepErrShutdown OptionReply = 1<<31 + 7
	RepErrTooBig   OptionReply = 1<<31 + 9
)

// IsError reports whether the option has failed.
func (r OptionReply) IsError() bool { return r&(1<<31) != 0 }

// InfoType is the type of the information in a RepInfo.
type InfoType uint16

// The types of information.
const (
	InfoExport      InfoType = 0
	InfoName        InfoType = 1
	InfoDescription InfoType = 2
	InfoBlockSize   InfoType = 3
)

// ExportFlags holds the transmission flags, which advertise the features of an export.
type ExportFlags uint16

// Transmission flags.
const (
	HasFlags        ExportFlags = 1 << 0 // always set
	ReadOnly        ExportFlags = 1 << 1
	SendFlush       ExportFlags = 1 << 2
	SendFUA         ExportFlags = 1 << 3
	Rotational      ExportFlags = 1 << 4
	SendTrim        ExportFlags = 1 << 5
	SendWriteZeroes ExportFlags = 1 << 6
	SendDF          ExportFlags = 1 << 7 // with structured replies only
	CanMultiConn    ExportFlags = 1 << 8
	SendCache       ExportFlags = 1 << 10
	SendFastZero    ExportFlags = 1 << 11
)

// Command is the type of a request.
type Command uint16

// The commands.
const (
	CmdRead        Command = 0
	CmdWrite       Command = 1
	CmdDisc        Command = 2
	CmdFlush       Command = 3
	CmdTrim        Command = 4
	CmdCache       Command = 5
	CmdWriteZeroes Command = 6
	CmdBlockStatus Command = 7
)

// CommandFlags holds the flags that modify a command.
type CommandFlags uint16

// The flags of requests.
const (
	FlagFUA      CommandFlags = 1 << 0 // force unit access: make the change durable before replying
	FlagNoHole   CommandFlags = 1 << 1 // CmdWriteZeroes: keep the range allocated
	FlagDF       CommandFlags = 1 << 2 // CmdRead: don't fragment the reply
	FlagReqOne   CommandFlags = 1 << 3 // CmdBlockStatus: one extent
	FlagFastZero CommandFlags = 1 << 4 // CmdWriteZeroes: fail if it is no faster than writing
)

// Errno is the error value of a reply, or 0 for success.
type Errno uint32

// The errors.
const (
	EPERM     Errno = 1
	EIO       Errno = 5
	ENOMEM    Errno = 12
	EINVAL    Errno = 22
	ENOSPC    Errno = 28
	EOVERFLOW Errno = 75
	ENOTSUP   Errno = 95
	ESHUTDOWN Errno = 108
)

// ChunkType is the type of a structured reply chunk.
type ChunkType uint16

// The types of chunks.
const (
	ChunkNone        ChunkType = 0
	ChunkData        ChunkType = 1
	ChunkHole        ChunkType = 2
	ChunkBlockStatus ChunkType = 5
	ChunkError       ChunkType = 1<<15 + 1
	ChunkErrorOffset ChunkType = 1<<15 + 2
)

// ChunkDone is the flag of the last chunk of a reply.
const ChunkDone uint16 = 1 << 0

// Allocation is the name of the metadata context that distinguishes holes from data.
const Allocation = "base:allocation"

// Flags of an extent in the context Allocation.
const (
	StateHole uint32 = 1 << 0 // takes no space
	StateZero uint32 = 1 << 1 // reads as zeros
)
