package thumbnail

// bits reads the entropy-coded data of a JPEG scan. Past the end of the data it returns zero bits, so that the
// inner loops need no checks. Callers check failed afterwards.
type bits struct {
	s      *source
	acc    uint64 // the next n bits, from the top
	n      uint
	marker byte // that ended the data; 0: none yet
	padded uint // zero bits added since
	bad    bool // a code was not in its table
}

func (b *bits) failed() bool { return b.bad || b.padded > b.n+64 }

// fill makes at least 57 bits available.
func (b *bits) fill() {
	for ; b.n <= 56; b.n += 8 {
		if b.marker != 0 {
			b.padded += 8
			continue
		}
		c, err := b.s.ReadByte()
		if c == 0xff {
			for c == 0xff {
				c, err = b.s.ReadByte()
			}
			if b.marker, c = c, 0xff; b.marker != 0 {
				c = 0
			}
		}
		if err != nil {
			b.marker, c = markerEOI, 0
		}
		b.acc |= uint64(c) << (56 - b.n)
	}
}

// nextMarker drops what is left of the data, and returns the marker after it.
func (b *bits) nextMarker() (byte, error) {
	marker := b.marker
	*b = bits{s: b.s}
	for last := byte(0); marker == 0; {
		c, err := b.s.ReadByte()
		if err != nil {
			return 0, err
		}
		if last == 0xff && c != 0xff {
			marker = c
		}
		last = c
	}
	return marker, nil
}

// take reads a number of up to 16 bits.
func (b *bits) take(n uint) int32 {
	if b.n < n {
		b.fill()
	}
	v := int32(b.acc >> (64 - n))
	b.acc, b.n = b.acc<<n, b.n-n
	return v
}

// signed reads a difference or coefficient of n bits (F.2.2.1).
func (b *bits) signed(n uint) int32 {
	v := b.take(n)
	if n > 0 && v < 1<<(n-1) {
		v += 1 - 1<<n
	}
	return v
}

// quickBits is the length up to which codes are found by one lookup.
const quickBits = 9

// huffman is a table of codes. The zero value has none.
type huffman struct {
	quick   [1 << quickBits]uint16 // length<<8 | symbol; 0: the code is longer
	end     [17]int32              // by length: the first code that is not used
	offset  [17]int32              // by length: from a code to its index in symbols
	symbols [256]byte
}

// build takes the number of codes of each length, and their symbols (annex C).
func (h *huffman) build(counts, symbols []byte) (ok bool) {
	*h = huffman{}
	if copy(h.symbols[:], symbols) < len(symbols) {
		return false
	}
	var code, index int32
	for length := 1; length <= 16; length++ {
		h.offset[length], h.end[length] = index-code, code+int32(counts[length-1])
		if h.end[length] > 1<<length {
			return false
		}
		for ; code < h.end[length]; code, index = code+1, index+1 {
			for i := 0; length <= quickBits && i < 1<<(quickBits-length); i++ {
				h.quick[int(code)<<(quickBits-length)+i] = uint16(length)<<8 | uint16(symbols[index])
			}
		}
		code <<= 1
	}
	return true
}

// symbol reads one code, and returns the two halves of its symbol.
func (b *bits) symbol(h *huffman) (run int, size uint) {
	if b.n < 16 {
		b.fill()
	}
	e := h.quick[b.acc>>(64-quickBits)]
	for length := quickBits + 1; e == 0; length++ {
		if length > 16 {
			b.bad = true
			return 0, 0
		}
		if code := int32(b.acc >> (64 - length)); code < h.end[length] {
			e = uint16(length)<<8 | uint16(h.symbols[byte(code+h.offset[length])])
		}
	}
	b.acc, b.n = b.acc<<(e>>8), b.n-uint(e>>8)
	return int(e >> 4 & 15), uint(e & 15)
}
