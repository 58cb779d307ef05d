package thumbnail

import (
	"bytes"
	"encoding/binary"
	"errors"
	"image"
	"image/color"
	"image/gif"
	"image/jpeg"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// rendition is the screen-size copy of some content.
func rendition(t *testing.T, data []byte) []byte {
	t.Helper()
	b, err := file(1, data).get(t, New(options(t)), Screen)
	if err != nil {
		t.Error(err)
	}
	return b
}

func TestFax(t *testing.T) {
	want := rendition(t, fixture(t, "fax.png"))
	names, _ := filepath.Glob("testdata/fax-*.tif")
	if len(names) == 0 {
		t.Fatal("no fixtures")
	}
	for _, name := range names {
		if !bytes.Equal(rendition(t, fixture(t, filepath.Base(name))), want) {
			t.Errorf("%s does not look like the page", name)
		}
	}
	for _, name := range []string{"standard-resolution.tif", "standard-resolution-packbits.tif"} {
		if c, _ := jpeg.DecodeConfig(bytes.NewReader(rendition(t, fixture(t, name)))); c.Height != 61 {
			t.Errorf("%s: at 204 × 98 dpi the page is %d high, want 61", name, c.Height)
		}
	}
	garbled := fixture(t, "fax-g3.tif")
	copy(garbled[100:], "\x00\x80\x40")
	if got := rendition(t, garbled); bytes.Equal(got, want) {
		t.Error("the damage did not hit a row")
	}
}

func TestEverydayPictures(t *testing.T) {
	const turned, plain = "32×64 top right", "64×32 top left"
	before := fixture(t, "halves-6.png")
	at, end := bytes.Index(before, []byte("eXIf"))-4, len(before)-12
	next := at + 12 + int(binary.BigEndian.Uint32(before[at:]))
	if got := redCorner(file(1, slices.Concat(before[:at], before[next:end], before[at:next], before[end:])).picture(t, New(options(t)), Small)); got != turned {
		t.Errorf("a PNG with Exif after its pixels: %s", got)
	}
	for name, want := range map[string]string{
		"halves-6.png": turned, "halves-6.webp": turned, "halves-6.tif": turned,
		"halves-animated.webp": plain, "halves-jpeg.tif": plain, "halves-jpeg-rgb-tiles.tif": plain,
		"halves-jpeg-cmyk.tif": plain, "halves-old-jpeg.tif": plain,
	} {
		m := file(1, fixture(t, name)).picture(t, New(options(t)), Small)
		if got := redCorner(m); got != want {
			t.Errorf("%s: %s, want %s", name, got, want)
		}
		if r, g, b, _ := m.At(4, m.Bounds().Dy()-4).RGBA(); r > 0x600 || g > 0x600 || b < 0xf800 {
			t.Errorf("%s: blue has become %x %x %x", name, r, g, b)
		}
	}
}

func TestJPEGInTIFFWhereZeroIsWhite(t *testing.T) {
	if r, _, _, _ := file(1, fixture(t, "white-jpeg.tif")).picture(t, New(options(t)), Small).At(4, 4).RGBA(); r < 0xf000 {
		t.Error("the page is a negative")
	}
}

// Encoders cut the transparent margins off a frame. In these two, it is the bottom right quarter, and red.
func TestFirstFrameKeepsItsPlace(t *testing.T) {
	frame := image.NewPaletted(image.Rect(32, 16, 64, 32), color.Palette{color.RGBA{255, 0, 0, 255}})
	var b bytes.Buffer
	if err := gif.EncodeAll(&b, &gif.GIF{Image: []*image.Paletted{frame}, Delay: []int{0}, Config: image.Config{Width: 64, Height: 32}}); err != nil {
		t.Fatal(err)
	}
	for name, data := range map[string][]byte{"GIF": b.Bytes(), "WebP": fixture(t, "margins.webp")} {
		m := file(1, data).picture(t, New(options(t)), Small)
		_, margin, _, _ := m.At(16, 8).RGBA()
		if _, red, _, _ := m.At(48, 24).RGBA(); m.Bounds().Dx() != 64 || margin < 0xf000 || red > 0x1000 {
			t.Errorf("%s: %v, green is %x in the margin and %x in the frame", name, m.Bounds(), margin, red)
		}
	}
}

// FuzzMovie checks that what is loaded of an MP4 or QuickTime file is at its own offset.
func FuzzMovie(f *testing.F) {
	boxOf := func(name string, content ...string) string {
		all := strings.Join(content, "")
		return string(binary.BigEndian.AppendUint32(nil, uint32(8+len(all)))) + name + all
	}
	for _, table := range []string{boxOf("stco", "\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x18"), boxOf("co64", strings.Repeat("\xff", 16)), ""} {
		index := boxOf("moov", boxOf("trak", boxOf("mdia", boxOf("hdlr", "12345678vide1234"), boxOf("minf", boxOf("stbl", table)))))
		f.Add([]byte(boxOf("ftyp", "isom") + "\x00\x00\x00\x01mdat\x00\x00\x00\x00\x00\x00\x00\x14data" + index))
		f.Add([]byte(boxOf("ftyp", "isom") + index + "\x00\x00\x00\x00mdatdata"))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		if err := loadMovie(sameAs(data), inMemory(t.Context(), data)); err != nil && !errors.Is(err, errDamaged) {
			t.Error(err)
		}
	})
}

// sameAs takes only the bytes that it has at an offset.
type sameAs []byte

func (s sameAs) WriteAt(p []byte, off int64) (int, error) {
	if !bytes.HasPrefix(s[off:], p) {
		return 0, errors.New("other bytes were written")
	}
	return len(p), nil
}

func TestJPEGWithoutHuffmanTables(t *testing.T) {
	whole := fixture(t, "restart.jpg") // it has cjpeg's default tables, which are those of the standard
	bare := slices.Concat(whole[:bytes.Index(whole, []byte{0xff, markerDHT})], whole[bytes.Index(whole, []byte{0xff, markerDRI}):])
	if !bytes.Equal(rendition(t, bare), rendition(t, whole)) {
		t.Error("the picture differs")
	}
}

func TestTruncatedJPEG(t *testing.T) {
	for _, name := range []string{"baseline.jpg", "progressive.jpg", "restart.jpg", "progressive-restart.jpg"} {
		whole := fixture(t, name)
		want := decodeAt(t, whole, 8)
		want.h /= 2
		for missing := 1; missing < len(whole)/4; missing += 1 + missing/8 {
			if d := distance(want, decodeAt(t, whole[:len(whole)-missing], 8)); d > 3 {
				t.Errorf("%s without %d bytes: the upper half differs by %.1f", name, missing, d)
			}
		}
	}
}

// Neither the server nor a browser may go on with what earlier decoders made.
func TestEarlierRenditionsAreNotUsed(t *testing.T) {
	const earlier = "f7fbf42b5146b2ef38afa3c808bb5818"
	if got := New(options(t)).Tag(&Original{Volume: "main", Attr: file(1, nil).attr}, Small); got == earlier {
		t.Error("the tag is that of release 0.12.0")
	}
}

func TestMissingProgramIsNamed(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	for want, data := range map[string][]byte{"install ffmpeg": []byte("\x00\x00\x00\x10ftypisom\x00\x00\x00\x00"), "install libheif": fixture(t, "halves-6.heic")} {
		m, f := New(options(t)), file(1, data)
		for again := range 2 {
			if _, err := f.get(t, m, Small); !errors.Is(err, ErrNone) || !strings.Contains(err.Error(), want) {
				t.Errorf("%v, want %q", err, want)
			}
			if read := f.read.Swap(0); again > 0 && read > 0 {
				t.Errorf("%s: the file was read again", want)
			}
		}
	}
}
