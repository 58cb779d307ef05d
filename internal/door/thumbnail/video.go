package thumbnail

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"slices"
	"strconv"
	"time"
)

const (
	// videoStart is the bytes of a video's data that ffmpeg gets. The first frame of 8K or ProRes fits.
	videoStart = 8 << 20
	// maxIndex bounds the index of an MP4 or QuickTime file, in bytes. An hour takes about 4 MiB.
	maxIndex = 64 << 20

	// A video that fades in is searched for a frame whose mean sample is at least brightEnough, within two limits.
	brightEnough = 32
	maxFrames    = 90
	maxSearch    = 3 * time.Second
)

// demuxerFor returns ffmpeg's name for the container that a file begins like, or "". ffmpeg is never left to guess, as
// it also knows playlists and scripts, which name other files.
func demuxerFor(head []byte) string {
	at := func(off int, magic string) bool { return bytes.HasPrefix(head[off:], []byte(magic)) }
	switch {
	case isHEIF(head):
		return ""
	case slices.Contains([]string{"ftyp", "moov", "mdat", "wide", "free", "skip", "pnot"}, string(head[4:8])):
		return "mov"
	case at(0, "\x1a\x45\xdf\xa3"):
		return "matroska"
	case at(0, "RIFF") && at(8, "AVI "):
		return "avi"
	case at(0, "\x00\x00\x01\xba"):
		return "mpeg"
	case at(0, "\x47\x40") && at(188, "\x47") && at(376, "\x47"), at(4, "\x47\x40") && at(196, "\x47") && at(388, "\x47"):
		return "mpegts"
	case at(0, "\x30\x26\xb2\x75"):
		return "asf"
	case at(0, "FLV\x01"):
		return "flv"
	case at(0, "OggS"):
		return "ogg"
	}
	return ""
}

// renderVideo has ffmpeg decode, turn and scale the first frames.
func (m *Maker) renderVideo(ctx context.Context, s *source, demuxer string, size Size) ([]byte, error) {
	if err := m.child.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer m.child.Release(1) // also bounds the frames in memory
	frame, err := m.videoFrame(ctx, s, demuxer, size)
	// A phone trims a video by an edit list, and may leave more than videoStart before the first frame to be shown.
	if demuxer == "mov" && errors.Is(err, errProgram) {
		frame, err = m.videoFrame(ctx, s, demuxer, size, "-ignore_editlist", "1")
	}
	if err != nil {
		return nil, err
	}
	return (&plan{decode: func() (raster, error) { return frame, nil }}).run(size.edge())
}

// videoFrame runs ffmpeg once, with options for the demuxer. The caller holds m.child.
func (m *Maker) videoFrame(ctx context.Context, s *source, demuxer string, size Size, options ...string) (raster, error) {
	var frame raster
	j := ffmpeg(append(options, "-f", demuxer), size, "-frames:v", strconv.Itoa(maxFrames), "-pix_fmt", "rgb24", "-c:v", "ppm")
	j.load = func(in *os.File) error {
		if demuxer == "mov" {
			return loadMovie(in, s)
		}
		return copyRange(in, s, 0, videoStart)
	}
	j.read = func(out io.Reader, stop func()) (err error) {
		frame, err = pickFrame(bufio.NewReader(out), size.edge(), stop)
		return err
	}
	err := m.run(ctx, s, j)
	return frame, err
}

// pickFrame reads frames in the PPM format, and returns the first that is bright enough, or else the brightest.
func pickFrame(r *bufio.Reader, edge int, stop func()) (best raster, err error) {
	var pix, kept []byte
	for brightest := -1; brightest < brightEnough; {
		var w, h int
		if _, err = fmt.Fscanf(r, "P6\n%d %d\n255\n", &w, &h); err != nil || min(w, h) < 1 || max(w, h) > edge {
			break
		}
		pix = slices.Grow(pix[:0], 3*w*h)[:3*w*h]
		if _, err = io.ReadFull(r, pix); err != nil {
			break
		}
		if kept == nil {
			defer time.AfterFunc(maxSearch, stop).Stop()
		}
		sum := 0
		for _, v := range pix {
			sum += int(v)
		}
		if mean := sum / len(pix); mean > brightest {
			brightest, kept, pix = mean, pix, kept
			best = raster{w, h, func(y int, rgb []byte) { copy(rgb, kept[3*w*y:]) }}
		}
	}
	if kept == nil {
		return best, errNoOutput
	}
	return best, nil
}

// box is a part of an MP4 or QuickTime file (ISO/IEC 14496-12, 4.2), with the offsets of its header, content and end.
type box struct {
	name            string
	off, start, end int64
}

// children are the boxes in a box, up to the first that is damaged.
func (parent box) children(s *source) iter.Seq[box] {
	return func(yield func(box) bool) {
		for off := parent.start; off+8 <= parent.end; {
			var head [16]byte
			if n, _ := s.ReadAt(head[:], off); n < 8 {
				return
			}
			b, size := box{name: string(head[4:8]), off: off, start: off + 8}, uint64(binary.BigEndian.Uint32(head[:]))
			if size == 1 {
				b.start, size = off+16, binary.BigEndian.Uint64(head[8:])
			}
			if b.end = off + int64(min(size, uint64(parent.end-off))); size == 0 {
				b.end = parent.end
			}
			if off = b.end; b.end < b.start || !yield(b) {
				return
			}
		}
	}
}

// find descends by names. It returns an empty box if there is none.
func (parent box) find(s *source, path ...string) box {
	if len(path) == 0 {
		return parent
	}
	for b := range parent.children(s) {
		if b.name == path[0] {
			return b.find(s, path[1:]...)
		}
	}
	return box{}
}

// loadMovie copies the index of an MP4 or QuickTime file, which cameras write last, the boxes that lead to it, and
// the start of the video track. The rest stays a hole, which takes no memory.
func loadMovie(in io.WriterAt, s *source) error {
	const maxBefore, mostOfEach = 64, 64 << 10
	before := 0
	for b := range (box{end: s.size}).children(s) {
		if b.name == "moov" && b.end-b.off <= maxIndex {
			if err := copyRange(in, s, b.off, b.end-b.off); err != nil {
				return err
			}
			return copyRange(in, s, firstFrame(s, b), videoStart)
		}
		if before++; before > maxBefore {
			break
		}
		if err := copyRange(in, s, b.off, min(b.end-b.off, mostOfEach)); err != nil {
			return err
		}
	}
	return errDamaged
}

// firstFrame is the offset at which the data of the first video track begins. In a fragmented file, whose index lists
// no data, that is the end of the index.
func firstFrame(s *source, index box) int64 {
	for track := range index.children(s) {
		var b [16]byte
		if track.name != "trak" {
			continue
		}
		if _, err := s.ReadAt(b[:], track.find(s, "mdia", "hdlr").start); err != nil || string(b[8:12]) != "vide" {
			continue
		}
		for table := range track.find(s, "mdia", "minf", "stbl").children(s) {
			_, _ = s.ReadAt(b[:], table.start) // a failure shows in the next read
			switch size := table.end - table.start; {
			case table.name == "stco" && size >= 12:
				return int64(binary.BigEndian.Uint32(b[8:]))
			case table.name == "co64" && size >= 16:
				return int64(min(binary.BigEndian.Uint64(b[8:]), uint64(s.size)))
			}
		}
	}
	return index.end
}
