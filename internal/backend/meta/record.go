package meta

import (
	"encoding/binary"
	"math"
	"time"
)

// decoder reads the fields of a stored value. Errors are sticky: after a truncated or out-of-range field every read
// returns zero and done returns false, so callers check once at the end.
type decoder struct {
	b              []byte
	bad            bool
	unknownVersion bool
}

// newDecoder returns a decoder for a value that must start with the given format version.
func newDecoder(v []byte, version byte) decoder {
	if len(v) == 0 || v[0] != version {
		return decoder{bad: true, unknownVersion: true}
	}
	return decoder{b: v[1:]}
}

// finish returns fsapi.Corrupt unless the record under key was decoded completely. kind names it in the message.
func (d *decoder) finish(key []byte, kind string) error {
	switch {
	case d.done():
		return nil
	case d.unknownVersion:
		return corrupt(key, "unknown format version")
	}
	return corrupt(key, "bad "+kind)
}

// decodeNumber decodes a value that is a single uvarint.
func decodeNumber[T ~uint32 | ~uint64](key, v []byte) (T, error) {
	d := decoder{b: v}
	n := T(d.atMost(uint64(^T(0))))
	return n, d.finish(key, "number")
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

func (d *decoder) atMost(limit uint64) uint64 {
	n := d.uint()
	if n > limit {
		d.fail()
		return 0
	}
	return n
}

func (d *decoder) u32() uint32 { return uint32(d.atMost(math.MaxUint32)) }

// size reads an unsigned value that must fit in an int64.
func (d *decoder) size() int64 { return int64(d.atMost(math.MaxInt64)) }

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
func (d *decoder) bytes() []byte { return d.take(int(d.atMost(math.MaxInt))) }

func (d *decoder) str() string { return string(d.bytes()) }

// rest returns the remaining bytes.
func (d *decoder) rest() []byte { return d.take(len(d.b)) }

// time reads seconds relative to base, then nanoseconds.
func (d *decoder) time(base int64) time.Time {
	s := d.int()
	return time.Unix(base+s, int64(d.atMost(1e9-1))).UTC()
}

// done reports whether all reads succeeded and no bytes remain.
func (d *decoder) done() bool { return !d.bad && len(d.b) == 0 }

func putUint(b []byte, n uint64) []byte { return binary.AppendUvarint(b, n) }

func putInt(b []byte, n int64) []byte { return binary.AppendVarint(b, n) }

func putStr(b []byte, s string) []byte { return append(putUint(b, uint64(len(s))), s...) }

func putTime(b []byte, base int64, t time.Time) []byte {
	return putUint(putInt(b, t.Unix()-base), uint64(t.Nanosecond()))
}
