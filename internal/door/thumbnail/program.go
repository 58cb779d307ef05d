package thumbnail

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/sandbox"
)

// childMemory is the memory limit of a program, as a multiple of Options.Memory.
const childMemory = 6

var (
	errProgram  = errors.New("cannot decode the file") // in all errors of programs that have run
	errNoOutput = errors.New("it gave no picture")
)

// program describes an external decoder. It doubles as the error that reports the decoder as not installed.
type program struct {
	names []string // the first that is found is run
	from  string   // what to install
}

func (p *program) Error() string {
	return fmt.Sprintf("it needs the program %s: install %s on the server", strings.Join(p.names, " or "), p.from)
}

// installed returns the path of the first of some programs that is found, or "".
func installed(names []string) string {
	for _, name := range names {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	return ""
}

// job is one run of an external decoder in the sandbox, with bounded time and memory.
type job struct {
	program
	args []string
	dir  string
	// load copies the needed ranges of the original to the program's input, at the same offsets.
	load func(in *os.File) error
	// read consumes the program's output. The program is stopped when read returns or calls stop.
	read func(out io.Reader, stop func()) error
}

// run runs a job for at most maxTime. The caller holds m.child.
func (m *Maker) run(ctx context.Context, s *source, j *job) error {
	path := installed(j.names)
	if path == "" {
		return &j.program
	}
	return s.within(ctx, func() error {
		in, err := sandbox.NewInput()
		if err != nil {
			return err
		}
		defer func() { _ = in.Close() }() // it is memory
		if err := j.load(in); err != nil {
			return err
		}
		running, stop := context.WithCancel(s.ctx)
		defer stop()
		c := sandbox.Command{Path: path, Args: j.args, Dir: j.dir, Input: in, Memory: childMemory * m.o.Memory, Time: maxTime}
		err = c.Run(running, func(out io.Reader) error { return j.read(out, stop) })
		if err != nil && !errors.Is(err, sandbox.ErrUnavailable) {
			err = fmt.Errorf("%s, limited to %d MiB, %w: %w", filepath.Base(path), c.Memory>>20, errProgram, err)
		}
		return cmp.Or(err, ctx.Err()) // a search for the best frame may have been cut short
	})
}

// convert runs a job that converts a whole picture to JPEG or PNG, and scales the result in this process.
// orient overrides any Exif orientation of the result.
func (m *Maker) convert(ctx context.Context, s *source, j *job, size Size, orient orientation) ([]byte, error) {
	if limit := childMemory / 3 * m.o.Memory; s.size > limit {
		return nil, fmt.Errorf("the file is larger than the %d MiB that memory.limit leaves for it", limit>>20)
	}
	if err := m.child.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer m.child.Release(1) // also bounds the converted pictures in memory
	var converted []byte
	j.load = func(in *os.File) error { return copyRange(in, s, 0, s.size) }
	j.read = func(out io.Reader, _ func()) (err error) {
		converted, err = io.ReadAll(io.LimitReader(out, m.o.Memory/2+1))
		switch {
		case int64(len(converted)) > m.o.Memory/2:
			return errors.New("the picture is too large")
		case !bytes.HasSuffix(converted, []byte{0xff, markerEOI}) && !bytes.HasSuffix(converted, []byte("IEND\xae\x42\x60\x82")):
			return errNoOutput
		}
		return err
	}
	if err := m.run(ctx, s, j); err != nil {
		return nil, err
	}
	return m.renderPicture(ctx, inMemory(ctx, converted), size, orient)
}

// ffmpeg returns a job that scales the first picture or video stream of the input. Decoding, filtering and
// encoding get one thread each.
func ffmpeg(input []string, size Size, output ...string) *job {
	factor := fmt.Sprintf("min(1,%d/max(iw*sar,ih))", size.edge())
	scale := fmt.Sprintf("scale=w='max(1,round(iw*sar*%s))':h='max(1,round(ih*%[1]s))':flags=area", factor)
	return &job{program: program{[]string{"ffmpeg"}, "ffmpeg"}, args: slices.Concat(
		[]string{"-nostdin", "-loglevel", "error", "-filter_threads", "1", "-threads", "1", "-protocol_whitelist", "file"}, input,
		[]string{"-i", sandbox.InputPath, "-map", "0:V:0", "-vf", scale, "-threads", "1"}, output,
		[]string{"-flush_packets", "1", "-f", "image2pipe", "-y", sandbox.OutputPath},
	)}
}

// fallbackError is the error for a picture that only ffmpeg may decode: a kind of TIFF or BMP such as CMYK or run-length
// coding, or one that needs more memory than this process has for it.
type fallbackError struct {
	error
	codec  string
	orient orientation
	opaque bool // ffmpeg would take a further channel for transparency
}

func (m *Maker) renderFallback(ctx context.Context, s *source, e *fallbackError, size Size) ([]byte, error) {
	input := []string{"-noautorotate", "-f", "image2", "-pattern_type", "none", "-c:v", e.codec}
	format := "rgba"
	if e.opaque {
		format = "rgb24"
	}
	image, err := m.convert(ctx, s, ffmpeg(input, size, "-frames:v", "1", "-pix_fmt", format, "-c:v", "png"), size, e.orient)
	if err != nil {
		return nil, fmt.Errorf("%w; %w", e.error, err)
	}
	return image, nil
}

// copyRange copies up to n bytes of an original to the same offset of a file.
func copyRange(to io.WriterAt, s *source, off, n int64) error {
	_, err := io.Copy(io.NewOffsetWriter(to, off), io.NewSectionReader(s, off, n))
	return err
}
