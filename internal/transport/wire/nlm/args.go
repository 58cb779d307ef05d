package nlm

import (
	"math"

	"github.com/strakefs/strake/internal/transport/wire/xdr"
)

// Lock is nlm_lock: a byte range of a file, and the lock's owner.
type Lock struct {
	Caller string // name of the host
	Handle []byte // of the file
	Owner  []byte // oh, the opaque owner handle
	Svid   uint32 // the owner's process ID, unique on its host
	Offset uint64
	Length uint64 // 0: to the end of any file
}

func readObject(d *xdr.Decoder) []byte { return d.Opaque(MaxObject) }

// readSize reads an offset or a length.
func readSize(d *xdr.Decoder, version uint32) uint64 {
	if version < Version4 {
		return uint64(d.Uint32())
	}
	return d.Uint64()
}

// appendSize appends an offset or a length. Before version 4, it is clamped to 32 bits.
func appendSize(b []byte, v uint64, version uint32) []byte {
	if version < Version4 {
		return xdr.AppendUint32(b, uint32(min(v, math.MaxUint32)))
	}
	return xdr.AppendUint64(b, v)
}

func readLock(d *xdr.Decoder, version uint32) Lock {
	return Lock{d.String(MaxName), readObject(d), readObject(d), d.Uint32(), readSize(d, version), readSize(d, version)}
}

func (l *Lock) append(b []byte, version uint32) []byte {
	b = xdr.AppendOpaque(xdr.AppendOpaque(xdr.AppendOpaque(b, l.Caller), l.Handle), l.Owner)
	return appendSize(appendSize(xdr.AppendUint32(b, l.Svid), l.Offset, version), l.Length, version)
}

// LockArgs are the arguments of LOCK and NM_LOCK.
type LockArgs struct {
	Cookie    []byte // comes back in the results
	Block     bool   // a blocking request
	Exclusive bool
	Lock
	Reclaim bool   // reclaim a lock after a server restart
	State   uint32 // the client's NSM state number; 0 if unknown
}

// ReadLock decodes LockArgs from d.
func ReadLock(d *xdr.Decoder, version uint32) LockArgs {
	return LockArgs{readObject(d), d.Bool(), d.Bool(), readLock(d, version), d.Bool(), d.Uint32()}
}

// Append appends the arguments.
func (a *LockArgs) Append(b []byte, version uint32) []byte {
	b = xdr.AppendBool(xdr.AppendBool(xdr.AppendOpaque(b, a.Cookie), a.Block), a.Exclusive)
	return xdr.AppendUint32(xdr.AppendBool(a.append(b, version), a.Reclaim), a.State)
}

// CancelArgs are the arguments of CANCEL. They must match those of the blocked LOCK.
type CancelArgs struct {
	Cookie    []byte
	Block     bool
	Exclusive bool
	Lock
}

// ReadCancel decodes CancelArgs from d.
func ReadCancel(d *xdr.Decoder, version uint32) CancelArgs {
	return CancelArgs{readObject(d), d.Bool(), d.Bool(), readLock(d, version)}
}

// Append appends the arguments.
func (a *CancelArgs) Append(b []byte, version uint32) []byte {
	b = xdr.AppendBool(xdr.AppendBool(xdr.AppendOpaque(b, a.Cookie), a.Block), a.Exclusive)
	return a.append(b, version)
}

// TestArgs are the arguments of TEST and GRANTED.
type TestArgs struct {
	Cookie    []byte
	Exclusive bool
	Lock
}

// ReadTest decodes TestArgs from d.
func ReadTest(d *xdr.Decoder, version uint32) TestArgs {
	return TestArgs{readObject(d), d.Bool(), readLock(d, version)}
}

// Append appends the arguments.
func (a *TestArgs) Append(b []byte, version uint32) []byte {
	return a.append(xdr.AppendBool(xdr.AppendOpaque(b, a.Cookie), a.Exclusive), version)
}

// UnlockArgs are the arguments of UNLOCK.
type UnlockArgs struct {
	Cookie []byte
	Lock
}

// ReadUnlock decodes UnlockArgs from d.
func ReadUnlock(d *xdr.Decoder, version uint32) UnlockArgs {
	return UnlockArgs{readObject(d), readLock(d, version)}
}

// Append appends the arguments.
func (a *UnlockArgs) Append(b []byte, version uint32) []byte {
	return a.append(xdr.AppendOpaque(b, a.Cookie), version)
}

// Sharing is the access or deny mode of a DOS share reservation.
type Sharing uint32

// The kinds of sharing.
const (
	ShareRead  Sharing = 1
	ShareWrite Sharing = 2
	shareAll           = ShareRead | ShareWrite
)

// ShareArgs are the arguments of SHARE and UNSHARE.
type ShareArgs struct {
	Cookie  []byte
	Caller  string
	Handle  []byte
	Owner   []byte
	Deny    Sharing // access denied to other owners
	Access  Sharing // access that this owner requests
	Reclaim bool
}

func readSharing(d *xdr.Decoder) Sharing {
	s := Sharing(d.Uint32())
	if s > shareAll {
		d.Fail("%d is not a kind of sharing", s)
	}
	return s
}

// ReadShare decodes ShareArgs from d.
func ReadShare(d *xdr.Decoder) ShareArgs {
	return ShareArgs{readObject(d), d.String(MaxName), readObject(d), readObject(d), readSharing(d), readSharing(d), d.Bool()}
}

// Append appends the arguments.
func (a *ShareArgs) Append(b []byte) []byte {
	b = xdr.AppendOpaque(xdr.AppendOpaque(b, a.Cookie), a.Caller)
	b = xdr.AppendOpaque(xdr.AppendOpaque(b, a.Handle), a.Owner)
	return xdr.AppendBool(xdr.AppendUint32(xdr.AppendUint32(b, uint32(a.Deny)), uint32(a.Access)), a.Reclaim)
}
