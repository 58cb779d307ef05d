package thumbnail

import (
	"cmp"
	"errors"
	"fmt"
	"image"
	"image/color"
	"image/gif"
	"image/png"
	"io"
	"path"
	"slices"
	"strings"

	"golang.org/x/image/bmp"
)

// plan describes how a picture will be decoded. Planning reads only headers, so that the memory can be reserved
// before decoding starts.
type plan struct {
	memory      int64 // bytes that decoding and scaling allocate, at most
	orientation orientation
	decode      func() (raster, error)
}

var errFormat = errors.New("the file is not a JPEG, PNG, GIF, WebP, BMP, TIFF, HEIC or AVIF picture, or a video")

// IsPicture reports whether a name suggests a picture of a format that can have renditions. Get goes by the content.
func IsPicture(name string) bool {
	return hasExtension(name, ".jpg .jpeg .jfif .png .gif .webp .bmp .tif .tiff .heic .heif .hif .avif")
}

// IsVideo is IsPicture for videos.
func IsVideo(name string) bool {
	return hasExtension(name, ".mp4 .m4v .mov .3gp .3g2 .mkv .webm .avi .mts .m2ts .mpg .mpeg .wmv .flv .ogv")
}

func hasExtension(name, list string) bool {
	return slices.Contains(strings.Fields(list), strings.ToLower(path.Ext(name)))
}

// planFor finds a way to decode a picture for a rendition with a longer side of edge, in at most memory bytes.
func planFor(s *source, edge int, memory int64) (p plan, err error) {
	var head [32]byte
	if n, _ := s.ReadAt(head[:], 0); n < 16 {
		return p, errFormat
	}
	codec := "" // the ffmpeg codec to fall back to, if any
	switch magic := string(head[:]); {
	case magic[:3] == "\xff\xd8\xff":
		p, err = planJPEG(s, edge, memory)
	case magic[:4] == "\x89PNG":
		p, err = planWhole(s, edge, png.DecodeConfig, png.Decode, func(c image.Config) int64 {
			return pixels(c) * pixelSize(c) * int64(1+min(head[28], 1)) // interlaced passes are decoded apart
		})
		codec, p.orientation = "png", pngOrientation(s)
	case magic[:4] == "GIF8":
		p, err = planWhole(s, edge, gif.DecodeConfig, gif.Decode, func(c image.Config) int64 { return 2 * pixels(c) })
	case magic[:2] == "BM":
		p, err = planWhole(s, edge, bmp.DecodeConfig, bmp.Decode, func(c image.Config) int64 { return 4 * pixels(c) })
		if codec = "bmp"; errors.Is(err, bmp.ErrUnsupported) {
			err = &fallbackError{error: err, codec: codec, orient: upright}
		}
	case magic[:4] == "RIFF" && magic[8:12] == "WEBP":
		codec = "webp"
		p, err = planWebP(s, edge)
	case magic[:4] == "II*\x00" || magic[:4] == "MM\x00*":
		codec = "tiff"
		p, err = planTIFF(s, edge, memory)
	default:
		err = errFormat
	}
	if err == nil && p.memory > memory {
		err = fmt.Errorf("the picture needs %d MiB to decode, and memory.limit leaves %d MiB for that", (p.memory+1<<20-1)>>20, memory>>20)
		if codec != "" {
			err = &fallbackError{error: err, codec: codec, orient: cmp.Or(p.orientation, upright)}
		}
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
func planWhole(
	s *source, edge int, config func(io.Reader) (image.Config, error), decode func(io.Reader) (image.Image, error),
	cost func(image.Config) int64,
) (plan, error) {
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
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			err = errDamaged
		}
		if err != nil {
			return raster{}, err
		}
		r, err := rasterOf(m)
		return r.onCanvas(m.Bounds().Min, c.Width, c.Height), err
	}}, nil
}

// planEmbedded plans for a picture inside an original. It consists of head, and size bytes of s from an offset.
func planEmbedded(s *source, head []byte, off, size int64, planner func(*source) (plan, error)) (plan, error) {
	inner := &source{ctx: s.ctx, file: prefixed{head, s, off}, size: int64(len(head)) + size}
	p, err := planner(inner)
	return plan{p.memory, p.orientation, func() (raster, error) {
		inner.ctx = s.ctx // decoding has a time limit of its own
		return p.decode()
	}}, err
}

func pixels(c image.Config) int64 { return int64(c.Width) * int64(c.Height) }

// pixelSize returns the bytes per decoded pixel. Grey counts as colour, which it becomes if it has
// transparency.
func pixelSize(c image.Config) int64 {
	if _, ok := c.ColorModel.(color.Palette); ok {
		return 1
	}
	if m := c.ColorModel; m == color.RGBA64Model || m == color.NRGBA64Model || m == color.Gray16Model {
		return 8
	}
	return 4
}

// rasterOf returns m composited over a white background.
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
