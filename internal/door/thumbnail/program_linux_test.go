package thumbnail

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"image"
	"image/draw"
	"image/png"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/image/tiff"

	"github.com/strakefs/strake/internal/core/sandbox"
	"github.com/strakefs/strake/test/harness"
)

func TestMain(m *testing.M) {
	sandbox.Main()
	os.Exit(m.Run())
}

// studio makes files with real encoders, from halves.png and clear.png, whose lower half is transparent.
type studio struct {
	*testing.T
	dir string
}

func newStudio(t *testing.T, tools ...string) studio {
	harness.Slow(t)
	harness.Landlock(t)
	for _, name := range tools {
		harness.Tool(t, name)
	}
	s, half := studio{t, t.TempDir()}, halves(640, 320)
	s.write("halves.png", encoded(png.Encode, half))
	draw.Draw(half, image.Rect(0, 160, 640, 320), image.Transparent, image.Point{}, draw.Src)
	s.write("clear.png", encoded(png.Encode, half))
	return s
}

func (s studio) write(name string, data []byte) {
	if err := os.WriteFile(filepath.Join(s.dir, name), data, 0o600); err != nil {
		s.Fatal(err)
	}
}

// make runs a command whose last word is the file that it writes.
func (s studio) make(line string) []byte {
	s.Helper()
	words := strings.Fields(line)
	cmd := exec.Command(words[0], words[1:]...)
	cmd.Dir = s.dir
	if out, err := cmd.CombinedOutput(); err != nil {
		s.Fatalf("%s: %v\n%s", line, err, out)
	}
	data, err := os.ReadFile(filepath.Join(s.dir, words[len(words)-1]))
	if err != nil {
		s.Fatal(err)
	}
	return data
}

func (s studio) maker() *Maker {
	o := options(s)
	o.Memory = 160 << 20
	return New(o)
}

func (s studio) want(what string, data []byte, want string) image.Image {
	s.Helper()
	m := file(1, data).picture(s, s.maker(), Small)
	if got := redCorner(m); got != want {
		s.Errorf("%s: %s, want %s", what, got, want)
	}
	return m
}

func TestHEIF(t *testing.T) {
	s := newStudio(t, "heif-enc", "heif-convert")
	s.want("AVIF", s.make("heif-enc -A -p speed=9 halves.png -o a.avif"), "320×160 top left")
	s.want("two pictures", s.make("heif-enc halves.png halves.png -o two.heic"), "320×160 top left")
	if r, _, _, _ := s.want("transparent", s.make("heif-enc clear.png -o clear.heic"), "320×160 top left").At(300, 150).RGBA(); r < 0xf000 {
		t.Error("what is transparent is not white")
	}

	m, f, path := s.maker(), file(1, fixture(t, "halves-6.heic")), os.Getenv("PATH")
	t.Setenv("PATH", "")
	if _, err := f.get(t, m, Small); !errors.Is(err, ErrNone) {
		t.Fatalf("without libheif: %v", err)
	}
	t.Setenv("PATH", path)
	if got := redCorner(f.picture(t, m, Small)); got != "64×128 top right" {
		t.Errorf("held upright, once libheif is installed: %s", got)
	}
	if _, err := file(2, f.data[:len(f.data)-200]).get(t, m, Small); !errors.Is(err, ErrNone) {
		t.Errorf("an incomplete picture: %v", err)
	}
}

func TestLibheifAdvice(t *testing.T) {
	s := newStudio(t)
	t.Setenv("PATH", s.dir)
	for stderr, want := range map[string]string{
		"Invalid input: Unspecified: Too many auxiliary image references":      "libheif 1.18",
		"Invalid input: Unspecified: Metadata not correctly assigned to image": "libheif 1.18",
		"Unsupported feature: Unsupported codec":                               "libheif-plugin-libde265",
		"Invalid input: Unexpected end of file":                                "no thumbnail: heif-convert",
	} {
		if err := os.WriteFile(filepath.Join(s.dir, "heif-convert"), []byte("#!/bin/sh\necho "+stderr+" >&2\n"), 0o700); err != nil {
			t.Fatal(err)
		}
		if _, err := file(1, fixture(t, "halves-6.heic")).get(t, s.maker(), Small); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", stderr, err, want)
		}
	}
}

func TestPicturesForFFmpeg(t *testing.T) {
	s := newStudio(t, "ffmpeg")
	s.want("CMYK", fixture(t, "halves-6-cmyk.tif"), "32×64 top right")
	s.want("with an infrared channel", fixture(t, "halves-6-infrared.tif"), "32×64 top right")

	// Many scanners write a page as one strip, for which the decoder of this process needs too much memory.
	page := encoded(func(w io.Writer, m image.Image) error {
		return tiff.Encode(w, m, &tiff.Options{Compression: tiff.Deflate})
	}, halves(3500, 1750))
	m, f, path := s.maker(), file(1, page), os.Getenv("PATH")
	t.Setenv("PATH", "")
	if _, err := f.get(t, m, Small); !errors.Is(err, ErrNone) || !strings.Contains(err.Error(), "memory.limit") || !strings.Contains(err.Error(), "install ffmpeg") {
		t.Fatalf("without ffmpeg: %v", err)
	}
	t.Setenv("PATH", path)
	if got := redCorner(f.picture(t, m, Small)); got != "320×160 top left" {
		t.Errorf("a page in one strip: %s", got)
	}
}

// padded is a file with gigabytes of zeros in its middle.
type padded struct {
	*counted
	at, zeros int64
}

func (f padded) ReadAt(_ context.Context, p []byte, off int64) (int, error) {
	f.read.Add(int64(len(p)))
	for i := range p {
		switch at := off + int64(i); {
		case at < f.at:
			p[i] = f.data[at]
		case at < f.at+f.zeros:
			p[i] = 0
		default:
			p[i] = f.data[at-f.zeros]
		}
	}
	return len(p), nil
}

func TestVideo(t *testing.T) {
	s := newStudio(t, "ffmpeg")
	const film = "ffmpeg -loop 1 -i halves.png -f lavfi -i sine -t 0.4 -pix_fmt yuv420p -preset ultrafast "
	for _, rest := range []string{"a.mkv", "a.m2ts", "-movflags frag_keyframe+empty_moov fragments.mp4", "-vf fade=in:5:1 black-at-first.mp4", "-vf scale=320:320,setsar=2 wide-pixels.mp4"} {
		s.want(rest, s.make(film+rest), "320×160 top left")
	}

	// The last of twelve frames is to be shown, and the others have more than videoStart bytes.
	s.make("ffmpeg -loop 1 -i halves.png -frames:v 12 -pix_fmt yuv420p -preset ultrafast -b:v 200M -minrate 200M -maxrate 200M -bufsize 8M -nal-hrd cbr -f h264 large.h264")
	s.make("ffmpeg -i large.h264 -c copy large.mp4")
	trimmed := s.make("ffmpeg -ss 0.43 -i large.mp4 -c copy trimmed.mp4")
	if len(trimmed) < videoStart*5/4 {
		t.Fatalf("the trimmed video has only %d bytes", len(trimmed))
	}
	s.want("trimmed", trimmed, "320×160 top left")

	// As a phone writes it: HEVC with 10 bits, turned by the track's matrix, and the index last.
	phone := s.make("ffmpeg -i halves.png -c:v libx265 -preset ultrafast -pix_fmt yuv420p10le -tag:v hvc1 one-frame.mov")
	matrix := phone[bytes.Index(phone, []byte("tkhd"))+44:]
	for i, v := range []int32{0, 1 << 16, 0, -1 << 16, 0} {
		binary.BigEndian.PutUint32(matrix[4*i:], uint32(v))
	}
	s.want("held upright", phone, "160×320 top right")

	// ffmpeg leaves room before mdat for a size of 64 bits.
	data, index := bytes.Index(phone, []byte("mdat"))-12, bytes.LastIndex(phone, []byte("moov"))-4
	long := padded{file(1, slices.Clone(phone)), int64(index), 5 << 30}
	copy(long.data[data:], binary.BigEndian.AppendUint64([]byte("\x00\x00\x00\x01mdat"), uint64(long.zeros)+uint64(index-data)))
	long.attr.Size += long.zeros
	if _, err := s.maker().Get(t.Context(), &Original{File: long, Attr: long.attr}, Small); err != nil || long.read.Load() > 10<<20 {
		t.Errorf("of 5 GiB, %d bytes were read: %v", long.read.Load(), err)
	}

	other := filepath.Join(s.dir, "a.m2ts")
	for _, list := range []string{"#EXTM3U\n#EXT-X-TARGETDURATION:1\n#EXTINF:1,\n" + other + "\n#EXT-X-ENDLIST\n", "ffconcat version 1.0\nfile " + other + "\n"} {
		for _, disguise := range []string{"", "\x1a\x45\xdf\xa3\n"} {
			if _, err := file(1, []byte(disguise+list)).get(t, s.maker(), Small); !errors.Is(err, ErrNone) {
				t.Errorf("%q: %v", disguise+list, err)
			}
		}
	}
}
