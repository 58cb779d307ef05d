package thumbnail

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"image"
	"image/color"
	"image/gif"
	"image/png"
	"io"

	"golang.org/x/image/bmp"
	"golang.org/x/image/tiff"
	"golang.org/x/image/webp"
)

// plan is how a picture will be decoded. Making it reads headers only.
type plan struct {
	memory      int64 // bytes that decoding and scaling allocate, at most
	orientation orientation
	decode      func() (raster, error)
}

var errFormat = errors.New("the file is not a JPEG, PNG, GIF, WebP, BMP or TIFF picture")

// planFor finds a way to decode a picture for a rendition with a longer side of edge, in at most memory bytes.
func planFor(s *source, edge int, memory int64) (p plan, err error) {
	var head [32]byte
	if n, _ := s.ReadAt(head[:], 0); n < 16 {
		return p, errFormat
	}
	switch magic := string(head[:]); {
	case magic[:3] == "\xff\xd8\xff":
		p, err = planJPEG(s, edge, memory)
	case magic[:4] == "\x89PNG":
		p, err = planWhole(s, edge, png.DecodeConfig, png.Decode, func(c image.Config) int64 {
			return pixels(c) * pixelSize(c) * int64(1+min(head[28], 1)) // interlaced passes are decoded apart
		})
	case magic[:4] == "GIF8":
		p, err = planWhole(s, edge, gif.DecodeConfig, gif.Decode, func(c image.Config) int64 { return 2 * pixels(c) })
	case magic[:2] == "BM":
		p, err = planWhole(s, edge, bmp.DecodeConfig, bmp.Decode, func(c image.Config) int64 { return 4 * pixels(c) })
	case magic[:4] == "RIFF" && magic[8:12] == "WEBP":
		p, err = planWhole(s, edge, webp.DecodeConfig, webp.Decode, func(c image.Config) int64 { return webpMemory(s, c) })
	case magic[:4] == "II*\x00" || magic[:4] == "MM\x00*":
		tags, _ := readTags(s)
		p, err = planWhole(s, edge, tiff.DecodeConfig, tiff.Decode, func(c image.Config) int64 { return tiffMemory(tags, c, s.size) })
		p.orientation = tags.orientation()
	default:
		err = errFormat
	}
	if err == nil && p.memory > memory {
		err = fmt.Errorf("the picture needs %d MiB to decode, and memory.limit leaves %d MiB for that", (p.memory+1<<20-1)>>20, memory>>20)
	}
	return p, err
}

func checkDimensions(w, h int) error {
	if w < 1 || h < 1 || w > maxEdge || h > maxEdge || int64(w)*int64(h) > maxPixels {
		return fmt.Errorf("a picture of %d × %d pixels is beyond the limits", w, h)
	}
	return nil
}

// planWhole plans for a decoder that holds the whole picture. cost is the bytes that it allocates.
func planWhole(s *source, edge int, config func(io.Reader) (image.Config, error), decode func(io.Reader) (image.Image, error), cost func(image.Config) int64) (plan, error) {
	s.seek(0)
	c, err := config(s)
	if err == nil {
		err = checkDimensions(c.Width, c.Height)
	}
	if err != nil {
		return plan{}, err
	}
	return plan{memory: cost(c) + shrinkMemory(c.Width, c.Height, edge), decode: func() (raster, error) {
		s.seek(0)
		m, err := decode(s)
		if err != nil {
			return raster{}, err
		}
		return rasterOf(m)
	}}, nil
}

func pixels(c image.Config) int64 { return int64(c.Width) * int64(c.Height) }

// pixelSize is in bytes. Grey counts as colour, which it becomes if it has transparency.
func pixelSize(c image.Config) int64 {
	if _, ok := c.ColorModel.(color.Palette); ok {
		return 1
	}
	if m := c.ColorModel; m == color.RGBA64Model || m == color.NRGBA64Model || m == color.Gray16Model {
		return 8
	}
	return 4
}

// webpMemory depends on whether anything is coded losslessly, as transparency is. The header does not tell how many
// prefix codes that has, and a few bytes can describe a large one, so the most that the decoder accepts is assumed.
func webpMemory(s *source, c image.Config) int64 {
	const maxGroups, groupSize = 2600, 52 << 10
	var chunk [8]byte
	for off := int64(12); ; {
		if _, err := s.ReadAt(chunk[:], off); err != nil || string(chunk[:4]) == "ALPH" || string(chunk[:4]) == "VP8L" {
			tiles := int64((c.Width+3)/4) * int64((c.Height+3)/4)
			return 8*pixels(c) + min(tiles, maxGroups)*groupSize + s.size
		}
		size := int64(binary.LittleEndian.Uint32(chunk[4:]))
		if bytes.HasPrefix(chunk[:], []byte("VP8 ")) { // the decoder allocates what the chunk claims to have
			return 2*int64(c.Width+16)*int64(c.Height+16) + 2*size
		}
		off += 8 + size + size&1
	}
}

// tiffMemory is the picture, the table of its strips or tiles, and one of these in a growing buffer.
func tiffMemory(t tags, c image.Config, fileSize int64) int64 {
	w, h := int64(c.Width), int64(c.Height)
	part, parts := w*t.upTo(tagRowsPerStrip, h), h
	if _, tiled := t[tagTileWidth]; tiled {
		part = max(part, t.upTo(tagTileWidth, max(w+16, 1024))*t.upTo(tagTileLength, max(h+16, 1024)))
		parts = max(h, (w/8+1)*(h/8+1))
	}
	buffer := 3 * 8 * part
	if t[tagCompression] == 1 { // none: it is read 10 MiB at a time
		buffer = min(buffer, 3*fileSize+10<<20)
	}
	return pixels(c)*pixelSize(c) + 32*parts + buffer
}

// rasterOf shows a picture on white.
func rasterOf(m image.Image) (raster, error) {
	direct, ok := m.(image.RGBA64Image)
	b := m.Bounds()
	if !ok || b.Empty() {
		return raster{}, errDamaged
	}
	return raster{b.Dx(), b.Dy(), func(y int, rgb []byte) {
		for x := range b.Dx() {
			c := direct.RGBA64At(b.Min.X+x, b.Min.Y+y)
			rest := 0xffff - c.A
			rgb[3*x], rgb[3*x+1], rgb[3*x+2] = byte((c.R+rest)>>8), byte((c.G+rest)>>8), byte((c.B+rest)>>8)
		}
	}}, nil
}
