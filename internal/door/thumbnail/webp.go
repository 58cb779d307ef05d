package thumbnail

import (
	"cmp"
	"encoding/binary"
	"image"
	"io"
	"slices"

	"golang.org/x/image/webp"
)

// Sizes in bytes of the RIFF file header, and of the frame header in an ANMF chunk.
const webpHeader, frameHeader = 12, 16

func planWebP(s *source, edge int) (p plan, err error) {
	if off, size := findChunk(s, "ANMF"); size > frameHeader {
		p, err = planAnimation(s, off, size, edge)
	} else {
		p, err = planStill(s, edge)
	}
	if off, size := findChunk(s, "EXIF"); size > 0 {
		p.orientation = orientationAt(s, off, size)
	}
	return p, err
}

func planStill(s *source, edge int) (plan, error) {
	return planWhole(s, edge, webp.DecodeConfig, decodeWebP, func(c image.Config) int64 { return webpMemory(s, c) })
}

// planAnimation plans for the animation frame in the ANMF chunk at off. x/image cannot decode animations, so
// the frame gets a synthetic header that makes it a still picture.
func planAnimation(s *source, off, size int64, edge int) (plan, error) {
	var frame [frameHeader + 4]byte
	if _, err := s.ReadAt(frame[:], off); err != nil {
		return plan{}, errDamaged
	}
	s.seek(0)
	canvas, err := webp.DecodeConfig(s)
	if err = cmp.Or(err, checkDimensions(canvas.Width, canvas.Height)); err != nil {
		return plan{}, err
	}
	head := slices.Concat([]byte("RIFF....WEBPVP8X\x0a\x00\x00\x00\x00\x00\x00\x00"), frame[6:12])
	binary.LittleEndian.PutUint32(head[4:], uint32(int64(len(head))-8+size-frameHeader))
	if string(frame[frameHeader:]) == "ALPH" {
		head[20] = 1 << 4
	}
	const low24 = 1<<24 - 1
	at := image.Pt(int(binary.LittleEndian.Uint32(frame[:])&low24), int(binary.LittleEndian.Uint32(frame[3:])&low24)).Mul(2)
	p, err := planEmbedded(s, head, off+frameHeader, size-frameHeader, func(still *source) (plan, error) { return planStill(still, 1) })
	return plan{memory: p.memory + shrinkMemory(canvas.Width, canvas.Height, edge), decode: func() (raster, error) {
		r, err := p.decode()
		if r = r.onCanvas(at, canvas.Width, canvas.Height); r.w != canvas.Width || r.h != canvas.Height {
			return raster{}, cmp.Or(err, errDamaged)
		}
		return r, err
	}}, err
}

// findChunk returns the offset and size of the payload of the first RIFF chunk with one of the names, or zeros.
func findChunk(s *source, names ...string) (_, size int64) {
	var chunk [8]byte
	for off := int64(webpHeader); ; off += 8 + size + size&1 {
		if _, err := s.ReadAt(chunk[:], off); err != nil {
			return 0, 0
		}
		if size = int64(binary.LittleEndian.Uint32(chunk[4:])); slices.Contains(names, string(chunk[:4])) {
			return off + 8, size
		}
	}
}

// decodeWebP decodes a picture and corrects the range of a lossy one. VP8 samples have the limited range of
// video, while image.YCbCr assumes the full range of JPEG.
func decodeWebP(r io.Reader) (image.Image, error) {
	m, err := webp.Decode(r)
	planes, _ := m.(*image.YCbCr)
	if withAlpha, ok := m.(*image.NYCbCrA); ok {
		planes = &withAlpha.YCbCr
	}
	if planes != nil {
		stretch(planes.Y, 16, 235)
		stretch(planes.Cb, 16, 240)
		stretch(planes.Cr, 16, 240)
	}
	return m, err
}

func stretch(samples []byte, low, high int) {
	var table [256]byte
	for v := range table {
		table[v] = byte(min(max(((v-low)*255+(high-low)/2)/(high-low), 0), 255))
	}
	for i, v := range samples {
		samples[i] = table[v]
	}
}

// webpMemory returns an upper bound of the bytes that decoding allocates. Lossless data, which includes the
// alpha channel, needs far more: the header does not give its number of prefix codes, and a few bytes can
// describe a large one, so the bound assumes the most that the decoder accepts.
func webpMemory(s *source, c image.Config) int64 {
	const maxGroups, groupSize = 2600, 52 << 10
	first, _ := findChunk(s, "VP8 ", "ALPH", "VP8L")
	if lossy, size := findChunk(s, "VP8 "); lossy > 0 && lossy == first { // the decoder allocates what the chunk claims to have
		return 2*int64(c.Width+16)*int64(c.Height+16) + 2*size
	}
	tiles := int64((c.Width+3)/4) * int64((c.Height+3)/4)
	return 8*pixels(c) + min(tiles, maxGroups)*groupSize + s.size
}
