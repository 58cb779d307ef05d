package nfs4

import (
	"math"

	"github.com/strakefs/strake/internal/transport/wire/xdr"
)

// coder decodes fields from in if reads is set, and otherwise encodes them to out. Each message thus defines
// its layout once, in its code method. Decoding errors are sticky, as in xdr.Decoder.
type coder struct {
	reads bool
	in    xdr.Decoder
	out   []byte
}

// unbounded is the bound of data that only the length of the message limits.
const unbounded = math.MaxInt32

func u32[T ~uint32](c *coder, v *T) {
	if c.reads {
		*v = T(c.in.Uint32())
	} else {
		c.out = xdr.AppendUint32(c.out, uint32(*v))
	}
}

func u64[T ~uint64 | ~int64](c *coder, v *T) {
	if c.reads {
		*v = T(c.in.Uint64())
	} else {
		c.out = xdr.AppendUint64(c.out, uint64(*v))
	}
}

// enum is u32 for a value that must lie in [lowest, highest].
func enum[T ~uint32](c *coder, v *T, lowest, highest T) {
	if u32(c, v); *v < lowest || *v > highest {
		c.fail("%d is not a value from %d to %d", *v, lowest, highest)
	}
}

// list encodes or decodes a variable-length array. Decoding fails if it has more than limit elements.
func list[T any](c *coder, v *[]T, limit int, each func(*T, *coder)) {
	n := uint32(len(*v))
	if u32(c, &n); !c.reads {
		for i := range *v {
			each(&(*v)[i], c)
		}
		return
	}
	if uint64(n) > uint64(limit) {
		c.fail("%d elements where there are %d at most", n, limit)
	}
	for i := uint32(0); i < n && c.in.Err() == nil; i++ { // the message, not n, bounds the memory
		*v = append(*v, *new(T))
		each(&(*v)[i], c)
	}
}

func (c *coder) fail(format string, args ...any) {
	if c.reads {
		c.in.Fail(format, args...)
	}
}

func (c *coder) flag(v *bool) {
	if c.reads {
		*v = c.in.Bool()
	} else {
		c.out = xdr.AppendBool(c.out, *v)
	}
}

func (c *coder) fixed(v []byte) {
	if c.reads {
		copy(v, c.in.Fixed(len(v)))
	} else {
		c.out = xdr.AppendFixed(c.out, v)
	}
}

func (c *coder) opaque(v *[]byte, limit int) {
	if c.reads {
		*v = c.in.Opaque(limit)
	} else {
		c.out = xdr.AppendOpaque(c.out, *v)
	}
}

func (c *coder) text(v *string, limit int) {
	if c.reads {
		*v = c.in.String(limit)
	} else {
		c.out = xdr.AppendOpaque(c.out, *v)
	}
}

// name codes a string without a length limit, so that the server can reply with NFS4ERR_NAMETOOLONG.
func (c *coder) name(v *string) { c.text(v, unbounded) }

// unused skips a 32-bit field that is obsolete since NFSv4.1 or that Strake ignores. It encodes a zero.
func (c *coder) unused() {
	var v uint32
	u32(c, &v)
}

func word(v *uint32, c *coder) { u32(c, v) }
func text(v *string, c *coder) { c.name(v) }
