package rpcmsg

import "github.com/strakefs/strake/internal/transport/wire/xdr"

// Call is the header of a call message, which precedes the procedure's arguments.
type Call struct {
	XID       uint32 // comes back in the reply
	Program   uint32
	Version   uint32
	Procedure uint32
	Flavor    uint32 // of the credentials
	Cred      []byte
}

// ParseCall decodes a call header, and returns a decoder for the arguments. Both alias b. After ErrVersion,
// only c.XID is valid.
func ParseCall(b []byte) (c Call, args xdr.Decoder, err error) {
	d := xdr.NewDecoder(b)
	c.XID = d.Uint32()
	if t := d.Uint32(); t != typeCall {
		d.Fail("a message of type %d is not a call", t)
	}
	if v := d.Uint32(); v != version && d.Err() == nil {
		return c, d, ErrVersion
	}
	c.Program, c.Version, c.Procedure = d.Uint32(), d.Uint32(), d.Uint32()
	c.Flavor, c.Cred = d.Uint32(), d.Opaque(MaxAuth)
	d.Uint32() // skip the verifier, which AUTH_NONE and AUTH_SYS do not use
	d.Opaque(MaxAuth)
	return c, d, d.Err()
}

// Append appends the call. Its arguments follow.
func (c *Call) Append(b []byte) []byte {
	for _, v := range [...]uint32{c.XID, typeCall, version, c.Program, c.Version, c.Procedure, c.Flavor} {
		b = xdr.AppendUint32(b, v)
	}
	b = xdr.AppendOpaque(b, c.Cred)
	return xdr.AppendOpaque(xdr.AppendUint32(b, AuthNone), "")
}

// Sys holds AUTH_SYS credentials. The client asserts them, and the protocol does not verify them.
type Sys struct {
	Stamp   uint32
	Machine string
	Uid     uint32
	Gid     uint32
	Gids    []uint32 // 16 at most
}

// Bounds of Sys.
const (
	maxMachine = 255
	maxGids    = 16
)

// ParseSys reads the credentials of a call of flavor AuthSys.
func ParseSys(cred []byte) (s Sys, err error) {
	d := xdr.NewDecoder(cred)
	s.Stamp, s.Machine, s.Uid, s.Gid = d.Uint32(), d.String(maxMachine), d.Uint32(), d.Uint32()
	n := d.Uint32()
	if n > maxGids {
		d.Fail("%d groups where there are %d at most", n, maxGids)
		n = 0
	}
	for range n {
		s.Gids = append(s.Gids, d.Uint32())
	}
	return s, d.End()
}

// Append appends the credentials.
func (s *Sys) Append(b []byte) []byte {
	b = xdr.AppendOpaque(xdr.AppendUint32(b, s.Stamp), s.Machine)
	b = xdr.AppendUint32(xdr.AppendUint32(b, s.Uid), s.Gid)
	b = xdr.AppendUint32(b, uint32(len(s.Gids)))
	for _, g := range s.Gids {
		b = xdr.AppendUint32(b, g)
	}
	return b
}
