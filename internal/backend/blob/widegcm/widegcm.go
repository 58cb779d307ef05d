// Package widegcm opens long AES-256-GCM messages (NIST SP 800-38D) with the 256-bit AES and
// carry-less multiplication instructions, which crypto/cipher does not use.
//
// It owns: that one loop. It does not seal: all that is stored is made by crypto/cipher. It must
// not know frames. It is pure.
package widegcm

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/fips140"
	"crypto/subtle"
	"encoding/binary"
	"errors"
	"slices"
	"sync"
)

const (
	nonceSize = 12
	tagSize   = 16
	// stride is the bytes of one round of the loop.
	stride = 16 * aes.BlockSize
	// shortest is the bytes from which a message repays the padding at its ends.
	shortest = 16 << 10
	// step is the most bytes of one call of decrypt, which the runtime cannot preempt.
	step = 128 << 10
)

type roundKeys [15][aes.BlockSize]byte

// element is a block with its bytes reversed, which makes GHASH into POLYVAL (RFC 8452, appendix A).
type element struct{ lo, hi uint64 }

func elementOf(block []byte) element {
	return element{lo: binary.BigEndian.Uint64(block[8:]), hi: binary.BigEndian.Uint64(block)}
}

// addTo XORs the element's block into block.
func (e element) addTo(block []byte) {
	b := elementOf(block)
	binary.BigEndian.PutUint64(block, b.hi^e.hi)
	binary.BigEndian.PutUint64(block[8:], b.lo^e.lo)
}

// dot is POLYVAL's product, e·f·x⁻¹²⁸, in constant time.
func (e element) dot(f element) (p element) {
	for _, word := range [2]uint64{e.lo, e.hi} {
		for i := range 64 {
			set := -(word >> i & 1)
			lo, hi := p.lo^f.lo&set, p.hi^f.hi&set
			p = element{lo: lo>>1 | hi<<63, hi: hi>>1 ^ 0xe1<<56&-(lo&1)}
		}
	}
	return p
}

// timesX is mulX_POLYVAL of RFC 8452, in constant time.
func (e element) timesX() element {
	carry := e.hi >> 63
	return element{lo: e.lo<<1 ^ carry, hi: (e.hi<<1 | e.lo>>63) ^ 0xc2<<56&-carry}
}

type gcm struct {
	cipher.AEAD
	block cipher.Block
	keys  roundKeys

	once   sync.Once
	powers [16]element // H¹⁶ down to H¹
}

// New is cipher.NewGCM of AES with a key, and that itself where the processor lacks the
// instructions, or in FIPS 140 mode. Safe for concurrent use.
func New(key *[32]byte) (cipher.AEAD, error) {
	block, err := aes.NewCipher(key[:])
	if err != nil {
		return nil, err
	}
	std, err := cipher.NewGCM(block)
	if err != nil || !supported() || fips140.Enabled() {
		return std, err
	}
	g := &gcm{AEAD: std, block: block}
	expand(&g.keys, key)
	return g, nil
}

func (g *gcm) raise() {
	var zero [aes.BlockSize]byte
	g.block.Encrypt(zero[:], zero[:])
	h := elementOf(zero[:]).timesX()
	g.powers[15] = h
	for i := 14; i >= 0; i-- {
		g.powers[i] = g.powers[i+1].dot(h)
	}
}

// Open implements cipher.AEAD.
func (g *gcm) Open(dst, nonce, sealed, aad []byte) ([]byte, error) {
	n := len(sealed) - tagSize
	if n < shortest || n > 1<<30 || len(aad) > stride || len(nonce) != nonceSize {
		return g.AEAD.Open(dst, nonce, sealed, aad)
	}
	g.once.Do(g.raise)
	tag, counter := g.start(nonce)

	all := slices.Grow(dst, n)[:len(dst)+n]
	out, whole := all[len(dst):], n-n%stride
	sum := g.hash(element{}, aad)
	for at := 0; at < whole; at += step {
		decrypt(&g.keys, &g.powers, &sum, &counter, &out[at], &sealed[at], min(step, whole-at))
	}
	var lengths [aes.BlockSize]byte
	element{hi: 8 * uint64(len(aad)), lo: 8 * uint64(n)}.addTo(lengths[:])
	g.hash(g.hash(sum, sealed[whole:n]), lengths[:]).addTo(tag[:])
	if subtle.ConstantTimeCompare(tag[:], sealed[n:]) != 1 {
		clear(out)
		return nil, errors.New("widegcm: message authentication failed")
	}
	var tail [stride]byte
	copy(tail[:], sealed[whole:n])
	decrypt(&g.keys, &g.powers, &sum, &counter, &tail[0], &tail[0], stride)
	copy(out[whole:], tail[:])
	return all, nil
}

// start returns the mask of a message's tag and the counter of its first block. The mask comes
// from decrypt too, so that a wrong key stream does not pass with a right tag.
func (g *gcm) start(nonce []byte) (mask [tagSize]byte, counter element) {
	copy(mask[:], nonce)
	counter = elementOf(mask[:])
	first := element{lo: counter.lo + 1, hi: counter.hi}
	counter.lo += 2
	var buf [stride]byte
	decrypt(&g.keys, &g.powers, &element{}, &first, &buf[0], &buf[0], stride)
	return [tagSize]byte(buf[:]), counter
}

// hash adds up to stride bytes, padded to whole blocks, to sum. It puts them at the end of a
// stride: blocks of zeros before them leave a hash of zero as it is.
func (g *gcm) hash(sum element, p []byte) element {
	if len(p) == 0 {
		return sum
	}
	var buf [stride]byte
	first := buf[(stride-len(p))&^(aes.BlockSize-1):]
	copy(first, p)
	sum.addTo(first)
	var next, counter element
	decrypt(&g.keys, &g.powers, &next, &counter, &buf[0], &buf[0], stride)
	return next
}
