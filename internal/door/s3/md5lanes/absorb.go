package md5lanes

import (
	"crypto/md5" // an entity tag is one (RFC 1321)
	"encoding"
	"encoding/binary"
	"hash"
)

// width is how many streams the vector code hashes at once.
const width = 8

// The marshaled state of a crypto/md5 hash: a magic number, four words, a block of buffered
// bytes, and the count of bytes written.
const (
	magic     = "md5\x01"
	wordsAt   = len(magic)
	countAt   = wordsAt + md5.Size + md5.BlockSize
	stateSize = countAt + 8
)

// digest is a hash of md5.New.
type digest interface {
	hash.Hash
	encoding.BinaryAppender
	encoding.BinaryUnmarshaler
}

// lane pairs a hash with its next input.
type lane struct {
	d     digest
	p     []byte
	saved [stateSize]byte
}

// absorb writes the bytes of up to width lanes to their hashes. Lanes with exactly roundBytes bytes
// use the vector code, if there are several: for one, the scalar code is faster.
func absorb(lanes []lane) {
	together := make([]*lane, 0, width)
	for i := range lanes {
		if l := &lanes[i]; len(lanes) > 1 && len(l.p) == roundBytes && l.save() {
			together = append(together, l)
		} else {
			l.d.Write(l.p)
		}
	}
	switch {
	case len(together) == 1:
		together[0].d.Write(together[0].p)
	case len(together) > 1:
		absorbTogether(together)
	}
}

// save reads the hash's state, and reports whether the vector code can go on from it.
func (l *lane) save() bool {
	s, err := l.d.AppendBinary(l.saved[:0])
	copy(l.saved[:], s)
	return err == nil && len(s) == stateSize && string(s[:wordsAt]) == magic && binary.BigEndian.Uint64(s[countAt:])%md5.BlockSize == 0
}

func absorbTogether(lanes []*lane) {
	var state [4][width]uint32
	var data [width]*byte
	for i := range width {
		l := lanes[min(i, len(lanes)-1)] // spare lanes repeat the last
		data[i] = &l.p[0]
		for w := range state {
			state[w][i] = binary.BigEndian.Uint32(l.saved[wordsAt+4*w:])
		}
	}
	blocks(&state, &data, roundBytes)
	for i, l := range lanes {
		s := l.saved[:]
		for w := range state {
			binary.BigEndian.PutUint32(s[wordsAt+4*w:], state[w][i])
		}
		binary.BigEndian.PutUint64(s[countAt:], binary.BigEndian.Uint64(s[countAt:])+roundBytes)
		if err := l.d.UnmarshalBinary(s); err != nil {
			panic(err) // the hash itself produced this encoding
		}
	}
}
