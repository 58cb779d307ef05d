package thumbnail

import "image"

// raster is a decoded picture. row fills rgb with three bytes for each pixel of a row.
type raster struct {
	w, h int
	row  func(y int, rgb []byte)
}

// onCanvas places r on a white canvas of w × h, if it fits. The first frame of an animation needs this, because
// it is stored without its transparent margins.
func (r raster) onCanvas(at image.Point, w, h int) raster {
	if at.X+r.w > w || at.Y+r.h > h || r.w == w && r.h == h {
		return r
	}
	return raster{w, h, func(y int, rgb []byte) {
		for i := range rgb {
			rgb[i] = 0xff
		}
		if y >= at.Y && y < at.Y+r.h {
			r.row(y-at.Y, rgb[3*at.X:3*(at.X+r.w)])
		}
	}}
}

// orientation is the value of the Exif Orientation tag, from 1 to 8: how to rotate and mirror the stored
// picture.
type orientation uint8

const upright orientation = 1

// place returns the displayed position of the stored pixel (x, y) in a picture of w × h.
func (o orientation) place(x, y, w, h int) (int, int) {
	if o == 2 || o == 3 || o == 7 || o == 8 {
		x = w - 1 - x
	}
	if o == 3 || o == 4 || o == 6 || o == 7 {
		y = h - 1 - y
	}
	if o >= 5 {
		return y, x
	}
	return x, y
}

// fit returns the size of a picture of w × h, scaled down so that its longer side is at most edge.
func fit(w, h, edge int) (int, int) {
	long := max(w, h)
	if long <= edge {
		return w, h
	}
	return max(1, (w*edge+long/2)/long), max(1, (h*edge+long/2)/long)
}

// shrinkMemory returns the bytes needed for a rendition, raw and encoded, plus the row buffers and tables of
// any decoder.
func shrinkMemory(w, h, edge int) int64 {
	dw, dh := fit(w, h, edge)
	return 6*int64(dw)*int64(dh) + 32*int64(w) + 512<<10
}

// shrink scales a picture down with a box filter, and applies its orientation. It holds one source row at a
// time.
func shrink(r raster, edge int, o orientation) *image.RGBA {
	w, h := fit(r.w, r.h, edge)
	bounds := image.Rect(0, 0, w, h)
	if o >= 5 {
		bounds = image.Rect(0, 0, h, w)
	}
	out := image.NewRGBA(bounds)
	rgb, narrow, sum := make([]byte, 3*r.w), make([]uint32, 3*(w+1)), make([]uint64, 3*w)
	area := uint64(r.w) * uint64(r.h)
	// To keep the weights integral, a source row is h units high and an output row r.h units. So each source
	// row contributes to at most two output rows. unfilled counts the units that the current output row lacks.
	for sy, y, unfilled := 0, 0, r.h; sy < r.h; sy++ {
		r.row(sy, rgb)
		shrinkRow(narrow, rgb, r.w, w)
		part := min(h, unfilled)
		for i := range sum {
			sum[i] += uint64(narrow[i]) * uint64(part)
		}
		if unfilled -= part; unfilled > 0 {
			continue
		}
		for x := range w {
			p := out.Pix[out.PixOffset(o.place(x, y, w, h)):]
			p[0], p[1], p[2], p[3] = byte((sum[3*x]+area/2)/area), byte((sum[3*x+1]+area/2)/area), byte((sum[3*x+2]+area/2)/area), 0xff
		}
		for i := range sum {
			sum[i] = uint64(narrow[i]) * uint64(h-part)
		}
		y, unfilled = y+1, r.h-(h-part)
	}
	return out
}

// shrinkRow scales a row of srcWidth pixels down to dstWidth weighted sums per channel. The weights of each sum
// add up to srcWidth. sums must have space for dstWidth+1 pixels.
func shrinkRow(sums []uint32, rgb []byte, srcWidth, dstWidth int) {
	clear(sums)
	for unfilled := srcWidth; len(rgb) > 0; rgb = rgb[3:] {
		part := min(dstWidth, unfilled)
		r, g, b, weight := uint32(rgb[0]), uint32(rgb[1]), uint32(rgb[2]), uint32(part)
		sums[0], sums[1], sums[2] = sums[0]+r*weight, sums[1]+g*weight, sums[2]+b*weight
		if unfilled -= part; unfilled == 0 {
			sums, weight, unfilled = sums[3:], uint32(dstWidth-part), srcWidth-(dstWidth-part)
			sums[0], sums[1], sums[2] = r*weight, g*weight, b*weight
		}
	}
}
