// Package nlm encodes and decodes the messages of the Network Lock Manager (NLM), versions 1, 3 and 4, and of
// the Network Status Monitor (NSM). The Open Group's "Protocols for Interworking: XNFS, Version 3W" defines
// both.
//
// The Read functions record errors in the xdr.Decoder, which the caller must check. Decoded byte slices alias
// the message.
package nlm

// Program is the number of the Network Lock Manager.
const Program = 100021

// The versions. Version 4 has offsets of 64 bits, the others of 32. Version 2 was never
// specified.
const (
	Version1 uint32 = 1
	Version3 uint32 = 3 // adds SHARE, UNSHARE, NM_LOCK and FREE_ALL
	Version4 uint32 = 4
)

// NLM procedures. Those ending in Msg are asynchronous: the receiver responds by calling the matching Res.
const (
	ProcTest uint32 = iota + 1
	ProcLock
	ProcCancel
	ProcUnlock
	ProcGranted
	ProcTestMsg
	ProcLockMsg
	ProcCancelMsg
	ProcUnlockMsg
	ProcGrantedMsg
	ProcTestRes
	ProcLockRes
	ProcCancelRes
	ProcUnlockRes
	ProcGrantedRes
	// ProcNotify is a Linux extension. It is the only procedure through which Linux's status monitor notifies
	// the local lock manager that a host has restarted. Its argument is a Status.
	ProcNotify
)

// The procedures of version 3 and later.
const (
	ProcShare uint32 = iota + 20
	ProcUnshare
	ProcNMLock // locks without monitoring
	ProcFreeAll
)

// Bounds.
const (
	MaxObject = 1024 // bytes of a netobj
	MaxName   = 1025 // bytes of the name of a host
)

// Stat is nlm_stats or nlm4_stats, the status of a call.
type Stat uint32

// Status codes. Deadlock and above require version 4.
const (
	Granted     Stat = 0
	Denied      Stat = 1 // another owner holds a conflicting lock
	NoLocks     Stat = 2 // the server is out of resources
	Blocked     Stat = 3 // the server will call GRANTED when it grants the lock
	GracePeriod Stat = 4 // only reclaims are accepted
	Deadlock    Stat = 5
	ReadOnly    Stat = 6
	StaleHandle Stat = 7
	TooBig      Stat = 8 // offset or length
	Failed      Stat = 9
)

// In returns the closest status that exists in the given protocol version.
func (s Stat) In(version uint32) Stat {
	switch {
	case version >= Version4 || s < Deadlock:
		return s
	case s == Deadlock:
		return Denied
	}
	return NoLocks
}
