// Package xdr encodes and decodes the primitive types of External Data Representation (RFC 4506), which ONC RPC
// uses. Values are big-endian and padded to a multiple of four bytes.
package xdr

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// ErrFormat is wrapped by every decoding error.
var ErrFormat = errors.New("malformed XDR")

var order = binary.BigEndian

// padding returns the number of zero bytes that follow n bytes of data.
func padding(n int) int { return -n & 3 }

// AppendBool appends a bool.
func AppendBool(b []byte, v bool) []byte {
	if v {
		return append(b, 0, 0, 0, 1)
	}
	return append(b, 0, 0, 0, 0)
}

// AppendUint32 appends an unsigned int, or an enum.
func AppendUint32(b []byte, v uint32) []byte { return order.AppendUint32(b, v) }

// AppendUint64 appends an unsigned hyper.
func AppendUint64(b []byte, v uint64) []byte { return order.AppendUint64(b, v) }

// AppendFixed appends fixed-length opaque data and its padding.
func AppendFixed[T string | []byte](b []byte, v T) []byte {
	b = append(b, v...)
	return append(b, 0, 0, 0)[:len(b)+padding(len(v))]
}

// AppendOpaque appends opaque data, or a string, with its length.
func AppendOpaque[T string | []byte](b []byte, v T) []byte {
	return AppendFixed(order.AppendUint32(b, uint32(len(v))), v)
}

// Decoder decodes a message. Errors are sticky: after the first, every method returns zero values, so one check
// of Err at the end is enough. The zero Decoder holds an empty message.
type Decoder struct {
	b   []byte
	err error
}

// NewDecoder returns a Decoder for b. Decoded opaque data aliases b.
func NewDecoder(b []byte) Decoder { return Decoder{b: b} }

// Err returns the first decoding error, or nil.
func (d *Decoder) Err() error { return d.err }

// End is like Err, but also fails if unread bytes remain.
func (d *Decoder) End() error {
	if d.err == nil && len(d.b) > 0 {
		d.Fail("%d bytes too many", len(d.b))
	}
	return d.err
}

// Rest returns the unread bytes without consuming them.
func (d *Decoder) Rest() []byte { return d.b }

// Fail records an error, unless there is one already, and discards the input. Use it to reject invalid values.
func (d *Decoder) Fail(format string, args ...any) {
	if d.err == nil {
		d.err = fmt.Errorf("%w: %s", ErrFormat, fmt.Sprintf(format, args...))
	}
	d.b = nil
}

func (d *Decoder) take(n int) []byte {
	if len(d.b) < n {
		d.Fail("it ends in the middle")
		return nil
	}
	b := d.b[:n:n]
	d.b = d.b[n:]
	return b
}

// Uint32 reads an unsigned int, or an enum.
func (d *Decoder) Uint32() uint32 {
	if b := d.take(4); b != nil {
		return order.Uint32(b)
	}
	return 0
}

// Uint64 reads an unsigned hyper.
func (d *Decoder) Uint64() uint64 {
	if b := d.take(8); b != nil {
		return order.Uint64(b)
	}
	return 0
}

// Bool reads a bool.
func (d *Decoder) Bool() bool {
	v := d.Uint32()
	if v > 1 {
		d.Fail("%d is not a bool", v)
	}
	return v == 1
}

// Fixed reads n bytes of opaque data. The result aliases the message. The padding is not checked, because some
// clients do not zero it.
func (d *Decoder) Fixed(n int) []byte {
	b := d.take(n)
	d.take(padding(n))
	if d.err != nil {
		return nil
	}
	return b
}

// Opaque reads variable-length opaque data of at most limit bytes. The result aliases the message.
func (d *Decoder) Opaque(limit int) []byte {
	n := d.Uint32()
	if uint64(n) > uint64(limit) {
		d.Fail("%d bytes where there are %d at most", n, limit)
		return nil
	}
	return d.Fixed(int(n))
}

// String reads a string of at most limit bytes.
func (d *Decoder) String(limit int) string { return string(d.Opaque(limit)) }
