package message

import (
	"encoding/binary"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Message is a request, reply or notice. Fields visits its fields in wire order, for both encoding and decoding, so the
// two cannot disagree.
type Message interface{ Fields(c *Coder) }

// Coder encodes or decodes the fields of a message. Decoding checks every length against the input.
type Coder struct {
	b         []byte
	decoding  bool
	malformed bool
	mapAttr   func(*fsapi.Attr) // nil: attributes stay as they were sent
	inos      *[]fsapi.Ino      // collects the inode numbers that are encoded; may be nil
	noWait    bool              // fsapi.Cred.NoWait of the message
}

// NoWait reads a call into an empty message, and reports whether its credential has fsapi.Cred.NoWait.
func NoWait(b []byte, m Message) bool {
	c := Coder{b: b, decoding: true}
	m.Fields(&c)
	return c.noWait
}

// Marshal encodes a message. It does not write to it, so concurrent messages may share values such as a credential.
func Marshal(m Message) []byte {
	c := Coder{b: make([]byte, 0, 96)}
	m.Fields(&c)
	return c.b
}

// Inos returns the inode numbers in any field of a message.
func Inos(m Message) (inos []fsapi.Ino) {
	m.Fields(&Coder{b: make([]byte, 0, 96), inos: &inos})
	return inos
}

// Unmarshal decodes b into an empty message, which keeps no reference to b. It returns fsapi.Invalid if b is malformed.
func Unmarshal(b []byte, m Message) error { return UnmarshalMapped(b, m, nil) }

// UnmarshalMapped is Unmarshal that applies mapAttr, unless it is nil, to all attributes in the message.
func UnmarshalMapped(b []byte, m Message, mapAttr func(*fsapi.Attr)) error {
	c := Coder{b: b, decoding: true, mapAttr: mapAttr}
	m.Fields(&c)
	if c.malformed {
		return fsapi.Errorf(fsapi.Invalid, "received a message that cannot be decoded")
	}
	return nil
}

// atEnd reports whether the message has no more fields.
func (c *Coder) atEnd() bool { return c.malformed || len(c.b) == 0 }

func (c *Coder) fail() {
	c.malformed, c.b = true, nil
}

func (c *Coder) uvarint() uint64 {
	if c.atEnd() {
		return 0
	}
	v, n := binary.Uvarint(c.b)
	if n <= 0 {
		c.fail()
		return 0
	}
	c.b = c.b[n:]
	return v
}

func (c *Coder) varint() int64 {
	if c.atEnd() {
		return 0
	}
	v, n := binary.Varint(c.b)
	if n <= 0 {
		c.fail()
		return 0
	}
	c.b = c.b[n:]
	return v
}

// num codes an unsigned integer.
func num[T ~uint8 | ~uint16 | ~uint32 | ~uint64](c *Coder, p *T) {
	if !c.decoding {
		if c.inos != nil {
			if ino, is := any(*p).(fsapi.Ino); is {
				*c.inos = append(*c.inos, ino)
			}
		}
		c.b = binary.AppendUvarint(c.b, uint64(*p))
		return
	}
	v := c.uvarint()
	if *p = T(v); uint64(*p) != v {
		c.fail()
	}
}

func signed(c *Coder, p *int64) {
	if !c.decoding {
		c.b = binary.AppendVarint(c.b, *p)
		return
	}
	*p = c.varint()
}

func flag(c *Coder, p *bool) {
	var n uint8
	if *p {
		n = 1
	}
	num(c, &n)
	if !c.decoding {
		return
	}
	*p = n == 1
	if n > 1 {
		c.fail()
	}
}

// length codes the number of elements that follow, each of at least one byte.
func (c *Coder) length(n int) int {
	if !c.decoding {
		c.b = binary.AppendUvarint(c.b, uint64(n))
		return n
	}
	v := c.uvarint()
	if v > uint64(len(c.b)) {
		c.fail()
		return 0
	}
	return int(v)
}

func text(c *Coder, p *string) {
	n := c.length(len(*p))
	if !c.decoding {
		c.b = append(c.b, *p...)
		return
	}
	*p, c.b = string(c.b[:n]), c.b[n:]
}

// octets codes a byte slice. An empty one decodes as nil.
func octets(c *Coder, p *[]byte) {
	n := c.length(len(*p))
	switch {
	case !c.decoding:
		c.b = append(c.b, *p...)
	case n > 0:
		*p, c.b = append([]byte(nil), c.b[:n]...), c.b[n:]
	}
}

// fixed codes len(p) bytes, without a length.
func fixed(c *Coder, p []byte) {
	switch {
	case !c.decoding:
		c.b = append(c.b, p...)
	case !c.atEnd() && len(c.b) < len(p):
		c.fail()
	case !c.atEnd():
		copy(p, c.b)
		c.b = c.b[len(p):]
	}
}

// list codes a slice. An empty one decodes as nil.
func list[T any](c *Coder, p *[]T, each func(*Coder, *T)) {
	n := c.length(len(*p))
	if c.decoding && n > 0 {
		*p = make([]T, 0, min(n, 1024))
	}
	for i := range n {
		if c.decoding {
			var zero T
			*p = append(*p, zero)
		}
		each(c, &(*p)[i])
		if c.malformed {
			return
		}
	}
}

// optional codes a pointer that may be nil.
func optional[T any](c *Coder, p **T, field func(*Coder, *T)) {
	present := *p != nil
	flag(c, &present)
	if !present {
		return
	}
	if *p == nil {
		*p = new(T)
	}
	field(c, *p)
}

// timestamp codes a time, and preserves the zero value.
func timestamp(c *Coder, p *time.Time) {
	present := !p.IsZero()
	flag(c, &present)
	if !present {
		return
	}
	sec, nsec := p.Unix(), uint32(p.Nanosecond())
	signed(c, &sec)
	num(c, &nsec)
	if nsec >= 1e9 {
		c.fail()
		return
	}
	if c.decoding {
		*p = time.Unix(sec, int64(nsec))
	}
}
