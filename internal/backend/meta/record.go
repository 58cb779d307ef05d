package meta

import (
	"encoding/binary"
	"time"
)

// decoder reads the fields of a stored value. Errors are sticky: after a truncated or out-of-range field every read
// returns zero and done returns false, so callers check once at the end.
type decoder struct {
	b   []byte
	bad bool
}

func (d *decoder) fail() {
	d.bad = true
	d.b = nil
}

func (d *decoder) uint() uint64 {
	if len(d.b) > 0 && d.b[0] < 0x80 {
		n := uint64(d.b[0])
		d.b = d.b[1:]
		return n
	}
	n, w := binary.Uvarint(d.b)
	if w <= 0 {
		d.fail()
		return 0
	}
	d.b = d.b[w:]
	return n
}

func (d *decoder) int() int64 {
	u := d.uint()
	return int64(u>>1) ^ -int64(u&1)
}

func (d *decoder) u32() uint32 {
	n := d.uint()
	if n > 1<<32-1 {
		d.fail()
		return 0
	}
	return uint32(n)
}

// size reads an unsigned value that must fit in an int64.
func (d *decoder) size() int64 {
	n := d.uint()
	if n > 1<<63-1 {
		d.fail()
		return 0
	}
	return int64(n)
}

func (d *decoder) byte() byte {
	if len(d.b) == 0 {
		d.fail()
		return 0
	}
	c := d.b[0]
	d.b = d.b[1:]
	return c
}

// take returns the next n bytes, aliasing the record.
func (d *decoder) take(n int) []byte {
	if n > len(d.b) {
		d.fail()
		return nil
	}
	p := d.b[:n:n]
	d.b = d.b[n:]
	return p
}

// bytes reads a length-prefixed byte string, aliasing the record.
func (d *decoder) bytes() []byte {
	n := d.uint()
	if n > uint64(len(d.b)) {
		d.fail()
		return nil
	}
	return d.take(int(n))
}

func (d *decoder) str() string { return string(d.bytes()) }

// rest returns the remaining bytes.
func (d *decoder) rest() []byte { return d.take(len(d.b)) }

func (d *decoder) nsec() int64 {
	n := d.uint()
	if n >= 1e9 {
		d.fail()
		return 0
	}
	return int64(n)
}

// time reads seconds relative to base, then nanoseconds.
func (d *decoder) time(base int64) time.Time {
	s := d.int()
	return time.Unix(base+s, d.nsec()).UTC()
}

// done reports whether all reads succeeded and no bytes remain.
func (d *decoder) done() bool { return !d.bad && len(d.b) == 0 }

func putUint(b []byte, n uint64) []byte {
	if n < 0x80 {
		return append(b, byte(n))
	}
	return binary.AppendUvarint(b, n)
}

func putInt(b []byte, n int64) []byte { return putUint(b, uint64(n)<<1^uint64(n>>63)) }

func putStr(b []byte, s string) []byte { return append(putUint(b, uint64(len(s))), s...) }

func putTime(b []byte, base int64, t time.Time) []byte {
	return putUint(putInt(b, t.Unix()-base), uint64(t.Nanosecond()))
}
