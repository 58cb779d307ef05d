package thumbnail

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"image"
	"image/color"
	"image/draw"
	"image/gif"
	"image/jpeg"
	"image/png"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/image/bmp"
	"golang.org/x/image/tiff"

	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/test/harness"
)

// The pictures in testdata are one synthetic pattern of 203 × 131 pixels, encoded by cjpeg and cwebp. Those named
// halves are the picture of that function, and those named fax one page; libtiff and libwebp encoded them.

func fixture(t testing.TB, name string) []byte {
	t.Helper()
	b, err := os.ReadFile(filepath.Join("testdata", name))
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// counted is an open file that counts what is read of it.
type counted struct {
	vfs.File
	data []byte
	attr fsapi.Attr
	read atomic.Int64
	fail error
}

func (c *counted) Attr(context.Context) (fsapi.Attr, error) { return c.attr, nil }

func (c *counted) ReadAt(_ context.Context, p []byte, off int64) (int, error) {
	c.read.Add(int64(len(p)))
	return copy(p, c.data[off:]), c.fail
}

func file(ino fsapi.Ino, data []byte) *counted {
	return &counted{data: data, attr: fsapi.Attr{Ino: ino, Type: fsapi.TypeRegular, Size: int64(len(data))}}
}

func (c *counted) get(t testing.TB, m *Maker, size Size) ([]byte, error) {
	return m.Get(t.Context(), &Original{Volume: "main", File: c, Attr: c.attr}, size)
}

func (c *counted) picture(t testing.TB, m *Maker, size Size) image.Image {
	t.Helper()
	b, err := c.get(t, m, size)
	if err != nil {
		t.Fatal(err)
	}
	p, err := jpeg.Decode(bytes.NewReader(b))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// options have the least memory that a server gives.
func options(t testing.TB) Options {
	return Options{Dir: t.TempDir(), Space: 1 << 30, Memory: 32 << 20, Key: make([]byte, 32), Clock: &clocktest.Skewed{}, Log: slog.New(slog.DiscardHandler)}
}

// halves is a picture that is red at the top left, and blue elsewhere.
func halves(w, h int) *image.RGBA {
	m := image.NewRGBA(image.Rect(0, 0, w, h))
	draw.Draw(m, m.Rect, image.NewUniform(color.RGBA{0, 0, 255, 255}), image.Point{}, draw.Src)
	draw.Draw(m, image.Rect(0, 0, w/2, h/2), image.NewUniform(color.RGBA{255, 0, 0, 255}), image.Point{}, draw.Src)
	return m
}

func encoded(encode func(io.Writer, image.Image) error, m image.Image) []byte {
	var b bytes.Buffer
	if err := encode(&b, m); err != nil {
		panic(err)
	}
	return b.Bytes()
}

func asJPEG(w io.Writer, m image.Image) error { return jpeg.Encode(w, m, nil) }

func otherFormats(m image.Image) map[string][]byte {
	return map[string][]byte{
		"png": encoded(png.Encode, m), "bmp": encoded(bmp.Encode, m),
		"gif":  encoded(func(w io.Writer, m image.Image) error { return gif.Encode(w, m, &gif.Options{Drawer: draw.Src}) }, m),
		"tiff": encoded(func(w io.Writer, m image.Image) error { return tiff.Encode(w, m, nil) }, m),
	}
}

func withExif(picture []byte, o orientation, thumbnail []byte) []byte {
	be := binary.BigEndian
	entry := func(b []byte, tag uint16, v int) []byte {
		return be.AppendUint32(append(be.AppendUint16(b, tag), 0, 4, 0, 0, 0, 1), uint32(v))
	}
	b := append(entry([]byte("MM\x00*\x00\x00\x00\x08\x00\x01"), tagOrientation, int(o)), 0, 0, 0, 26, 0, 2)
	b = append(entry(entry(b, tagThumbnailOffset, 56), tagThumbnailLength, len(thumbnail)), 0, 0, 0, 0)
	head := be.AppendUint16([]byte{0xff, markerSOI, 0xff, markerAPP1}, uint16(8+len(b)+len(thumbnail)))
	return slices.Concat(head, []byte("Exif\x00\x00"), b, thumbnail, picture[2:])
}

// redCorner names the corner of a picture that is red.
func redCorner(m image.Image) (corner string) {
	w, h := m.Bounds().Dx(), m.Bounds().Dy()
	for i, name := range []string{"top left", "top right", "bottom left", "bottom right"} {
		if r, _, b, _ := m.At(w/4+i%2*w/2, h/4+i/2*h/2).RGBA(); r > b {
			corner += name
		}
	}
	return fmt.Sprintf("%d×%d %s", w, h, corner)
}

func decodeAt(t *testing.T, data []byte, k int) raster {
	t.Helper()
	d, err := readJPEGHeader(&source{ctx: t.Context(), file: memoryFile(data), size: int64(len(data))})
	if err != nil {
		t.Fatal(err)
	}
	r, err := d.decode(k)
	if err != nil {
		t.Fatalf("at %d/8: %v", k, err)
	}
	return r
}

// distance is the mean difference of the samples of two rasters, over the first.
func distance(a, b raster) float64 {
	sum, x, y := 0, make([]byte, 3*a.w), make([]byte, 3*b.w)
	for row := range a.h {
		a.row(row, x)
		b.row(row, y)
		for i := range x {
			sum += int(max(x[i], y[i]) - min(x[i], y[i]))
		}
	}
	return float64(sum) / float64(3*a.w*a.h)
}

func TestJPEGAgreesWithTheStandardLibrary(t *testing.T) {
	for _, name := range []string{"baseline", "progressive", "progressive-restart", "restart", "grey", "rgb", "separate"} {
		t.Run(name, func(t *testing.T) {
			data := fixture(t, name+".jpg")
			whole, err := jpeg.Decode(bytes.NewReader(data))
			if err != nil {
				t.Fatal(err)
			}
			for k, tolerance := range map[int]float64{8: 0.5, 5: 5, 4: 5, 3: 8, 2: 10, 1: 16} { // colour has half the resolution
				part, _ := rasterOf(whole)
				part.w, part.h = 192, 128 // whole blocks
				full, buf := part.row, make([]byte, 3*203)
				part.row = func(y int, rgb []byte) { full(y, buf); copy(rgb, buf) }
				want, _ := rasterOf(shrink(part, 24*k, upright))
				if d := distance(want, decodeAt(t, data, k)); d > tolerance {
					t.Errorf("at %d/8 samples differ by %.1f", k, d)
				}
			}
		})
	}
	for k := 2; k <= 8; k++ { // the two files have the same coefficients
		if d := distance(decodeAt(t, fixture(t, "baseline.jpg"), k), decodeAt(t, fixture(t, "progressive.jpg"), k)); d != 0 {
			t.Errorf("at %d/8 the progressive picture differs by %f", k, d)
		}
	}
}

func TestFormats(t *testing.T) {
	m := New(options(t))
	for name, data := range otherFormats(halves(400, 100)) {
		if got := redCorner(file(1, data).picture(t, New(options(t)), Small)); got != "320×80 top left" {
			t.Errorf("%s: %s", name, got)
		}
	}
	for name, width := range map[string]int{"lossy.webp": 203, "lossless.webp": 40} {
		if got := file(1, fixture(t, name)).picture(t, m, Small).Bounds().Dx(); got != width {
			t.Errorf("%s is %d wide", name, got)
		}
	}
	if r, _, _, _ := file(2, encoded(png.Encode, image.NewNRGBA(image.Rect(0, 0, 9, 9)))).picture(t, m, Small).At(4, 4).RGBA(); r < 0xf000 {
		t.Error("what is transparent is not white")
	}
}

func TestExif(t *testing.T) {
	plain := encoded(asJPEG, halves(64, 32))
	for o, want := range []string{
		"64×32 top left", "64×32 top left", "64×32 top right", "64×32 bottom right", "64×32 bottom left",
		"32×64 top left", "32×64 top right", "32×64 bottom right", "32×64 bottom left", "64×32 top left",
	} {
		if got := redCorner(file(1, withExif(plain, orientation(o), nil)).picture(t, New(options(t)), Small)); got != want {
			t.Errorf("orientation %d: %s, want %s", o, got, want)
		}
	}
	large := encoded(asJPEG, halves(640, 480))
	for _, c := range []struct {
		w, h int
		size Size
		want string
	}{{256, 192, Small, "192×256"}, {160, 120, Small, "240×320"}, {256, 256, Small, "240×320"}, {256, 192, Screen, "480×640"}} {
		f := file(1, withExif(large, 6, encoded(asJPEG, halves(c.w, c.h))))
		if got := redCorner(f.picture(t, New(options(t)), c.size)); got != c.want+" top right" {
			t.Errorf("%s with a thumbnail of %d × %d: %s, want %s", c.size, c.w, c.h, got, c.want)
		}
	}
}

// flat is a grey JPEG of 4:2:0 whose size is a multiple of 16. Each code is one zero bit.
func flat(w, h int, progressive bool) []byte {
	segment := func(marker byte, body ...byte) []byte {
		return append([]byte{0xff, marker, 0, byte(2 + len(body))}, body...)
	}
	sof, last, bits := byte(markerSOF0), byte(63), 2
	if progressive {
		sof, last, bits = markerSOF2, 0, 1
	}
	table := append([]byte{1}, make([]byte, 16)...)
	return slices.Concat([]byte{0xff, markerSOI}, segment(sof, 8, byte(h>>8), byte(h), byte(w>>8), byte(w), 3, 1, 0x22, 0, 2, 0x11, 0, 3, 0x11, 0),
		segment(markerDHT, slices.Concat([]byte{0}, table, []byte{0x10}, table)...), segment(markerSOS, 3, 1, 0, 2, 0, 3, 0, 0, last, 0),
		make([]byte, w*h/256*6*bits/8+1), []byte{0xff, markerEOI})
}

func TestFiftyMegapixelsInLittleMemory(t *testing.T) {
	harness.Slow(t)
	for _, progressive := range []bool{false, true} {
		o, f := options(t), file(1, flat(8160, 6144, progressive))
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		b, err := f.get(t, New(o), Screen)
		runtime.ReadMemStats(&after)
		c, _ := jpeg.DecodeConfig(bytes.NewReader(b))
		if took := after.TotalAlloc - before.TotalAlloc; err != nil || c.Width < 1000 || took > uint64(o.Memory) {
			t.Errorf("progressive %t: %d pixels wide, %d MiB allocated: %v", progressive, c.Width, took>>20, err)
		}
	}
}

func TestFailuresAreRemembered(t *testing.T) {
	huge := otherFormats(halves(8, 8))["gif"]
	copy(huge[6:], "\x00\x30\x00\x30")
	for want, data := range map[string][]byte{
		"not a JPEG": []byte("ffconcat version 1.0\nfile other.mp4\n"), "incomplete": fixture(t, "baseline.jpg")[:2000],
		"arithmetic": fixture(t, "arithmetic.jpg"), "memory.limit": huge, "beyond the limits": flat(65520, 65520, true)[:200],
	} {
		o, f := options(t), file(1, data)
		for start := range 2 {
			if _, err := f.get(t, New(o), Small); !errors.Is(err, ErrNone) || !strings.Contains(err.Error(), want) {
				t.Errorf("%v, want %q", err, want)
			}
			if read := f.read.Swap(0); start > 0 && read > 0 {
				t.Errorf("%s: the file was read again", want)
			}
		}
	}
}

func TestFailuresThatPass(t *testing.T) {
	o, f := options(t), file(1, fixture(t, "baseline.jpg"))
	m := New(o)
	for _, c := range []struct{ fail, want error }{{fsapi.Access, fsapi.Access}, {fsapi.IO, fsapi.IO}, {nil, fsapi.IO}} {
		f.fail = c.fail
		if _, err := f.get(t, m, Small); !errors.Is(err, c.want) {
			t.Fatalf("while reads give %v: %v, want %v", c.fail, err, c.want)
		}
	}
	o.Clock.(*clocktest.Skewed).SetOffset(afterReadError + time.Second)
	f.picture(t, m, Small)

	o.Memory = 1
	if _, err := f.get(t, New(o), Screen); !errors.Is(err, ErrNone) {
		t.Fatalf("without memory: %v", err)
	}
	f.picture(t, m, Screen)

	ended, cancel := context.WithCancel(t.Context())
	cancel()
	f.attr.Ino++
	if _, err := m.Get(ended, &Original{File: f, Attr: f.attr, Volume: "main"}, Small); !errors.Is(err, fsapi.Interrupted) {
		t.Fatalf("a request that has ended: %v", err)
	}
	before := f.attr
	before.Size--
	if _, err := m.Get(t.Context(), &Original{File: f, Attr: before, Volume: "main"}, Small); !errors.Is(err, fsapi.Busy) {
		t.Fatalf("a file that changed meanwhile: %v", err)
	}
	f.picture(t, m, Small)
}

func TestPanicIsAnError(t *testing.T) {
	if err := new(source).within(t.Context(), func() error { panic("oops") }); !errors.Is(err, errPanic) {
		t.Error(err)
	}
}

func cacheFiles(t *testing.T, dir string) []string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(dir, "*", "*", "*"))
	if err != nil {
		t.Fatal(err)
	}
	return names
}

func TestCacheIsSealed(t *testing.T) {
	o, f := options(t), file(1, fixture(t, "baseline.jpg"))
	m := New(o)
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() { _, _ = f.get(t, m, Small) })
	}
	all.Wait()
	want, err := f.get(t, New(o), Small)
	if read := f.read.Swap(0); err != nil || read != min(headSize, f.attr.Size)+f.attr.Size {
		t.Fatalf("%d bytes of %d were read: %v", read, f.attr.Size, err)
	}
	name := cacheFiles(t, o.Dir)[0]
	stored, _ := os.ReadFile(name)
	if bytes.Contains(stored, want[:16]) {
		t.Error("the cache is not encrypted")
	}
	if err := os.WriteFile(name, stored[:len(stored)/2], 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := f.get(t, m, Small); err != nil || !bytes.Equal(got, want) {
		t.Errorf("after damage to the cache: %v", err)
	}
}

func TestCacheIsBounded(t *testing.T) {
	o, data := options(t), encoded(asJPEG, halves(8, 8))
	o.Space = shards * 3 * block
	for start := range 2 {
		m := New(o)
		for i := range 100 {
			file(fsapi.Ino(100*start+i), data).picture(t, m, Small)
		}
		if n := len(cacheFiles(t, o.Dir)); n > 48 || n < 16 {
			t.Errorf("%d files are in the space for 48", n)
		}
	}
}

// FuzzRender runs the decoders without the net that catches their panics.
func FuzzRender(f *testing.F) {
	names, _ := os.ReadDir("testdata")
	for _, name := range names {
		if !name.IsDir() {
			f.Add(fixture(f, name.Name()), uint8(40))
		}
	}
	for _, data := range otherFormats(halves(8, 8)) {
		f.Add(data, uint8(3))
	}
	f.Add(withExif(flat(32, 32, true), 6, flat(16, 16, false)), uint8(16))
	f.Fuzz(func(t *testing.T, data []byte, edge uint8) {
		p, err := planFor(&source{ctx: t.Context(), file: memoryFile(data), size: int64(len(data))}, 1+int(edge), 8<<20)
		if err != nil {
			return
		}
		if b, err := p.run(1 + int(edge)); err == nil {
			if c, err := jpeg.DecodeConfig(bytes.NewReader(b)); err != nil || max(c.Width, c.Height) > 1+int(edge) {
				t.Errorf("%d × %d: %v", c.Width, c.Height, err)
			}
		}
	})
}
