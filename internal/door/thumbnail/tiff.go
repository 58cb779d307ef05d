package thumbnail

import (
	"bufio"
	"bytes"
	"cmp"
	"image"
	"io"
	"iter"
	mathbits "math/bits"
	"slices"

	"golang.org/x/image/tiff"
)

// The values of tagCompression that are told apart here.
const (
	compressionNone    = 1
	compressionHuffman = 2
	compressionGroup3  = 3
	compressionGroup4  = 4
	compressionOldJPEG = 6
	compressionJPEG    = 7
)

// The values of tagPhotometric that are told apart here.
const (
	photometricWhiteIsZero = 0
	photometricBlackIsZero = 1
	photometricRGB         = 2
	photometricCMYK        = 5
)

// planTIFF plans for the first page.
func planTIFF(s *source, edge int, memory int64) (p plan, err error) {
	t, _ := readTags(s)
	l, err := layoutOf(t)
	if err != nil {
		return p, err
	}
	fallback := func(err error) error {
		return &fallbackError{err, "tiff", t.orientation(), t.get(tagExtraSamples) == 0}
	}
	if t.get(tagPlanar) == 2 && t.get(tagSamplesPerPixel) > 1 {
		return p, fallback(tiff.UnsupportedError("colours in separate planes"))
	}
	switch t.get(tagCompression) {
	case compressionHuffman, compressionGroup3, compressionGroup4:
		p = planFax(s, t, l, edge)
	case compressionOldJPEG: // scanners that still write it store one whole JPEG
		off := cmp.Or(t.get(tagThumbnailOffset), t.get(tagStripOffsets))
		p, err = planEmbedded(s, nil, off, s.size-off, func(whole *source) (plan, error) { return planJPEG(whole, edge, memory) })
	case compressionJPEG:
		p = planTIFFJPEG(s, t, l, edge)
	default:
		decode, list := tiff.Decode, int64(0)
		if t.get(tagFillOrder) == 2 {
			list = 16 * l.memory() // of the parts, while it grows
			decode = func(io.Reader) (image.Image, error) {
				return tiff.Decode(io.NewSectionReader(reversedParts{s, slices.SortedFunc(l.parts(s, t), byOffset)}, 0, s.size))
			}
		}
		p, err = planWhole(s, edge, tiff.DecodeConfig, decode, func(c image.Config) int64 { return list + tiffMemory(t, c, s.size) })
		if err != nil { // x/image also calls malformed what it does not know, such as a film scanner's infrared channel
			err = fallback(err)
		}
	}
	p.orientation = t.orientation()
	// At standard resolution, a fax's pixels are twice as high as they are wide.
	dpi := func(tag uint16) int64 { return t.get(tag) / cmp.Or(t.at(tag, 1), 1) }
	if x, y, flat := dpi(tagXResolution), dpi(tagYResolution), p.decode; y > 0 && (x+y/2)/y == 2 {
		p.memory += max(0, shrinkMemory(l.w, 2*l.h, edge)-shrinkMemory(l.w, l.h, edge))
		p.decode = func() (raster, error) {
			r, err := flat()
			return raster{r.w, 2 * r.h, func(y int, rgb []byte) { r.row(y/2, rgb) }}, err
		}
	}
	return p, err
}

// tiffMemory returns the bytes that x/image's decoder allocates: the picture, the table of its strips or tiles,
// and a growing buffer for one of them.
func tiffMemory(t tags, c image.Config, fileSize int64) int64 {
	w, h := int64(c.Width), int64(c.Height)
	part, parts := w*t.upTo(tagRowsPerStrip, h), h
	if _, tiled := t.fields[tagTileWidth]; tiled {
		part = max(part, t.upTo(tagTileWidth, max(w+16, 1024))*t.upTo(tagTileLength, max(h+16, 1024)))
		parts = max(h, (w/8+1)*(h/8+1))
	}
	buffer := 3 * 8 * part
	if t.get(tagCompression) == compressionNone { // it is read 10 MiB at a time
		buffer = min(buffer, 3*fileSize+10<<20)
	}
	return pixels(c)*pixelSize(c) + 32*parts + buffer
}

// tiffLayout is how a picture is cut into strips or tiles.
type tiffLayout struct {
	w, h, partW, partH int
	offsets, sizes     uint16 // tags
}

func layoutOf(t tags) (tiffLayout, error) {
	w, h := t.get(tagWidth), t.get(tagLength)
	l := tiffLayout{int(w), int(h), int(w), int(t.upTo(tagRowsPerStrip, h)), tagStripOffsets, tagStripByteCounts}
	if t.get(tagTileWidth) != 0 {
		l.partW, l.partH, l.offsets, l.sizes = int(t.get(tagTileWidth)), int(t.get(tagTileLength)), tagTileOffsets, tagTileByteCounts
	}
	if w == 0 { // the directory is often at the end
		return l, errDamaged
	}
	return l, cmp.Or(checkDimensions(l.w, l.h), checkDimensions(l.partW, l.partH))
}

func (l tiffLayout) count() int { return ceilDiv(l.w, l.partW) * ceilDiv(l.h, l.partH) }

// memory returns the bytes that the method parts allocates.
func (l tiffLayout) memory() int64 { return 16 * int64(l.count()) }

// tiffPart is a strip or tile. Its rectangle is cut to the picture.
type tiffPart struct {
	x, y, w, h int
	off, size  int64
	data       *bufio.Reader
}

// parts yields the strips or tiles in order. It stops early when s.ctx ends.
func (l tiffLayout) parts(s *source, t tags) iter.Seq[tiffPart] {
	return func(yield func(tiffPart) bool) {
		var lists [2][]int64 // read first, so that the window does not jump between them and the data
		for i, tag := range []uint16{l.offsets, l.sizes} {
			lists[i] = make([]int64, l.count())
			for n := range lists[i] {
				lists[i][n] = t.at(tag, int64(n))
			}
		}
		across, data := ceilDiv(l.w, l.partW), bufio.NewReader(nil)
		for i, off := range lists[0] {
			x, y, size := i%across*l.partW, i/across*l.partH, max(0, min(lists[1][i], s.size-off))
			data.Reset(io.NewSectionReader(s, off, size))
			if s.ctx.Err() != nil || !yield(tiffPart{x, y, min(l.partW, l.w-x), min(l.partH, l.h-y), off, size, data}) {
				return
			}
		}
	}
}

func byOffset(a, b tiffPart) int { return cmp.Compare(a.off, b.off) }

// reversedParts reads a TIFF file with the bits of each byte reversed inside its strips or tiles. This
// implements FillOrder 2, which x/image ignores.
type reversedParts struct {
	s     *source
	parts []tiffPart // by offset
}

// ReadAt implements io.ReaderAt.
func (r reversedParts) ReadAt(b []byte, off int64) (int, error) {
	n, err := r.s.ReadAt(b, off)
	i, _ := slices.BinarySearchFunc(r.parts, tiffPart{off: off + 1}, byOffset)
	at, end := off, off+int64(n)
	for _, p := range r.parts[max(i-1, 0):] {
		if at >= end {
			break
		}
		for at = max(at, p.off); at < min(end, p.off+p.size); at++ {
			b[at-off] = mathbits.Reverse8(b[at-off])
		}
	}
	return n, err
}

// planTIFFJPEG plans for a JPEG-compressed TIFF, as scanners write. Each strip or tile is a JPEG stream, and
// their common tables may be stored once in JPEGTables.
func planTIFFJPEG(s *source, t tags, l tiffLayout, edge int) plan {
	const maxTables = 1 << 16
	k := (&jpegDecoder{w: l.w, h: l.h}).scaleFor(edge)
	scale := func(n int) int { return ceilDiv(n*k, 8) }
	w, h := scale(l.w), scale(l.h)
	perPart := 12*int64(scale(l.partW+32))*int64(scale(l.partH+32)) + shrinkMemory(scale(l.partW), scale(l.partH), 1)
	return plan{memory: 3*int64(w)*int64(h) + perPart + l.memory() + shrinkMemory(w, h, edge), decode: func() (raster, error) {
		f := t.fields[tagJPEGTables]
		tables := make([]byte, min(f.count, maxTables))
		_, _ = s.ReadAt(tables, f.off) // without them, decoding fails
		tables = bytes.TrimSuffix(tables, []byte{0xff, markerEOI})
		page, photometric := make([]byte, 3*w*h), t.get(tagPhotometric)
		part := &source{ctx: s.ctx, buf: make([]byte, 0, 4096)}
		var row []byte
		for p := range l.parts(s, t) {
			*part = source{ctx: s.ctx, file: prefixed{tables, s, p.off}, size: int64(len(tables)) + p.size, buf: part.buf[:0]}
			d, err := readJPEGHeader(part)
			if err != nil {
				return raster{}, err
			}
			if d.memory(k, 1) > perPart {
				return raster{}, errDamaged
			}
			if photometric == photometricRGB || photometric == photometricCMYK {
				d.transform = 0
			}
			r, err := d.decode(k)
			if err != nil {
				return raster{}, err
			}
			if photometric == photometricCMYK || photometric == photometricWhiteIsZero && len(d.components) == 1 {
				d.invert()
			}
			row = slices.Grow(row[:0], 3*r.w)[:3*r.w]
			left, top := scale(p.x), scale(p.y)
			for y := range min(r.h, h-top) {
				r.row(y, row)
				copy(page[3*((top+y)*w+left):3*(top+y+1)*w], row)
			}
		}
		return raster{w, h, func(y int, rgb []byte) { copy(rgb, page[3*y*w:]) }}, s.ctx.Err()
	}}
}
