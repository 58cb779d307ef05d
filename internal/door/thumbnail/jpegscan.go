package thumbnail

import (
	"math"
	"slices"
)

// scaled holds the tables for decoding blocks to k × k samples.
type scaled struct {
	k      int
	slot   [64]int // by position in zigzag order: the index among the k × k coefficients; -1: it is dropped
	zigzag [64]int // the reverse
	cos    [8][8]float32
}

func scaleTo(k int) scaled {
	s := scaled{k: k}
	z := 0
	for diagonal := range 15 {
		for i := max(0, diagonal-7); i <= min(diagonal, 7); i++ {
			u, v := i, diagonal-i
			if diagonal%2 == 1 {
				u, v = v, u
			}
			if s.slot[z] = -1; u < k && v < k {
				s.slot[z], s.zigzag[v*k+u] = v*k+u, z
			}
			z++
		}
	}
	for x := range k {
		s.cos[x][0] = math.Sqrt2 / 4
		for u := 1; u < k; u++ {
			s.cos[x][u] = float32(math.Cos(float64((2*x+1)*u)*math.Pi/float64(2*k)) / 2)
		}
	}
	return s
}

// inverse computes the samples of a block by the inverse DCT (A.3.3, with k points instead of 8).
func (d *jpegDecoder) inverse(c *component, block int, low []int16) {
	k, quant := d.k, &d.quant[c.quant]
	var rows [8][8]float32
	for i, coefficient := range low {
		if coefficient == 0 {
			continue
		}
		f, row, u := float32(coefficient)*float32(quant[d.zigzag[i]]), &rows[i/k], i%k
		for x := range k {
			row[x] += f * d.cos[x][u]
		}
	}
	for y := range k {
		out := c.plane[((block/c.stride*k+y)*c.stride+block%c.stride)*k:][:k]
		for x := range out {
			sum := float32(128.5)
			for v := range k {
				sum += rows[v][x] * d.cos[y][v]
			}
			out[x] = byte(min(max(sum, 0), 255))
		}
	}
}

// jpegScan is one pass over the blocks of some components.
type jpegScan struct {
	*jpegDecoder
	of          []*component
	first, last int  // of the coefficients, in zigzag order
	shift       uint // Al, the point transform: the lowest bit that the scan codes
	refines     bool // Ah is not 0: the scan adds that bit to the results of earlier scans
	endOfBands  int32
}

// scan decodes the scan whose header is in d.segment.
func (d *jpegDecoder) scan() error {
	b, s := d.segment, jpegScan{jpegDecoder: d}
	if len(b) < 6 || len(b) != 4+2*int(b[0]) || int(b[0]) > len(d.components) {
		return errDamaged
	}
	for p := range slices.Chunk(b[1:len(b)-3], 2) {
		i := slices.IndexFunc(d.components, func(c component) bool { return c.id == p[0] })
		if i < 0 || p[1]>>4 > 3 || p[1]&15 > 3 {
			return errDamaged
		}
		c := &d.components[i]
		c.dc, c.ac, c.predictor = &d.huffman[0][p[1]>>4], &d.huffman[1][p[1]&15], 0
		s.of = append(s.of, c)
	}
	if b = b[len(b)-3:]; d.progressive {
		s.first, s.last, s.refines, s.shift = int(b[0]), int(b[1]), b[2]>>4 != 0, uint(b[2]&15)
	}
	if s.first > s.last || s.last > 63 || s.first > 0 && len(s.of) > 1 {
		return errDamaged
	}
	if s.first > 0 && d.k == 1 { // nextScan skips the data
		return nil
	}
	for _, c := range s.of {
		c.seen = c.seen || s.first == 0 && s.shift <= 1
	}
	return s.run()
}

func (s *jpegScan) run() error {
	across, down := s.across, s.down
	if c := s.of[0]; len(s.of) == 1 {
		across, down = ceilDiv(s.w*c.h, 8*s.hMax), ceilDiv(s.h*c.v, 8*s.vMax)
	}
	for i := range across * down {
		if s.restart > 0 && i > 0 && i%s.restart == 0 && !s.restarted() {
			return errDamaged
		}
		if s.unit(i%across, i/across); s.failed() || i%across == 0 && s.s.ctx.Err() != nil {
			return errDamaged
		}
		if i == across*down/2 && s.first == 0 && s.of[0] == &s.components[0] {
			s.usable = true
		}
	}
	return nil
}

func (s *jpegScan) restarted() bool {
	s.endOfBands = 0
	for _, c := range s.of {
		c.predictor = 0
	}
	marker, err := s.nextMarker()
	return err == nil && marker >= markerRST0 && marker <= markerRST7
}

// unit decodes one MCU.
func (s *jpegScan) unit(x, y int) {
	if c := s.of[0]; len(s.of) == 1 {
		s.block(c, y*c.stride+x)
		return
	}
	for _, c := range s.of {
		for i := range c.h * c.v {
			s.block(c, (y*c.v+i/c.h)*c.stride+x*c.h+i%c.h)
		}
	}
}

func (s *jpegScan) block(c *component, block int) {
	n := s.k * s.k
	if !s.progressive {
		var low [64]int16
		s.sequential(c, &low)
		s.inverse(c, block, low[:n])
		return
	}
	switch low := c.low[block*n:][:n]; {
	case s.first == 0 && s.refines:
		low[0] |= int16(s.take(1) << s.shift)
	case s.first == 0:
		low[0] = int16(s.nextDC(c) << s.shift)
	case s.refines:
		s.refineBand(c, low, &c.nonzero[block])
	default:
		s.firstBand(c, low, &c.nonzero[block])
	}
}

func (s *jpegScan) nextDC(c *component) int32 {
	_, size := s.symbol(c.dc)
	c.predictor += s.signed(size)
	return c.predictor
}

// sequential reads all coefficients of a block (F.2.2).
func (s *jpegScan) sequential(c *component, low *[64]int16) {
	low[0] = int16(s.nextDC(c))
	for z := 1; z < 64; z++ {
		run, size := s.symbol(c.ac)
		if z += run; size == 0 && run < 15 || z > 63 {
			return
		}
		if v := s.signed(size); s.slot[z] >= 0 {
			low[s.slot[z]] = int16(v)
		}
	}
}

// set stores a coefficient. It also marks a dropped one as nonzero, which later scans need in order to parse
// their data.
func (s *jpegScan) set(low []int16, nonzero *uint64, z int, v int32) {
	if z > s.last {
		return
	}
	if *nonzero |= 1 << z; s.slot[z] >= 0 {
		low[s.slot[z]] = int16(v << s.shift)
	}
}

// firstBand reads the upper bits of some coefficients of a block (G.1.2.2).
func (s *jpegScan) firstBand(c *component, low []int16, nonzero *uint64) {
	for z := s.first; z <= s.last && s.endOfBands == 0; z++ {
		run, size := s.symbol(c.ac)
		switch z += run; {
		case size > 0:
			s.set(low, nonzero, z, s.signed(size))
		case run < 15:
			s.endOfBands = 1<<run + s.take(uint(run))
		}
	}
	s.endOfBands = max(s.endOfBands-1, 0)
}

// refineBand reads one more bit of each coefficient in the band (G.1.2.3).
func (s *jpegScan) refineBand(c *component, low []int16, nonzero *uint64) {
	z := s.first
	for ; z <= s.last && s.endOfBands == 0; z++ {
		run, size := s.symbol(c.ac)
		if size == 0 && run < 15 {
			s.endOfBands = 1<<run + s.take(uint(run))
			break
		}
		var v int32
		if size > 0 {
			v = 2*s.take(1) - 1
		}
		if z = s.correct(low, *nonzero, z, run); v != 0 {
			s.set(low, nonzero, z, v)
		}
	}
	if s.endOfBands > 0 {
		s.correct(low, *nonzero, z, 64)
		s.endOfBands--
	}
}

// correct advances from position z past the given number of zero coefficients, and reads a correction bit for
// each nonzero one on the way. It returns the position of the next zero.
func (s *jpegScan) correct(low []int16, nonzero uint64, z, zeros int) int {
	for ; z <= s.last; z++ {
		if nonzero>>z == 0 {
			return z + zeros
		}
		if nonzero>>z&1 == 0 {
			if zeros--; zeros < 0 {
				break
			}
		} else if i := s.slot[z]; s.take(1) == 1 && i >= 0 {
			low[i] += min(max(low[i], -1), 1) << s.shift
		}
	}
	return z
}
