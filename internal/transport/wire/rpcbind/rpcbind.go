// Package rpcbind encodes and decodes the messages of the port mapper (version 2) and of rpcbind (versions 3
// and 4), which map RPC programs to network addresses (RFC 1833).
package rpcbind

import (
	"net/netip"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/transport/wire/xdr"
)

// The RPC program number and well-known port of rpcbind.
const (
	Program = 100000
	Port    = 111
)

// The versions.
const (
	Version2 uint32 = 2 // the port mapper
	Version3 uint32 = 3
	Version4 uint32 = 4
)

// Procedures. Version 2 ends at ProcCall.
const (
	ProcSet     uint32 = iota + 1
	ProcUnset          // removes a program's registrations
	ProcGet            // GETPORT or GETADDR
	ProcDump           // all mappings
	ProcCall           // CALLIT: calls the program in the caller's place
	ProcTime           // seconds since 1970
	ProcToTaddr        // UADDR2TADDR
	ProcToUaddr        // TADDR2UADDR
	ProcGetVersion
	ProcIndirect
	ProcGetList
	ProcStatistics
)

// Version 2 identifies transports by their IP protocol numbers.
const (
	protocolTCP = 6
	protocolUDP = 17
)

// maxText limits each decoded string, in bytes.
const maxText = 1024

// Mapping is rpcb: the address of one version of a program on one transport.
type Mapping struct {
	Program uint32
	Version uint32
	Netid   string // tcp, udp, tcp6 or udp6
	Addr    string // a universal address, see Uaddr
	Owner   string
}

// Netid returns the netid for a network name of package net and the address family of a.
func Netid(network string, a netip.Addr) string {
	network = strings.TrimRight(network, "46")
	if a.Is6() && !a.Is4In6() {
		return network + "6"
	}
	return network
}

// Uaddr formats a as a universal address (RFC 5665). For example, 192.0.2.1:2049 becomes 192.0.2.1.8.1.
func Uaddr(a netip.AddrPort) string {
	p := a.Port()
	return a.Addr().String() + "." + strconv.Itoa(int(p>>8)) + "." + strconv.Itoa(int(p&0xff))
}

// ParseUaddr parses a universal address. It returns xdr.ErrFormat if s is malformed.
func ParseUaddr(s string) (netip.AddrPort, error) {
	d := xdr.NewDecoder(nil)
	low := strings.LastIndexByte(s, '.')
	high := strings.LastIndexByte(s[:max(low, 0)], '.')
	if high < 0 {
		d.Fail("%q is not a universal address", s)
		return netip.AddrPort{}, d.Err()
	}
	a, err := netip.ParseAddr(s[:high])
	h, errHigh := strconv.ParseUint(s[high+1:low], 10, 8)
	l, errLow := strconv.ParseUint(s[low+1:], 10, 8)
	if err != nil || errHigh != nil || errLow != nil {
		d.Fail("%q is not a universal address", s)
		return netip.AddrPort{}, d.Err()
	}
	return netip.AddrPortFrom(a, uint16(h<<8|l)), nil
}

// ReadMapping reads the arguments of SET, UNSET and GETADDR.
func ReadMapping(d *xdr.Decoder) Mapping {
	return Mapping{d.Uint32(), d.Uint32(), d.String(maxText), d.String(maxText), d.String(maxText)}
}

// Append appends the arguments.
func (m *Mapping) Append(b []byte) []byte {
	b = xdr.AppendOpaque(xdr.AppendUint32(xdr.AppendUint32(b, m.Program), m.Version), m.Netid)
	return xdr.AppendOpaque(xdr.AppendOpaque(b, m.Addr), m.Owner)
}

// ReadV2 decodes a version 2 mapping. That has only a port, so the host in Addr is 0.0.0.0. Netid is empty for
// a transport other than TCP and UDP.
func ReadV2(d *xdr.Decoder) Mapping {
	m := Mapping{Program: d.Uint32(), Version: d.Uint32()}
	switch d.Uint32() {
	case protocolTCP:
		m.Netid = "tcp"
	case protocolUDP:
		m.Netid = "udp"
	}
	port := d.Uint32()
	if port > 1<<16-1 {
		d.Fail("%d is not a valid port", port)
	}
	m.Addr = Uaddr(netip.AddrPortFrom(netip.IPv4Unspecified(), uint16(port)))
	return m
}

// AppendV2 appends m as a version 2 mapping. It returns false if version 2 cannot represent m.
func (m *Mapping) AppendV2(b []byte) ([]byte, bool) {
	protocol := map[string]uint32{"tcp": protocolTCP, "udp": protocolUDP}[m.Netid]
	port := uint32(0)
	if m.Addr != "" {
		a, err := ParseUaddr(m.Addr)
		if err != nil {
			return b, false
		}
		port = uint32(a.Port())
	}
	b = xdr.AppendUint32(xdr.AppendUint32(b, m.Program), m.Version)
	return xdr.AppendUint32(xdr.AppendUint32(b, protocol), port), protocol != 0
}

// AppendList appends the results of DUMP. For version 2 it omits the mappings that cannot be represented.
func AppendList(b []byte, version uint32, list []Mapping) []byte {
	for _, m := range list {
		if version > Version2 {
			b = m.Append(xdr.AppendBool(b, true))
		} else if with, ok := m.AppendV2(xdr.AppendBool(b, true)); ok {
			b = with
		}
	}
	return xdr.AppendBool(b, false)
}

// ReadList decodes the results of DUMP.
func ReadList(d *xdr.Decoder, version uint32) (list []Mapping) {
	for d.Bool() {
		if version > Version2 {
			list = append(list, ReadMapping(d))
		} else {
			list = append(list, ReadV2(d))
		}
	}
	return list
}

// Entry is one address in the results of GETADDRLIST.
type Entry struct {
	Addr  string
	Netid string
}

// The semantics of transports (RFC 1833, rpcb_entry).
const (
	connectionless = 1
	connected      = 3 // connection-oriented with orderly release
)

// AppendEntries appends the results of GETADDRLIST.
func AppendEntries(b []byte, list []Entry) []byte {
	for _, e := range list {
		semantics, family, protocol := uint32(connected), "inet", strings.TrimSuffix(e.Netid, "6")
		if protocol == "udp" {
			semantics = connectionless
		}
		if protocol != e.Netid {
			family = "inet6"
		}
		b = xdr.AppendOpaque(xdr.AppendOpaque(xdr.AppendBool(b, true), e.Addr), e.Netid)
		b = xdr.AppendOpaque(xdr.AppendOpaque(xdr.AppendUint32(b, semantics), family), protocol)
	}
	return xdr.AppendBool(b, false)
}

// ReadEntries decodes the results of GETADDRLIST.
func ReadEntries(d *xdr.Decoder) (list []Entry) {
	for d.Bool() {
		list = append(list, Entry{d.String(maxText), d.String(maxText)})
		d.Uint32()
		d.String(maxText)
		d.String(maxText)
	}
	return list
}
