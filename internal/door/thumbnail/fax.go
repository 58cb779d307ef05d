package thumbnail

import (
	"bytes"
	"io"
	mathbits "math/bits"
)

// Faxes (ITU-T T.4 and T.6) have a decoder of their own here. That of x/image knows neither the fill bits nor the
// two-dimensional rows of Group 3, which fax programs write, and gives up at the first row that the line has garbled.

// faxDecoder decodes strips or tiles.
type faxDecoder struct {
	compression int64
	mixed       bool // Group 3: a bit before each row says whether it refers to the one above
	reversed    bool // the first bit of a byte is its lowest
	runs        [2]*codeTable
	modes       *codeTable

	in   io.ByteReader
	acc  uint32 // the next n bits, from the top
	n    int
	past int // bytes of zeros that were added after the end
}

func newFaxDecoder(t tags) *faxDecoder {
	return &faxDecoder{
		compression: t.get(tagCompression), mixed: t.get(tagT4Options)&1 != 0, reversed: t.get(tagFillOrder) == 2,
		runs: [2]*codeTable{newCodeTable(whiteCodes + longCodes), newCodeTable(blackCodes + longCodes)}, modes: newCodeTable(modeCodes),
	}
}

func (d *faxDecoder) peek(n int) uint32 {
	for ; d.n < n; d.n += 8 {
		c, err := d.in.ReadByte()
		if err != nil {
			d.past++
		} else if d.reversed {
			c = mathbits.Reverse8(c)
		}
		d.acc |= uint32(c) << (24 - d.n)
	}
	return d.acc >> (32 - n)
}

func (d *faxDecoder) take(n int) uint32 {
	v := d.peek(n)
	d.acc, d.n = d.acc<<n, d.n-n
	return v
}

// code returns the index of the next code, or -1 if it is not in the table.
func (d *faxDecoder) code(t *codeTable) int {
	e := t[d.peek(maxCodeBits)]
	if d.take(int(e.length)); e.length == 0 {
		return -1
	}
	return int(e.index)
}

// decode calls put with each of h rows of w samples, which are 0 or 1, and returns how many of them were intact. A
// damaged row of Group 3 is replaced by the one above. In the other codings, it ends the rows.
func (d *faxDecoder) decode(in io.ByteReader, w, h int, put func(y int, row []byte)) (intact int) {
	d.in, d.acc, d.n, d.past = in, 0, 0, 0
	row, above := make([]byte, w), make([]byte, w)
	for y := range h {
		relative := d.compression == compressionGroup4
		switch d.compression {
		case compressionHuffman:
			d.take(d.n % 8)
		case compressionGroup3:
			if !d.skipEndOfLine() {
				return intact
			}
			relative = d.mixed && d.take(1) == 0
		}
		if relative && d.relativeRow(row, above) || !relative && d.plainRow(row) {
			row, above, intact = above, row, intact+1
		} else if d.compression != compressionGroup3 {
			return intact
		}
		put(y, above)
	}
	return intact
}

// skipEndOfLine reads up to the next one bit that follows at least eleven zeros.
func (d *faxDecoder) skipEndOfLine() (found bool) {
	for zeros := 0; d.past < 4; zeros++ {
		if d.take(1) == 1 {
			if zeros >= 11 {
				return true
			}
			zeros = -1
		}
	}
	return false
}

// run reads the length of a run, paints it from x, and returns its end. It returns -1 if the data is damaged or
// x is already -1.
func (d *faxDecoder) run(row []byte, x int, colour byte) int {
	for x >= 0 {
		index := d.code(d.runs[colour])
		n := max(index, 64*(index-63))
		if index < 0 || x+n > len(row) {
			break
		}
		if x = paint(row, x, x+n, colour); index < 64 {
			return x
		}
	}
	return -1
}

func paint(row []byte, from, to int, colour byte) int {
	for i := from; i < to; i++ {
		row[i] = colour
	}
	return to
}

func (d *faxDecoder) plainRow(row []byte) (ok bool) {
	x := 0
	for colour := byte(0); x >= 0 && x < len(row); colour ^= 1 {
		x = d.run(row, x, colour)
	}
	return x >= 0
}

// relativeRow reads a row that is coded by its differences to the one above (T.4, 4.2.1.3).
func (d *faxDecoder) relativeRow(row, above []byte) (ok bool) {
	next := func(from int, colour byte) int {
		if i := bytes.IndexByte(above[from:], colour); i >= 0 {
			return from + i
		}
		return len(above)
	}
	x, colour := 0, byte(0)
	for first := true; x >= 0 && x < len(row); first = false {
		b1 := 0 // before the first pixel, there is an imaginary white one
		if !first {
			b1 = next(x, colour)
		}
		b1 = next(b1, colour^1)
		switch mode := d.code(d.modes); mode {
		case -1:
			return false
		case modePass:
			x = paint(row, x, next(b1, colour), colour)
		case modeHorizontal:
			x = d.run(row, d.run(row, x, colour), colour^1)
		default:
			a1 := b1 + mode - 3
			if a1 < x || a1 > len(row) {
				return false
			}
			x, colour = paint(row, x, a1, colour), colour^1
		}
	}
	return x >= 0
}

// planFax holds the page with one bit for each pixel.
func planFax(s *source, t tags, l tiffLayout, edge int) plan {
	stride := ceilDiv(l.w, 8)
	shades := [2]byte{0xff, 0}
	if t.get(tagPhotometric) == photometricBlackIsZero {
		shades = [2]byte{0, 0xff}
	}
	return plan{memory: int64(stride*l.h+2*l.partW) + l.memory() + shrinkMemory(l.w, l.h, edge), decode: func() (raster, error) {
		page, d, intact, all := make([]byte, stride*l.h), newFaxDecoder(t), 0, 0
		for p := range l.parts(s, t) {
			all += p.h
			intact += d.decode(p.data, l.partW, p.h, func(y int, row []byte) {
				for i, v := range row[:p.w] {
					page[(p.y+y)*stride+(p.x+i)/8] |= v << ((p.x + i) % 8)
				}
			})
		}
		if 2*intact < all || s.ctx.Err() != nil {
			return raster{}, errDamaged
		}
		return raster{l.w, l.h, func(y int, rgb []byte) {
			row := page[y*stride:]
			for x := range l.w {
				v := shades[row[x/8]>>(x%8)&1]
				rgb[3*x], rgb[3*x+1], rgb[3*x+2] = v, v, v
			}
		}}, nil
	}}
}
