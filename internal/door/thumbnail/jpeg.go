package thumbnail

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"image"
	"image/color"
	"image/jpeg"
	"io"
	"slices"
)

// JPEG (ITU-T T.81) has a decoder of its own here. That of the standard library holds every pixel, and for a
// progressive picture every coefficient: 75 MiB and 360 MiB for 50 megapixels. This one keeps the k × k lowest
// frequencies of each block of 8 × 8, which are the picture at k/8 of its size.

// The markers.
const (
	markerSOF0  = 0xc0 // baseline
	markerSOF1  = 0xc1 // extended
	markerSOF2  = 0xc2 // progressive
	markerDHT   = 0xc4
	markerSOF15 = 0xcf
	markerRST0  = 0xd0
	markerRST7  = 0xd7
	markerSOI   = 0xd8
	markerEOI   = 0xd9
	markerSOS   = 0xda
	markerDQT   = 0xdb
	markerDRI   = 0xdd
	markerAPP1  = 0xe1
	markerAPP14 = 0xee
)

// maxScans bounds the passes over a picture. Encoders write about ten.
const maxScans = 64

var (
	errDamaged = errors.New("the picture is damaged or incomplete")
	errVariant = errors.New("JPEG with 12 bits, arithmetic coding or lossless coding is not supported")
)

// jpegDecoder is the state of one picture.
type jpegDecoder struct {
	bits
	segment []byte // the last one read

	w, h        int
	progressive bool
	components  []component
	hMax, vMax  int // the largest sampling factors
	across      int // MCUs
	down        int
	restart     int // MCUs between restart markers; 0: none
	quant       [4][64]uint16
	huffman     [2][4]huffman // DC and AC
	transform   int           // of Adobe's marker; -1: there is none

	orientation orientation // 0: no Exif yet
	thumbnail   []byte

	usable  bool // half of the first channel has been decoded, at least roughly
	partial bool // the data ended early, or is damaged

	scaled
}

// component is one channel of a picture.
type component struct {
	id, quant byte
	h, v      int     // sampling factors
	stride    int     // blocks in a row
	plane     []byte  // k × k samples for each block
	low       []int16 // progressive: k × k coefficients for each block
	nonzero   []uint64
	seen      bool // a scan has given it its DC coefficients, but for the last bit

	dc, ac    *huffman // of the current scan
	predictor int32
}

// planJPEG takes the Exif thumbnail if it is large enough. Otherwise it decodes at the least scale that gives nearly
// edge pixels, or at a smaller one if memory is short.
func planJPEG(s *source, edge int, memory int64) (plan, error) {
	d, err := readJPEGHeader(s)
	if err != nil {
		return plan{}, err
	}
	if r, ok := d.embedded(edge); ok {
		return plan{shrinkMemory(r.w, r.h, edge), d.orientation, func() (raster, error) { return r, nil }}, nil
	}
	k := d.scaleFor(edge)
	for k > 1 && d.memory(k, edge) > memory {
		k--
	}
	return plan{d.memory(k, edge), d.orientation, func() (raster, error) { return d.decode(k) }}, nil
}

func (d *jpegDecoder) scaleFor(edge int) int {
	long := max(d.w, d.h)
	return min((8*edge*9/10+long-1)/long, 8)
}

// embedded decodes the Exif thumbnail if it has three quarters of edge and the shape of the picture. One of another
// shape has black bars, or was made before the picture was cropped.
func (d *jpegDecoder) embedded(edge int) (raster, bool) {
	const maxSide = 1024 // its memory is not reserved
	t, err := readJPEGHeader(inMemory(d.s.ctx, d.thumbnail))
	if err != nil || max(t.w, t.h) < edge*3/4 || max(t.w, t.h) > maxSide {
		return raster{}, false
	}
	if a, b := t.w*d.h, t.h*d.w; 50*max(a-b, b-a) > a {
		return raster{}, false
	}
	r, err := t.decode(t.scaleFor(edge))
	return r, err == nil && !t.partial
}

// memory is the bytes for decoding at k/8.
func (d *jpegDecoder) memory(k, edge int) int64 {
	perBlock := k * k
	if d.progressive {
		perBlock += 2 * k * k
	}
	if d.progressive && k > 1 {
		perBlock += 8
	}
	total := shrinkMemory(ceilDiv(d.w*k, 8), ceilDiv(d.h*k, 8), edge)
	for i := range d.components {
		total += int64(d.blocks(&d.components[i])) * int64(perBlock)
	}
	return total
}

func (d *jpegDecoder) blocks(c *component) int { return c.stride * d.down * c.v }

func ceilDiv(a, b int) int { return (a + b - 1) / b }

// readJPEGHeader reads up to the header of the first scan.
func readJPEGHeader(s *source) (*jpegDecoder, error) {
	d := &jpegDecoder{bits: bits{s: s}, transform: -1}
	s.seek(0)
	more, err := d.nextScan()
	if err == nil && (!more || d.components == nil) {
		err = errDamaged
	}
	if err == nil && d.huffman == [2][4]huffman{} {
		d.huffman = standardTables(s.ctx)
	}
	return d, err
}

// standardTables are the Huffman tables of annex K, which webcams and Motion JPEG leave out of their pictures. The
// standard library's encoder writes them.
func standardTables(ctx context.Context) [2][4]huffman {
	var b bytes.Buffer
	_ = jpeg.Encode(&b, image.NewRGBA(image.Rect(0, 0, 1, 1)), nil) // into memory
	d := jpegDecoder{bits: bits{s: inMemory(ctx, b.Bytes())}}
	_, _ = d.nextScan()
	return d.huffman
}

// nextScan reads segments until d.segment is the header of a scan, or the picture ends.
func (d *jpegDecoder) nextScan() (found bool, err error) {
	for {
		marker, err := d.nextMarker()
		switch {
		case err != nil:
			return false, errDamaged
		case marker == markerEOI:
			return false, nil
		case marker >= markerRST0 && marker <= markerSOI: // they have no length
			continue
		}
		if err := d.readSegment(marker); err != nil || marker == markerSOS {
			return err == nil, err
		}
	}
}

func (d *jpegDecoder) readSegment(marker byte) error {
	var length [2]byte
	_, err := io.ReadFull(d.s, length[:])
	n := int(binary.BigEndian.Uint16(length[:])) - len(length)
	if err != nil || n < 0 {
		return errDamaged
	}
	d.segment = slices.Grow(d.segment[:0], n)[:n]
	b := d.segment
	if _, err := io.ReadFull(d.s, b); err != nil {
		return errDamaged
	}
	switch {
	case marker == markerSOF0 || marker == markerSOF1 || marker == markerSOF2:
		d.progressive = marker == markerSOF2
		return d.readFrame(b)
	case marker == markerDHT:
		return d.readHuffman(b)
	case marker > markerSOF2 && marker <= markerSOF15:
		return errVariant
	case marker == markerDQT:
		return d.readQuant(b)
	case marker == markerDRI && n == 2:
		d.restart = int(binary.BigEndian.Uint16(b))
	case marker == markerAPP1 && d.orientation == 0 && bytes.HasPrefix(b, []byte("Exif\x00\x00")):
		d.orientation, d.thumbnail = readExif(bytes.Clone(b[6:]))
	case marker == markerAPP14 && n >= 12 && bytes.HasPrefix(b, []byte("Adobe")):
		d.transform = int(b[11])
	}
	return nil
}

func (d *jpegDecoder) readFrame(b []byte) error {
	if d.components != nil || len(b) < 6 || len(b) != 6+3*int(b[5]) || b[5] != 1 && b[5] != 3 && b[5] != 4 {
		return errDamaged
	}
	if b[0] != 8 {
		return errVariant
	}
	d.h, d.w = int(binary.BigEndian.Uint16(b[1:])), int(binary.BigEndian.Uint16(b[3:]))
	for p := range slices.Chunk(b[6:], 3) {
		c := component{id: p[0], h: int(p[1] >> 4), v: int(p[1] & 15), quant: p[2]}
		if c.h < 1 || c.h > 4 || c.v < 1 || c.v > 4 || c.quant > 3 {
			return errDamaged
		}
		if b[5] == 1 { // alone, it is not interleaved (A.2.2)
			c.h, c.v = 1, 1
		}
		d.components, d.hMax, d.vMax = append(d.components, c), max(d.hMax, c.h), max(d.vMax, c.v)
	}
	d.across, d.down = ceilDiv(d.w, 8*d.hMax), ceilDiv(d.h, 8*d.vMax)
	for i := range d.components {
		d.components[i].stride = d.across * d.components[i].h
	}
	return checkDimensions(d.w, d.h)
}

func (d *jpegDecoder) readQuant(b []byte) error {
	for len(b) > 0 {
		width, id := 1+int(b[0]>>4), b[0]&15
		if width > 2 || id > 3 || len(b) < 1+64*width {
			return errDamaged
		}
		for z := range 64 {
			if d.quant[id][z] = uint16(b[1+z]); width == 2 {
				d.quant[id][z] = binary.BigEndian.Uint16(b[1+2*z:])
			}
		}
		b = b[1+64*width:]
	}
	return nil
}

func (d *jpegDecoder) readHuffman(b []byte) error {
	for len(b) > 0 {
		if len(b) < 17 || b[0]>>4 > 1 || b[0]&15 > 3 {
			return errDamaged
		}
		end := 17
		for _, n := range b[1:17] {
			end += int(n)
		}
		if end > len(b) || !d.huffman[b[0]>>4][b[0]&15].build(b[1:17], b[17:end]) {
			return errDamaged
		}
		b = b[end:]
	}
	return nil
}

// decode reads the scans, from the header of the first, for a picture at k/8. If the data ends early, the rest is
// grey or lacks detail, as in other viewers.
func (d *jpegDecoder) decode(k int) (raster, error) {
	d.scaled = scaleTo(k)
	for i := range d.components {
		c := &d.components[i]
		if c.plane = bytes.Repeat([]byte{128}, d.blocks(c)*k*k); d.progressive {
			c.low = make([]int16, d.blocks(c)*k*k)
		}
		if d.progressive && k > 1 {
			c.nonzero = make([]uint64, d.blocks(c))
		}
	}
	for scans, more := 0, true; more; scans++ {
		err := d.scan()
		// The rest of the file is not read if it cannot add anything.
		if more = d.progressive && k > 1 || slices.ContainsFunc(d.components, func(c component) bool { return !c.seen }); err == nil && more {
			more, err = d.nextScan()
		}
		if d.partial = errors.Is(err, errDamaged) && d.usable && d.s.ctx.Err() == nil; d.partial {
			break
		}
		if err != nil || scans == maxScans {
			return raster{}, cmp.Or(err, errDamaged)
		}
	}
	for i := range d.components {
		c := &d.components[i]
		for block := range len(c.low) / (k * k) {
			d.inverse(c, block, c.low[block*k*k:][:k*k])
		}
	}
	return raster{ceilDiv(d.w*k, 8), ceilDiv(d.h*k, 8), d.row}, nil
}

// invert negates the decoded samples. In a JPEG file 0 is black, or all ink; in a TIFF it may be white.
func (d *jpegDecoder) invert() {
	for i := range d.components {
		plane := d.components[i].plane
		for n, v := range plane {
			plane[n] = ^v
		}
	}
}

// row converts a row of the planes to RGB.
func (d *jpegDecoder) row(y int, rgb []byte) {
	var rows [4][]byte
	cs := d.components
	for i := range cs {
		rows[i] = cs[i].plane[y*cs[i].v/d.vMax*cs[i].stride*d.k:]
	}
	plain := d.transform == 0 || d.transform < 0 && (len(cs) == 4 || len(cs) == 3 && cs[0].id == 'R' && cs[1].id == 'G')
	for x := range len(rgb) / 3 {
		var v [4]byte
		for i := range cs {
			v[i] = rows[i][x*cs[i].h/d.hMax]
		}
		switch {
		case len(cs) == 1:
			v[1], v[2] = v[0], v[0]
		case !plain:
			v[0], v[1], v[2] = color.YCbCrToRGB(v[0], v[1], v[2])
		}
		if len(cs) == 4 { // Adobe stores inks inverted, but for the three that it has transformed
			if plain {
				v[0], v[1], v[2] = ^v[0], ^v[1], ^v[2]
			}
			v[0], v[1], v[2] = color.CMYKToRGB(v[0], v[1], v[2], ^v[3])
		}
		copy(rgb[3*x:], v[:3])
	}
}
