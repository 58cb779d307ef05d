package validate

import (
	"encoding/binary"
	"fmt"
)

// unitSize is the size and alignment, in bytes, of the self-describing units that make up the test data.
const unitSize = 64

const unitMagic = 0x5a1d

// unitHeader identifies a unit, and determines all of its bytes.
type unitHeader struct {
	seed  uint64
	file  uint32
	write uint32 // number of the write in the file, from 1
	off   int64  // in the file, in bytes
}

// mix is the finalizer of SplitMix64 (Steele and others, 2014).
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// encode writes the header, a pseudorandom filler and a checksum to p.
func (o unitHeader) encode(p *[unitSize]byte) {
	le := binary.LittleEndian
	le.PutUint64(p[0:], o.seed)
	le.PutUint32(p[8:], o.file)
	le.PutUint32(p[12:], o.write)
	le.PutUint64(p[16:], uint64(o.off)<<16|unitMagic)
	x := o.seed ^ mix(uint64(o.file)<<32|uint64(o.write)) ^ mix(uint64(o.off))
	sum := x
	for i := 24; i < unitSize-8; i += 8 {
		x = mix(x + 0x9e3779b97f4a7c15)
		le.PutUint64(p[i:], x)
		sum ^= x
	}
	le.PutUint64(p[unitSize-8:], mix(sum))
}

// parseUnit decodes the header of a unit. ok is false unless p starts with a complete, intact unit.
func parseUnit(p []byte) (o unitHeader, ok bool) {
	if len(p) < unitSize {
		return o, false
	}
	le := binary.LittleEndian
	where := le.Uint64(p[16:])
	o = unitHeader{seed: le.Uint64(p), file: le.Uint32(p[8:]), write: le.Uint32(p[12:]), off: int64(where >> 16)}
	var want [unitSize]byte
	o.encode(&want)
	return o, where&0xffff == unitMagic && string(want[:]) == string(p[:unitSize])
}

// fill generates into p the data of a write at the file offset off, which need not be aligned.
func fill(p []byte, seed uint64, file, write uint32, off int64) {
	var u [unitSize]byte
	for len(p) > 0 {
		in := off % unitSize
		unitHeader{seed, file, write, off - in}.encode(&u)
		n := copy(p, u[in:])
		p, off = p[n:], off+int64(n)
	}
}

// Diagnoses that checker.diagnose also uses.
const (
	damaged = "damaged bytes"
	stale   = "stale data, of an earlier write"
)

// diagnoseUnit describes the unit got, found at off instead of the data of write want (0 for a hole). newest is
// the last write that the journal accounts for.
func diagnoseUnit(got []byte, seed uint64, file, want, newest uint32, off int64) string {
	o, ok := parseUnit(got)
	switch {
	case !ok && allZero(got):
		return "zeros where data should be"
	case !ok:
		return damaged
	case o.seed != seed:
		return "data of another run"
	case o.file != file:
		return fmt.Sprintf("data of file %d", o.file)
	case o.off > off:
		return fmt.Sprintf("misplaced data, which belongs %d bytes further on", o.off-off)
	case o.off < off:
		return fmt.Sprintf("misplaced data, which belongs %d bytes before", off-o.off)
	case want == 0 && o.write <= newest:
		return "old data where zeros should be"
	case o.write < want:
		return stale
	}
	return "data of a write that the run's record does not know: the record has lost what was made durable"
}

func allZero(p []byte) bool {
	for _, b := range p {
		if b != 0 {
			return false
		}
	}
	return true
}
