package thumbnail

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"io"
)

// The tags of TIFF 6.0 and Exif 2.3 that are used here.
const (
	tagWidth           = 256
	tagLength          = 257
	tagCompression     = 259
	tagPhotometric     = 262
	tagFillOrder       = 266
	tagStripOffsets    = 273
	tagOrientation     = 274
	tagSamplesPerPixel = 277
	tagRowsPerStrip    = 278
	tagStripByteCounts = 279
	tagXResolution     = 282
	tagYResolution     = 283
	tagPlanar          = 284
	tagT4Options       = 292
	tagTileWidth       = 322
	tagTileLength      = 323
	tagTileOffsets     = 324
	tagTileByteCounts  = 325
	tagExtraSamples    = 338
	tagJPEGTables      = 347
	tagThumbnailOffset = 513
	tagThumbnailLength = 514
)

// tags is a TIFF image file directory (IFD). The zero value has no entries.
type tags struct {
	r      io.ReaderAt
	order  binary.ByteOrder
	fields map[uint16]field
}

// field locates the values of a tag: count values of size bytes each, at off. A RATIONAL counts as two.
type field struct{ off, size, count int64 }

// at returns value i of a tag, or 0 if it is missing or unreadable.
func (t tags) at(tag uint16, i int64) int64 {
	var b [4]byte
	f := t.fields[tag]
	if i >= f.count {
		return 0
	}
	if _, err := t.r.ReadAt(b[:f.size], f.off+i*f.size); err != nil {
		return 0
	}
	switch f.size {
	case 1:
		return int64(b[0])
	case 2:
		return int64(t.order.Uint16(b[:]))
	}
	return int64(t.order.Uint32(b[:]))
}

func (t tags) get(tag uint16) int64 { return t.at(tag, 0) }

// upTo returns the value of a tag, capped at limit. It returns limit if the value is unknown.
func (t tags) upTo(tag uint16, limit int64) int64 {
	return min(cmp.Or(t.get(tag), limit), limit)
}

func (t tags) orientation() orientation {
	if v := t.get(tagOrientation); v >= 1 && v <= 8 {
		return orientation(v)
	}
	return upright
}

// readTags reads the first two directories of a TIFF structure. In Exif, the second describes the thumbnail. What
// cannot be read is left out.
func readTags(r io.ReaderAt) (first, second tags) {
	var head [8]byte
	if _, err := r.ReadAt(head[:], 0); err != nil {
		return first, second
	}
	var order binary.ByteOrder = binary.BigEndian
	if head[0] == 'I' {
		order = binary.LittleEndian
	}
	first, next := readDirectory(r, order, int64(order.Uint32(head[4:])))
	if next != 0 {
		second, _ = readDirectory(r, order, next)
	}
	return first, second
}

func readDirectory(r io.ReaderAt, order binary.ByteOrder, off int64) (t tags, next int64) {
	const kindByte, short, long, rational, undefined = 1, 3, 4, 5, 7
	var b [12]byte
	if _, err := r.ReadAt(b[:2], off); err != nil {
		return t, 0
	}
	t, off = tags{r, order, map[uint16]field{}}, off+2
	for range order.Uint16(b[:]) {
		if _, err := r.ReadAt(b[:], off); err != nil {
			return t, 0
		}
		f := field{off: off + 8, size: 4, count: int64(order.Uint32(b[4:]))}
		switch order.Uint16(b[2:]) {
		case kindByte, undefined:
			f.size = 1
		case short:
			f.size = 2
		case long:
		case rational:
			f.count *= 2
		default:
			f.count = 0
		}
		if f.size*f.count > 4 {
			f.off = int64(order.Uint32(b[8:]))
		}
		if tag := order.Uint16(b[:]); tag <= tagThumbnailLength {
			t.fields[tag] = f
		}
		off += int64(len(b))
	}
	if _, err := r.ReadAt(b[:4], off); err != nil {
		return t, 0
	}
	return t, int64(order.Uint32(b[:]))
}

// readExif returns the orientation in an Exif block, and its JPEG thumbnail or nil.
func readExif(block []byte) (orientation, []byte) {
	first, second := readTags(bytes.NewReader(block))
	off, n := second.get(tagThumbnailOffset), second.get(tagThumbnailLength)
	if n == 0 || off+n > int64(len(block)) {
		return first.orientation(), nil
	}
	return first.orientation(), block[off : off+n]
}

// orientationAt reads the Exif chunk of a PNG or WebP. Some programs begin it with the header that it has in JPEG.
func orientationAt(s *source, off, size int64) orientation {
	var head [6]byte
	if _, err := s.ReadAt(head[:], off); err == nil && string(head[:]) == "Exif\x00\x00" {
		off += int64(len(head))
	}
	first, _ := readTags(io.NewSectionReader(s, off, size))
	return first.orientation()
}

// pngOrientation looks at all chunks, as ImageMagick and others put Exif after the pixels.
func pngOrientation(s *source) orientation {
	var chunk [8]byte
	for off := int64(8); ; {
		if _, err := s.ReadAt(chunk[:], off); err != nil || string(chunk[4:]) == "IEND" {
			return upright
		}
		size := int64(binary.BigEndian.Uint32(chunk[:]))
		if string(chunk[4:]) == "eXIf" {
			return orientationAt(s, off+8, size)
		}
		off += 12 + size
	}
}
