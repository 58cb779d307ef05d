package nfs4

import "github.com/strakefs/strake/internal/transport/wire/rpcmsg"

// ClientID is clientid4.
type ClientID uint64

// SessionID is sessionid4.
type SessionID [16]byte

// The flags of EXCHANGE_ID.
const (
	ExchangeUseNonPNFS uint32 = 0x00010000
	ExchangeUpdate     uint32 = 0x40000000 // UPD_CONFIRMED_REC_A
	ExchangeConfirmed  uint32 = 0x80000000 // of results only
	ExchangeAsked      uint32 = 0x40070103 // all that a client may set
)

// Protection is state_protect_how4.
type Protection uint32

// The kinds of state protection. All but the first need RPCSEC_GSS.
const (
	ProtectNone Protection = iota
	ProtectMachine
	ProtectSSV
)

// ExchangeIDArgs is EXCHANGE_ID4args, without the parameters of Protection and the client's implementation.
type ExchangeIDArgs struct {
	Verifier   uint64
	Owner      string
	Flags      uint32
	Protection Protection
}

func (m *ExchangeIDArgs) code(c *coder) {
	u64(c, &m.Verifier)
	c.text(&m.Owner, MaxOpaque)
	u32(c, &m.Flags)
	if enum(c, &m.Protection, ProtectNone, ProtectSSV); m.Protection != ProtectNone {
		new(Bitmap).code(c)
		new(Bitmap).code(c)
	}
	if m.Protection == ProtectSSV {
		const limit = 32 // algorithms
		list(c, new([]string), limit, text)
		list(c, new([]string), limit, text)
		c.unused()
		c.unused()
	}
	skipImplementation(c)
}

// skipImplementation discards an nfs_impl_id4<1> when decoding, and encodes an empty one.
func skipImplementation(c *coder) {
	list(c, new([]Time), 1, func(date *Time, c *coder) {
		c.name(new(string))
		c.name(new(string))
		date.code(c)
	})
}

// ExchangeIDRes is EXCHANGE_ID4resok with ProtectNone.
type ExchangeIDRes struct {
	Client   ClientID
	Sequence uint32
	Flags    uint32
	MinorID  uint64
	MajorID  string
	Scope    string
}

func (m *ExchangeIDRes) code(c *coder) {
	u64(c, &m.Client)
	u32(c, &m.Sequence)
	u32(c, &m.Flags)
	enum(c, new(Protection), ProtectNone, ProtectNone)
	u64(c, &m.MinorID)
	c.text(&m.MajorID, MaxOpaque)
	c.text(&m.Scope, MaxOpaque)
	skipImplementation(c)
}

// Channel is channel_attrs4, without header padding and RDMA. Sizes are bytes, with the header of RPC.
type Channel struct {
	MaxRequest  uint32
	MaxResponse uint32
	MaxCached   uint32
	MaxOps      uint32
	Slots       uint32
}

func (m *Channel) code(c *coder) {
	c.unused()
	u32(c, &m.MaxRequest)
	u32(c, &m.MaxResponse)
	u32(c, &m.MaxCached)
	u32(c, &m.MaxOps)
	u32(c, &m.Slots)
	list(c, new([]uint32), 1, word)
}

// The flags of CREATE_SESSION.
const (
	SessionPersist     uint32 = 1
	SessionBackChannel uint32 = 2
	SessionRDMA        uint32 = 4
)

// CallbackAuth is callback_sec_parms4: credentials that the client accepts on callbacks.
type CallbackAuth struct {
	Flavor uint32
	Sys    rpcmsg.Sys // for rpcmsg.AuthSys
}

func (m *CallbackAuth) code(c *coder) {
	const gss, maxMachine, maxGids = 6, 255, 16
	switch u32(c, &m.Flavor); m.Flavor {
	case rpcmsg.AuthNone:
	case rpcmsg.AuthSys:
		u32(c, &m.Sys.Stamp)
		c.text(&m.Sys.Machine, maxMachine)
		u32(c, &m.Sys.Uid)
		u32(c, &m.Sys.Gid)
		list(c, &m.Sys.Gids, maxGids, word)
	case gss:
		c.unused()
		c.name(new(string))
		c.name(new(string))
	default:
		c.fail("flavor %d of a callback", m.Flavor)
	}
}

// maxCallbackAuths limits the backchannel credentials in a received message.
const maxCallbackAuths = 16

// BackchannelCtlArgs is BACKCHANNEL_CTL4args.
type BackchannelCtlArgs struct {
	Program uint32
	Auth    []CallbackAuth
}

func (m *BackchannelCtlArgs) code(c *coder) {
	u32(c, &m.Program)
	list(c, &m.Auth, maxCallbackAuths, (*CallbackAuth).code)
}

// CreateSessionArgs is CREATE_SESSION4args.
type CreateSessionArgs struct {
	Client   ClientID
	Sequence uint32
	Flags    uint32
	Fore     Channel
	Back     Channel
	Callback BackchannelCtlArgs
}

func (m *CreateSessionArgs) code(c *coder) {
	u64(c, &m.Client)
	u32(c, &m.Sequence)
	u32(c, &m.Flags)
	m.Fore.code(c)
	m.Back.code(c)
	m.Callback.code(c)
}

// CreateSessionRes is CREATE_SESSION4resok.
type CreateSessionRes struct {
	Session  SessionID
	Sequence uint32
	Flags    uint32
	Fore     Channel
	Back     Channel
}

func (m *CreateSessionRes) code(c *coder) {
	c.fixed(m.Session[:])
	u32(c, &m.Sequence)
	u32(c, &m.Flags)
	m.Fore.code(c)
	m.Back.code(c)
}

// Direction is channel_dir_from_client4 or channel_dir_from_server4.
type Direction uint32

// The directions. In a request, Both is FORE_OR_BOTH.
const (
	Fore       Direction = 1
	Back       Direction = 2
	Both       Direction = 3
	BackOrBoth Direction = 7
)

// BindConnToSessionArgs is BIND_CONN_TO_SESSION4args, and its result, too.
type BindConnToSessionArgs struct {
	Session   SessionID
	Direction Direction
	RDMA      bool
}

func (m *BindConnToSessionArgs) code(c *coder) {
	c.fixed(m.Session[:])
	u32(c, &m.Direction)
	c.flag(&m.RDMA)
}

// DestroySessionArgs is DESTROY_SESSION4args.
type DestroySessionArgs struct{ Session SessionID }

func (m *DestroySessionArgs) code(c *coder) { c.fixed(m.Session[:]) }

// DestroyClientIDArgs is DESTROY_CLIENTID4args.
type DestroyClientIDArgs struct{ Client ClientID }

func (m *DestroyClientIDArgs) code(c *coder) { u64(c, &m.Client) }

// ReclaimCompleteArgs is RECLAIM_COMPLETE4args.
type ReclaimCompleteArgs struct{ OneFS bool }

func (m *ReclaimCompleteArgs) code(c *coder) { c.flag(&m.OneFS) }

// SequenceArgs is SEQUENCE4args.
type SequenceArgs struct {
	Session     SessionID
	Sequence    uint32
	Slot        uint32
	HighestSlot uint32
	CacheThis   bool
}

func (m *SequenceArgs) code(c *coder) {
	c.fixed(m.Session[:])
	u32(c, &m.Sequence)
	u32(c, &m.Slot)
	u32(c, &m.HighestSlot)
	c.flag(&m.CacheThis)
}

// The bits of SequenceRes.Flags.
const (
	SeqCBPathDown             uint32 = 0x001
	SeqRecallableStateRevoked uint32 = 0x040
	SeqCBPathDownSession      uint32 = 0x200
	SeqBackchannelFault       uint32 = 0x400
)

// SequenceRes is SEQUENCE4resok.
type SequenceRes struct {
	Session     SessionID
	Sequence    uint32
	Slot        uint32
	HighestSlot uint32
	TargetSlot  uint32
	Flags       uint32
}

func (m *SequenceRes) code(c *coder) {
	c.fixed(m.Session[:])
	u32(c, &m.Sequence)
	u32(c, &m.Slot)
	u32(c, &m.HighestSlot)
	u32(c, &m.TargetSlot)
	u32(c, &m.Flags)
}
