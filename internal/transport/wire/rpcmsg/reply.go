package rpcmsg

import (
	"fmt"

	"github.com/strakefs/strake/internal/transport/wire/xdr"
)

func appendReply(b []byte, xid, state uint32) []byte {
	return xdr.AppendUint32(xdr.AppendUint32(xdr.AppendUint32(b, xid), typeReply), state)
}

// AppendAccepted appends the header of an accepted reply. For Success, the caller then appends the results.
func AppendAccepted(b []byte, xid uint32, s AcceptStat) []byte {
	b = xdr.AppendOpaque(xdr.AppendUint32(appendReply(b, xid, accepted), AuthNone), "")
	return xdr.AppendUint32(b, uint32(s))
}

// AppendMismatch appends a PROG_MISMATCH reply with the range of supported program versions.
func AppendMismatch(b []byte, xid, low, high uint32) []byte {
	return xdr.AppendUint32(xdr.AppendUint32(AppendAccepted(b, xid, ProgMismatch), low), high)
}

// AppendVersion appends an RPC_MISMATCH reply, for a call that failed with ErrVersion.
func AppendVersion(b []byte, xid uint32) []byte {
	b = xdr.AppendUint32(appendReply(b, xid, denied), rpcMismatch)
	return xdr.AppendUint32(xdr.AppendUint32(b, version), version)
}

// AppendRefused appends an AUTH_ERROR reply.
func AppendRefused(b []byte, xid uint32, why AuthStat) []byte {
	return xdr.AppendUint32(xdr.AppendUint32(appendReply(b, xid, denied), authRejected), uint32(why))
}

// ReplyError is a failure that a server reported in a reply header.
type ReplyError struct {
	Denied bool // Stat is a reject_stat; otherwise it is an accept_stat
	Stat   uint32
}

// Error implements error.
func (e *ReplyError) Error() string {
	if e.Denied {
		return fmt.Sprintf("the server refuses the call (reject_stat %d)", e.Stat)
	}
	names := map[AcceptStat]string{
		ProgUnavail: "has no such program", ProgMismatch: "has not this version of the program", ProcUnavail: "has no such procedure",
		GarbageArgs: "does not understand the arguments",
	}
	if name := names[AcceptStat(e.Stat)]; name != "" {
		return "the server " + name
	}
	return fmt.Sprintf("the server failed (accept_stat %d)", e.Stat)
}

// IsReply reports whether a message is a reply, and to which call.
func IsReply(b []byte) (xid uint32, ok bool) {
	d := xdr.NewDecoder(b)
	return d.Uint32(), d.Uint32() == typeReply
}

// ParseReply decodes a reply header, and returns a decoder for the results. The error is a *ReplyError if a
// well-formed reply reports a failure.
func ParseReply(b []byte) (xid uint32, results xdr.Decoder, err error) {
	d := xdr.NewDecoder(b)
	xid = d.Uint32()
	if t := d.Uint32(); t != typeReply {
		d.Fail("a message of type %d is not a reply", t)
	}
	state := d.Uint32()
	if state == accepted {
		d.Uint32()
		d.Opaque(MaxAuth)
	}
	stat := d.Uint32()
	if d.Err() == nil && (state != accepted || AcceptStat(stat) != Success) {
		return xid, d, &ReplyError{state != accepted, stat}
	}
	return xid, d, d.Err()
}
