package ninep

import "math"

// coder either encodes or decodes fields, so that each message defines its layout once, in its fields method.
// Errors are sticky: after the first, all fields decode as zero.
type coder struct {
	b      []byte // the remaining input, or the output so far
	writes bool
	err    error
}

func (c *coder) fail(format string, args ...any) {
	if c.err == nil {
		c.err = malformed(format, args...)
	}
	c.b = nil
}

// take consumes n bytes. If the message is too short, it records an error and returns nil.
func (c *coder) take(n uint32) []byte {
	if uint64(len(c.b)) < uint64(n) {
		c.fail("it ends in the middle")
		return nil
	}
	b := c.b[:n:n]
	c.b = c.b[n:]
	return b
}

func (c *coder) u8(v *uint8) {
	if c.writes {
		c.b = append(c.b, *v)
		return
	}
	*v = 0
	if b := c.take(1); b != nil {
		*v = b[0]
	}
}

func (c *coder) u16(v *uint16) {
	if c.writes {
		c.b = order.AppendUint16(c.b, *v)
		return
	}
	*v = 0
	if b := c.take(2); b != nil {
		*v = order.Uint16(b)
	}
}

// u32 encodes or decodes 32-bit fields.
func u32[T ~uint32](c *coder, vs ...*T) {
	for _, v := range vs {
		if c.writes {
			c.b = order.AppendUint32(c.b, uint32(*v))
			continue
		}
		*v = 0
		if b := c.take(4); b != nil {
			*v = T(order.Uint32(b))
		}
	}
}

// u64 encodes or decodes 64-bit fields.
func u64[T ~uint64](c *coder, vs ...*T) {
	for _, v := range vs {
		if c.writes {
			c.b = order.AppendUint64(c.b, uint64(*v))
			continue
		}
		*v = 0
		if b := c.take(8); b != nil {
			*v = T(order.Uint64(b))
		}
	}
}

func (c *coder) str(v *string) {
	if c.writes {
		if len(*v) > math.MaxUint16 {
			panic("ninep: a string of more than 65535 bytes")
		}
		c.b = append(order.AppendUint16(c.b, uint16(len(*v))), *v...)
		return
	}
	var n uint16
	c.u16(&n)
	*v = string(c.take(uint32(n)))
}

// data encodes or decodes a count[4] followed by that many bytes. The decoded slice aliases the message.
func (c *coder) data(v *[]byte) {
	if c.writes {
		c.b = append(order.AppendUint32(c.b, uint32(len(*v))), *v...)
		return
	}
	var n uint32
	u32(c, &n)
	*v = c.take(n)
}
