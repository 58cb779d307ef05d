package thumbnail

import (
	"bytes"
	"encoding/binary"
	"io"
)

// The tags of TIFF 6.0 and Exif 2.3 that are used here.
const (
	tagCompression     = 259
	tagOrientation     = 274
	tagRowsPerStrip    = 278
	tagTileWidth       = 322
	tagTileLength      = 323
	tagThumbnailOffset = 513
	tagThumbnailLength = 514
)

// tags are the entries of an image file directory. A value that is not one SHORT or LONG is 0.
type tags map[uint16]uint32

// upTo is the value of a tag, or most if that is less or the value is unknown.
func (t tags) upTo(tag uint16, most int64) int64 {
	if t[tag] == 0 {
		return most
	}
	return min(int64(t[tag]), most)
}

func (t tags) orientation() orientation {
	if v := t[tagOrientation]; v >= 1 && v <= 8 {
		return orientation(v)
	}
	return upright
}

// readTags reads the first two directories of a TIFF structure. In Exif, the second describes the thumbnail. What
// cannot be read is left out.
func readTags(r io.ReaderAt) (first, second tags) {
	var head [8]byte
	if _, err := r.ReadAt(head[:], 0); err != nil {
		return nil, nil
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
	const short, long = 3, 4
	var b [12]byte
	if _, err := r.ReadAt(b[:2], off); err != nil {
		return nil, 0
	}
	t, off = tags{}, off+2
	for range order.Uint16(b[:]) {
		if _, err := r.ReadAt(b[:], off); err != nil {
			return t, 0
		}
		off += int64(len(b))
		tag, kind, single := order.Uint16(b[:]), order.Uint16(b[2:]), order.Uint32(b[4:]) == 1
		switch {
		case tag > tagThumbnailLength:
		case single && kind == short:
			t[tag] = uint32(order.Uint16(b[8:]))
		case single && kind == long:
			t[tag] = order.Uint32(b[8:])
		default:
			t[tag] = 0
		}
	}
	if _, err := r.ReadAt(b[:4], off); err != nil {
		return t, 0
	}
	return t, int64(order.Uint32(b[:]))
}

// readExif returns the orientation in an Exif block, and its JPEG thumbnail or nil.
func readExif(block []byte) (orientation, []byte) {
	first, second := readTags(bytes.NewReader(block))
	off, n := int64(second[tagThumbnailOffset]), int64(second[tagThumbnailLength])
	if n == 0 || off+n > int64(len(block)) {
		return first.orientation(), nil
	}
	return first.orientation(), block[off : off+n]
}
