package thumbnail

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"image/jpeg"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/host"
	"github.com/strakefs/strake/internal/core/keymutex"
	"github.com/strakefs/strake/internal/core/sandbox"
	"github.com/strakefs/strake/internal/vfs"
)

// Size is a kind of rendition. Pictures are never enlarged.
type Size string

// The sizes.
const (
	Small  Size = "small"  // up to 320 pixels on the longer side
	Screen Size = "screen" // up to 2048
)

// edge is the longer side in pixels.
func (s Size) edge() int {
	if s == Screen {
		return 2048
	}
	return 320
}

// Limits on the work for one rendition, and on requests.
const (
	maxFile    = 256 << 20 // bytes
	maxPixels  = 256 << 20
	maxEdge    = 1<<16 - 1 // pixels
	maxTime    = time.Minute
	maxWaiting = 256 // requests that wait for a rendition
)

// How long transient failures are cached. Other failures are cached until the content changes.
const (
	afterTimeout   = 24 * time.Hour
	afterReadError = 5 * time.Minute
	afterProgram   = time.Hour // it may have been killed, or get the codec that it lacks
)

// Options of New.
type Options struct {
	Dir    string // of the cache; it is made at first use
	Space  int64  // bytes that the cache may take; 0: no renditions are made
	Memory int64  // bytes for all decoders together; another program may take childMemory times as much
	Key    []byte // the store key
	Clock  clock.Clock
	Log    *slog.Logger
}

// Maker makes and caches renditions. No goroutine or process outlasts a call. Safe for concurrent use.
type Maker struct {
	o       Options
	cache   cache
	making  keymutex.Mutex // by entry, so that an original is read once
	waiting atomic.Int32
	workers *semaphore.Weighted
	memory  *semaphore.Weighted
	child   *semaphore.Weighted // one program runs at a time
	warn    sync.Once           // that programs cannot be confined
	advised sync.Map            // the results of libheifAdvice that have been logged
}

// New makes a Maker.
func New(o Options) *Maker {
	return &Maker{
		o: o, cache: cache{dir: o.Dir, space: o.Space, clock: o.Clock},
		workers: semaphore.NewWeighted(int64(min(max(host.Cores()/2, 2), 4))), memory: semaphore.NewWeighted(o.Memory),
		child: semaphore.NewWeighted(1),
	}
}

// OpenFlags are the flags for opening an original, so that making a thumbnail does not count as an access.
const OpenFlags = vfs.OpenRead | vfs.OpenNoAtime | vfs.OpenScan

// Original is a file that the caller may read.
type Original struct {
	Volume string
	File   vfs.File
	Attr   fsapi.Attr // of File, after it was opened
}

// Tag returns an opaque identifier of the rendition of an original's current content. It reveals nothing about
// the file.
func (m *Maker) Tag(o *Original, size Size) string { return identify(m.o.Key, o, size).name }

// ErrNone is wrapped by the errors of Get that are due to the content: its format, its size, or damage.
var ErrNone = errors.New("no thumbnail")

// Get returns a rendition as JPEG. It fails with ErrNone, with the errors of reading the file, and with fsapi.Busy
// if too many requests wait or the file changed meanwhile.
func (m *Maker) Get(ctx context.Context, o *Original, size Size) ([]byte, error) {
	if m.o.Space <= 0 {
		return nil, fmt.Errorf("%w: disk_cache.thumbnails is 0", ErrNone)
	}
	e := identify(m.o.Key, o, size)
	if image, err := m.cached(e); image != nil || err != nil {
		return image, err
	}
	defer m.waiting.Add(-1)
	if m.waiting.Add(1) > maxWaiting {
		return nil, fsapi.Errorf(fsapi.Busy, "too many thumbnails are being made: try again shortly")
	}
	unlock, err := m.making.LockContext(ctx, e.name)
	if err != nil {
		return nil, vfs.Interrupted(ctx)
	}
	defer unlock()
	if image, err := m.cached(e); image != nil || err != nil {
		return image, err
	}
	image, err := m.render(ctx, o, size)
	return image, m.remember(ctx, o, e, image, err)
}

// The first byte of a cache entry.
const (
	isImage   = 'J'
	isFailure = 'F'
)

// failure is the cached reason why a file has no rendition.
type failure struct {
	Why    string     `json:"why"`
	Kind   fsapi.Kind `json:"kind,omitzero"`   // of a read error
	Until  time.Time  `json:"until,omitzero"`  // zero: as long as the content
	Memory int64      `json:"memory"`          // Options.Memory at the time; a higher limit allows a retry
	Needs  []string   `json:"needs,omitempty"` // missing programs; installing one allows a retry
}

func (f *failure) err() error {
	if f.Kind != 0 {
		return fsapi.Errorf(f.Kind, "%s", f.Why)
	}
	return fmt.Errorf("%w: %s", ErrNone, f.Why)
}

// cached returns nil and no error if the cache has no answer.
func (m *Maker) cached(e entry) ([]byte, error) {
	b := m.cache.get(e)
	if len(b) == 0 {
		return nil, nil
	}
	if b[0] == isImage {
		return b[1:], nil
	}
	var f failure
	if known := json.Unmarshal(b[1:], &f) == nil; known && f.Memory >= m.o.Memory &&
		(f.Until.IsZero() || m.o.Clock.Now().Before(f.Until)) && installed(f.Needs) == "" {
		return nil, f.err()
	}
	return nil, nil
}

// remember caches the outcome of render if it holds for every caller, and returns the error for this one.
func (m *Maker) remember(ctx context.Context, o *Original, e entry, image []byte, failed error) error {
	if err := vfs.Interrupted(ctx); err != nil && failed != nil {
		return err
	}
	now, err := o.File.Attr(ctx)
	if err != nil {
		return err
	}
	if !vfs.SameContent(&now, &o.Attr) {
		return fsapi.Errorf(fsapi.Busy, "the file is being written: try again later")
	}
	record := append([]byte{isImage}, image...)
	if failed != nil {
		f := m.failureOf(failed)
		if f == nil {
			return failed
		}
		text, _ := json.Marshal(f) // plain fields
		record, failed = append([]byte{isFailure}, text...), f.err()
	}
	if err := m.cache.put(e, record); err != nil {
		m.o.Log.Warn("a thumbnail could not be cached", "err", err)
	}
	return failed
}

// failureOf returns the record to cache for err, or nil if err concerns only this caller or this moment, such
// as a revoked permission.
func (m *Maker) failureOf(err error) *failure {
	f := &failure{Why: err.Error(), Memory: m.o.Memory}
	if errors.Is(err, errTimeout) {
		f.Until = m.o.Clock.Now().Add(afterTimeout)
	} else if missing, ok := errors.AsType[*program](err); ok {
		f.Needs = missing.names
	} else if errors.Is(err, sandbox.ErrUnavailable) {
		m.warn.Do(func() { m.o.Log.Warn("HEIC, AVIF and videos get no thumbnails", "err", err) })
		f.Until = m.o.Clock.Now().Add(afterReadError)
	} else if errors.Is(err, errProgram) {
		f.Until = m.o.Clock.Now().Add(afterProgram)
	} else if read, ok := errors.AsType[*readError](err); ok {
		if !errors.Is(read, fsapi.IO) && !errors.Is(read, fsapi.Corrupt) && !errors.Is(read, fsapi.Lost) {
			return nil
		}
		f.Why, f.Kind, f.Until = "the picture could not be read just now", fsapi.KindOf(read), m.o.Clock.Now().Add(afterReadError)
	}
	return f
}

var errTimeout = errors.New("reading the picture took more than a minute")

// headSize is the number of leading bytes from which the format is recognized.
const headSize = 8 << 10

func (m *Maker) render(ctx context.Context, o *Original, size Size) ([]byte, error) {
	s := &source{file: o.File, size: o.Attr.Size}
	var head [headSize]byte // read past the window of s, so that requests that wait hold little memory
	err := s.within(ctx, func() error { _, s.err = s.file.ReadAt(s.ctx, head[:min(headSize, s.size)], 0); return s.err })
	switch demuxer := demuxerFor(head[:]); {
	case err != nil:
		return nil, err
	case demuxer != "":
		return m.renderVideo(ctx, s, demuxer, size)
	case s.size > maxFile:
		return nil, fmt.Errorf("the file is larger than %d MiB", maxFile>>20)
	case isHEIF(head[:]):
		return m.renderHEIF(ctx, s, head[:], size)
	}
	image, err := m.renderPicture(ctx, s, size, 0)
	if fallback, ok := errors.AsType[*fallbackError](err); ok {
		return m.renderFallback(ctx, s, fallback, size)
	}
	return image, err
}

// renderPicture decodes in this process. If orient is not 0, it overrides the orientation that the picture
// states.
func (m *Maker) renderPicture(ctx context.Context, s *source, size Size, orient orientation) (image []byte, err error) {
	if err := m.workers.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer m.workers.Release(1)
	var p plan
	if err := s.within(ctx, func() (err error) { p, err = planFor(s, size.edge(), m.o.Memory); return err }); err != nil {
		return nil, err
	}
	if err := m.memory.Acquire(ctx, p.memory); err != nil { // the wait does not count towards maxTime
		return nil, err
	}
	defer m.memory.Release(p.memory)
	p.orientation = cmp.Or(orient, p.orientation)
	err = s.within(ctx, func() (err error) { image, err = p.run(size.edge()); return err })
	return image, err
}

// run decodes, scales and encodes.
func (p *plan) run(edge int) ([]byte, error) {
	r, err := p.decode()
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	err = jpeg.Encode(&out, shrink(r, edge, cmp.Or(p.orientation, upright)), &jpeg.Options{Quality: 82})
	return out.Bytes(), err
}
