package nfs4

import "math"

// StateID is stateid4. The zero value is the anonymous stateid.
type StateID struct {
	Seq   uint32
	Other [12]byte
}

func (m *StateID) code(c *coder) {
	u32(c, &m.Seq)
	c.fixed(m.Other[:])
}

// Special reports whether m has one of the reserved values that no server issues (RFC 8881, 8.2.3).
func (m StateID) Special() bool { return m.Other == [12]byte{} || m.Other == Bypass().Other }

// Bypass returns the special READ bypass stateid.
func Bypass() StateID {
	return StateID{math.MaxUint32, [12]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff}}
}

// Current returns the special stateid that refers to the compound's current stateid.
func Current() StateID { return StateID{Seq: 1} }

// Invalid returns the special stateid that is never valid.
func Invalid() StateID { return StateID{Seq: math.MaxUint32} }

// Owner is state_owner4, the owner of opens or of locks.
type Owner struct {
	Client ClientID // has no meaning in a request
	Name   string
}

func (m *Owner) code(c *coder) {
	u64(c, &m.Client)
	c.text(&m.Name, MaxOpaque)
}

// Share holds the access bits of share_access, or share_deny.
type Share uint32

// Share reservation modes.
const (
	ShareRead  Share = 1
	ShareWrite Share = 2
	ShareBoth  Share = 3
)

// Want is the part of share_access that asks for a delegation.
type Want uint32

// Delegation preferences. A value within WantMask may be combined with WantSignal and WantPush.
const (
	WantNoPreference Want = 0
	WantRead         Want = 0x100
	WantWrite        Want = 0x200
	WantAny          Want = 0x300
	WantNone         Want = 0x400
	WantCancel       Want = 0x500
	WantMask         Want = 0xff00
	WantSignal       Want = 0x10000
	WantPush         Want = 0x20000
)

func codeAccess(c *coder, s *Share, w *Want) {
	v := uint32(*s) | uint32(*w)
	if u32(c, &v); c.reads {
		*s, *w = Share(v&0xff), Want(v&^0xff)
	}
}

// CreateMode is createmode4.
type CreateMode uint32

// Create modes, which select the behaviour of OPEN if the file exists.
const (
	Unchecked CreateMode = iota
	Guarded
	Exclusive
	Exclusive41
)

// Claim is open_claim_type4.
type Claim uint32

// Claim types, which select how OPEN identifies its file and whether it reclaims earlier state.
const (
	ClaimNull Claim = iota
	ClaimPrevious
	ClaimDelegateCur
	ClaimDelegatePrev
	ClaimFH
	ClaimDelegCurFH
	ClaimDelegPrevFH
)

// DelegationType is open_delegation_type4.
type DelegationType uint32

// The types of delegations.
const (
	DelegateNone DelegationType = iota
	DelegateRead
	DelegateWrite
	DelegateNoneExt // none, with a reason
)

// WhyNone is why_no_delegation4.
type WhyNone uint32

// The reasons that Strake gives for not granting a delegation.
const (
	WhyNotWanted  WhyNone = 0
	WhyContention WhyNone = 1
	WhyResource   WhyNone = 2
	WhyCancelled  WhyNone = 7
)

// OpenArgs is OPEN4args.
type OpenArgs struct {
	Access Share
	Want   Want
	Deny   Share
	Owner  Owner

	Create   bool
	Mode     CreateMode
	Verifier uint64 // for Exclusive and Exclusive41
	Attrs    Fattr  // for all modes but Exclusive

	Claim      Claim
	Name       string         // for ClaimNull, ClaimDelegateCur and ClaimDelegatePrev
	Had        DelegationType // for ClaimPrevious
	Delegation StateID        // for ClaimDelegateCur and ClaimDelegCurFH
}

// Named reports whether the file is given by Name, and not by the current filehandle.
func (m *OpenArgs) Named() bool {
	return m.Claim == ClaimNull || m.Claim == ClaimDelegateCur || m.Claim == ClaimDelegatePrev
}

// Delegated reports whether the client opens the file under Delegation.
func (m *OpenArgs) Delegated() bool { return m.Claim == ClaimDelegateCur || m.Claim == ClaimDelegCurFH }

func (m *OpenArgs) code(c *coder) {
	c.unused()
	codeAccess(c, &m.Access, &m.Want)
	u32(c, &m.Deny)
	m.Owner.code(c)
	if c.flag(&m.Create); m.Create {
		if enum(c, &m.Mode, Unchecked, Exclusive41); m.Mode >= Exclusive {
			u64(c, &m.Verifier)
		}
		if m.Mode != Exclusive {
			m.Attrs.code(c)
		}
	}
	if enum(c, &m.Claim, ClaimNull, ClaimDelegPrevFH); m.Claim == ClaimPrevious {
		u32(c, &m.Had)
	}
	if m.Delegated() {
		m.Delegation.code(c)
	}
	if m.Named() {
		c.name(&m.Name)
	}
}

// Delegation is open_delegation4. Its permissions ACE is always empty, so the client must still call ACCESS,
// and its space limit is always NFS_LIMIT_SIZE.
type Delegation struct {
	Type   DelegationType
	State  StateID
	Recall bool
	Limit  uint64  // the size up to which a holder of DelegateWrite need not flush at close
	Why    WhyNone // for DelegateNoneExt
}

func (m *Delegation) code(c *coder) {
	switch enum(c, &m.Type, DelegateNone, DelegateNoneExt); m.Type {
	case DelegateRead, DelegateWrite:
		m.State.code(c)
		if c.flag(&m.Recall); m.Type == DelegateWrite {
			bySize := uint32(1)
			enum(c, &bySize, 1, 1)
			u64(c, &m.Limit)
		}
		new(ACE).code(c)
	case DelegateNoneExt:
		if u32(c, &m.Why); m.Why == WhyContention || m.Why == WhyResource {
			c.unused() // the server will not offer one later
		}
	}
}

// The bits of OpenRes.Flags.
const (
	OpenLockTypePOSIX uint32 = 0x04
	OpenMayNotifyLock uint32 = 0x20
)

// OpenRes is OPEN4resok.
type OpenRes struct {
	State      StateID
	Dir        ChangeInfo
	Flags      uint32
	Set        Bitmap
	Delegation Delegation
}

func (m *OpenRes) code(c *coder) {
	m.State.code(c)
	m.Dir.code(c)
	u32(c, &m.Flags)
	m.Set.code(c)
	m.Delegation.code(c)
}

// OpenDowngradeArgs is OPEN_DOWNGRADE4args.
type OpenDowngradeArgs struct {
	State  StateID
	Access Share
	Want   Want
	Deny   Share
}

func (m *OpenDowngradeArgs) code(c *coder) {
	m.State.code(c)
	c.unused()
	codeAccess(c, &m.Access, &m.Want)
	u32(c, &m.Deny)
}

// CloseArgs is CLOSE4args.
type CloseArgs struct{ State StateID }

func (m *CloseArgs) code(c *coder) {
	c.unused()
	m.State.code(c)
}

// DelegReturnArgs is DELEGRETURN4args.
type DelegReturnArgs struct{ State StateID }

func (m *DelegReturnArgs) code(c *coder) { m.State.code(c) }

// FreeStateIDArgs is FREE_STATEID4args.
type FreeStateIDArgs struct{ State StateID }

func (m *FreeStateIDArgs) code(c *coder) { m.State.code(c) }

// MaxTested limits the stateids in a received TEST_STATEID.
const MaxTested = 256

// TestStateIDArgs is TEST_STATEID4args.
type TestStateIDArgs struct{ States []StateID }

func (m *TestStateIDArgs) code(c *coder) { list(c, &m.States, MaxTested, (*StateID).code) }

// TestStateIDRes is TEST_STATEID4resok.
type TestStateIDRes struct{ Status []Status }

func (m *TestStateIDRes) code(c *coder) {
	list(c, &m.Status, MaxTested, func(s *Status, c *coder) { u32(c, s) })
}

// LockType is nfs_lock_type4.
type LockType uint32

// Lock types. The last two indicate a blocking lock, for which the client will keep polling.
const (
	ReadLock LockType = iota + 1
	WriteLock
	ReadLockWait
	WriteLockWait
)

// ToEnd is the length of a lock that reaches to the end of any file.
const ToEnd = math.MaxUint64

// LockArgs is LOCK4args.
type LockArgs struct {
	Type           LockType
	Reclaim        bool
	Offset, Length uint64
	// NewOwner selects open_to_lock_owner4: State is an open stateid, and Owner is set. Otherwise State is the
	// owner's existing lock stateid.
	NewOwner bool
	State    StateID
	Owner    Owner
}

func (m *LockArgs) code(c *coder) {
	enum(c, &m.Type, ReadLock, WriteLockWait)
	c.flag(&m.Reclaim)
	u64(c, &m.Offset)
	u64(c, &m.Length)
	if c.flag(&m.NewOwner); m.NewOwner {
		c.unused()
	}
	m.State.code(c)
	if c.unused(); m.NewOwner {
		m.Owner.code(c)
	}
}

// LockDenied is LOCK4denied, which follows ErrDenied.
type LockDenied struct {
	Offset uint64
	Length uint64
	Type   LockType
	Owner  Owner
}

func (m *LockDenied) code(c *coder) {
	u64(c, &m.Offset)
	u64(c, &m.Length)
	u32(c, &m.Type)
	m.Owner.code(c)
}

// LockTArgs is LOCKT4args.
type LockTArgs struct {
	Type   LockType
	Offset uint64
	Length uint64
	Owner  Owner
}

func (m *LockTArgs) code(c *coder) {
	enum(c, &m.Type, ReadLock, WriteLockWait)
	u64(c, &m.Offset)
	u64(c, &m.Length)
	m.Owner.code(c)
}

// LockUArgs is LOCKU4args.
type LockUArgs struct {
	Type   LockType
	State  StateID
	Offset uint64
	Length uint64
}

func (m *LockUArgs) code(c *coder) {
	enum(c, &m.Type, ReadLock, WriteLockWait)
	c.unused()
	m.State.code(c)
	u64(c, &m.Offset)
	u64(c, &m.Length)
}
