package thumbnail

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/sandbox"
)

// isHEIF reports whether a file begins like a HEIC or AVIF picture. An animated AVIF is a video.
func isHEIF(head []byte) bool {
	brands := []string{"heic", "heix", "heim", "heis", "hevc", "hevx", "mif1", "mif2", "msf1", "avif"}
	return string(head[4:8]) == "ftyp" && slices.Contains(brands, string(head[8:12]))
}

// renderHEIF has libheif convert a picture at its full size.
func (m *Maker) renderHEIF(ctx context.Context, s *source, head []byte, size Size) ([]byte, error) {
	extension := ".jpg"
	if hasAlpha(head) {
		extension = ".png" // much slower
	}
	j := &job{
		program: program{[]string{"heif-dec", "heif-convert"}, "libheif-examples or libheif-tools"},
		args:    []string{sandbox.InputPath, "out" + extension}, dir: filepath.Join(m.o.Dir, "links"),
	}
	if err := linkOutput(j.dir, extension); err != nil {
		return nil, fmt.Errorf("%w: %w", sandbox.ErrUnavailable, err)
	}
	// libheif has already rotated the picture, but some versions keep the Exif orientation, so ignore that.
	image, err := m.convert(ctx, s, j, size, upright)
	if advice := libheifAdvice(err); advice != "" {
		err = fmt.Errorf("%s: %w", advice, err)
		if _, logged := m.advised.LoadOrStore(advice, true); !logged {
			m.o.Log.Warn("some photos get no thumbnails", "err", err)
		}
	}
	return image, err
}

// libheifAdvice returns what to install if err points to an old or incomplete libheif, and otherwise "".
func libheifAdvice(err error) string {
	mentions := func(texts ...string) bool {
		return slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(err.Error(), text) })
	}
	switch {
	case !errors.Is(err, errProgram):
	// iOS 18 attaches gain maps, depth maps and metadata to a tone map item as well as to the picture.
	case mentions("Too many auxiliary image references", "Metadata not correctly assigned", "Non-existing depth image",
		"Non-existing aux image"):
		return "photos from iOS 18 and later need libheif 1.18 or newer on the server"
	// Distributions package the decoders separately.
	case mentions("Unsupported codec", "No decoding plugin", "has not been built in"):
		return "libheif lacks a decoder: install libheif-plugin-libde265 or libheif-freeworld for HEIC, or libheif-plugin-dav1d for AVIF"
	}
	return ""
}

// hasAlpha looks for the names by which HEIC and AVIF mark a plane of transparency.
func hasAlpha(head []byte) bool {
	return bytes.Contains(head, []byte("hevc:2015:auxid:1\x00")) || bytes.Contains(head, []byte("auxiliary:alpha\x00"))
}

// linkOutput creates symbolic links in dir that lead the converter's output to sandbox.OutputPath. The
// converter takes the format from the file name's extension, and appends "-1" if the input has several
// pictures.
func linkOutput(dir, extension string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	for _, name := range []string{"out", "out-1"} {
		if err := os.Symlink(sandbox.OutputPath, filepath.Join(dir, name+extension)); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	return nil
}
