package checkpoint

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file writes the mirror files of one drive.

// Sizes of mirror files, in bytes.
const (
	mirrorFileBytes = 4 << 20 // from which records go to the next file
	recordBytes     = 1 << 20 // of batches, from which they go to the next record
	pageBytes       = 4096    // writes are whole pages, so that the kernel never reads one first
	minGrowth       = 64 << 10
	maxGrowth       = 1 << 20
)

// mirrorFile is a mirror file of this process.
type mirrorFile struct {
	name string
	log  drive.Log
	size int    // bytes that are allocated
	last kv.Seq // it has no later batch
}

// reusable reports whether the file has about the usual size. A single large batch can make it much larger.
func (f *mirrorFile) reusable() bool { return f.size <= 2*mirrorFileBytes }

// mirrorWriter appends batches to the mirror files of one drive. One goroutine at a time.
type mirrorWriter struct {
	m *Mirror
	d MirrorDrive

	from, seq kv.Seq        // the files have the batches after from, up to seq
	files     []*mirrorFile // oldest first; records go to the last
	off       int           // of the next record
	page      []byte        // the bytes from the start of off's page up to off

	hasKeyring    bool // the drive has the keyring of keyGeneration
	keyGeneration uint64
	otherHistory  bool // the drive's log may be that of another history
}

var (
	errMirrorFull = errors.New("its copy of the metadata is too far behind")
	errLogTrimmed = errors.New("it has missed changes")
)

// newMirrorWriter returns a writer that continues the groups and mirror files on a drive. If the engine no longer has the batches
// for that, it starts after durable, and its records are of use only when the groups have got there.
func newMirrorWriter(ctx context.Context, m *Mirror, d MirrorDrive, durable kv.Seq) (*mirrorWriter, error) {
	if seq := m.s.published().SeqOn(d.Drive.Info().ID); seq > 0 {
		if before, _, ok := m.engine.ReadLog(seq, durable); ok && before.Stamp != 0 {
			return &mirrorWriter{m: m, d: d, from: seq, seq: seq}, nil
		}
	}
	c := readCatalog(ctx, []drive.Drive{d.Drive}) // the Shipper may not have looked yet
	shipped, err := c.shippedHead(ctx, m.s.o.StoreKey)
	if err != nil {
		return nil, err
	}
	later, err := c.mirroredAfter(ctx, m.s.o.StoreKey, shipped)
	if err != nil {
		return nil, err
	}
	for _, end := range slices.Backward(append([]kv.Batch{{Seq: shipped.Seq, Stamp: shipped.Stamp}}, later...)) {
		if end.Seq > durable || end.Stamp == 0 {
			continue
		}
		before, _, ok := m.engine.ReadLog(end.Seq, durable)
		if !ok {
			break
		}
		if before.Stamp == end.Stamp { // otherwise a crash has lost it
			return &mirrorWriter{m: m, d: d, from: shipped.Seq, seq: end.Seq}, nil
		}
	}
	m.requestFlush()
	return &mirrorWriter{m: m, d: d, from: durable, seq: durable, otherHistory: shipped.Stamp != 0}, nil
}

// append returns when the drive has the batches up to head, and the keys for them. After errMirrorFull it may be called again.
func (w *mirrorWriter) append(ctx context.Context, durable, head kv.Seq) error {
	before, batches, ok := w.m.engine.ReadLog(w.seq, head)
	if !ok {
		return errLogTrimmed
	}
	if err := w.updateKeyring(ctx); err != nil {
		return err
	}
	if len(w.files) == 0 { // also without batches, to learn whether the drive takes any
		if err := w.nextFile(ctx); err != nil {
			return err
		}
	}
	for len(batches) > 0 {
		if w.off >= mirrorFileBytes {
			if err := w.nextFile(ctx); err != nil {
				return err
			}
		}
		buf, start := w.page, w.off-len(w.page)
		for len(batches) > 0 && start+len(buf) < mirrorFileBytes {
			n := 0
			for size := 0; n < len(batches) && size < recordBytes; n++ {
				size += entryBytes(batches[n])
			}
			buf = mirrorRecord{w.m.run, before, durable}.appendTo(buf, w.m.s.o.StoreKey, batches[:n])
			before, batches = batches[n-1].Position, batches[n:]
		}
		if err := w.write(ctx, buf, start, before.Seq); err != nil {
			return err
		}
	}
	return nil
}

// write stores records, which end with batch last, at the start of a page. A file grows in steps that are filled with zeros: most
// writes then change no metadata of the file system, which would take a second flush of the disk.
func (w *mirrorWriter) write(ctx context.Context, buf []byte, start int, last kv.Seq) error {
	f, end := w.files[len(w.files)-1], start+len(buf)
	padded := roundUp(end, pageBytes)
	if padded > f.size && end < mirrorFileBytes {
		padded = min(padded+min(max(f.size, minGrowth), maxGrowth), mirrorFileBytes+minGrowth)
	}
	f.last = last // a failed write may have taken place
	if err := f.log.WriteAt(ctx, append(buf, make([]byte, padded-end)...), int64(start)); err != nil {
		return err
	}
	f.size, w.off, w.seq = max(f.size, padded), end, last
	w.page = slices.Clone(buf[len(buf)-end%pageBytes:])
	return nil
}

// nextFile continues in the oldest file if the groups on this drive have all its batches, and otherwise in a new one.
func (w *mirrorWriter) nextFile(ctx context.Context) error {
	w.releaseFiles(func(f *mirrorFile) bool { return !f.reusable() && f.last <= w.shipped() })
	used := int64(0)
	for _, f := range w.files {
		used += int64(f.size)
	}
	switch {
	case len(w.files) > 0 && w.files[0].last <= w.shipped():
		w.files = append(w.files[1:], w.files[0])
	case used >= w.d.MaxBytes:
		w.m.requestFlush()
		return errMirrorFull
	default:
		if used >= w.d.MaxBytes/2 {
			w.m.requestFlush()
		}
		f := &mirrorFile{name: prefixMirror + rand.Text()}
		w.files = append(w.files, f)
		w.m.sweeper.hold(f.name)
		var err error
		if f.log, err = drive.LogCreatorOf(w.d.Drive).CreateLog(ctx, f.name); err != nil {
			return err
		}
	}
	w.off, w.page = 0, nil
	return nil
}

// shipped returns the batch up to which the drive needs no mirror files.
func (w *mirrorWriter) shipped() kv.Seq { return w.m.s.published().SeqOn(w.d.Drive.Info().ID) }

// releaseFiles leaves the files that match to the sweeper.
func (w *mirrorWriter) releaseFiles(match func(*mirrorFile) bool) {
	w.files = slices.DeleteFunc(w.files, func(f *mirrorFile) bool {
		if !match(f) {
			return false
		}
		w.m.sweeper.release(w.d.Drive.Info().ID, f.name, f.last)
		return true
	})
}

// releaseAll ends the use of w, which may be nil.
func (w *mirrorWriter) releaseAll() {
	if w != nil {
		w.releaseFiles(func(*mirrorFile) bool { return true })
	}
}

// hasSpareFiles reports whether w, which may be nil, takes more space than a store at rest needs.
func (w *mirrorWriter) hasSpareFiles() bool {
	return w != nil && (len(w.files) > 1 || len(w.files) == 1 && !w.files[0].reusable())
}

// releaseSpareFiles keeps only the current file, unless that is too large.
func (w *mirrorWriter) releaseSpareFiles() {
	current := w.files[len(w.files)-1]
	w.releaseFiles(func(f *mirrorFile) bool { return f != current || !f.reusable() })
}

// updateKeyring gives the drive the current keyring: a batch may refer to a new volume.
func (w *mirrorWriter) updateKeyring(ctx context.Context) error {
	s, d := w.m.s, w.d.Drive
	if s.o.Keyring == nil {
		return nil
	}
	generation := w.m.o.KeyGeneration()
	if w.hasKeyring && generation == w.keyGeneration {
		return nil
	}
	was := s.published().keyrings[d.Info().ID]
	if was == "" && w.otherHistory { // that keeps its keyring, and no record continues it: the Shipper replaces both
		return nil
	}
	if was == "" {
		copies, err := readKeyrings(ctx, []drive.Drive{d})
		if err != nil && !errors.Is(err, fsapi.NotExist) && !fsapi.IsDamage(err) {
			return err
		}
		if now := s.o.Keyring(); len(copies) == 1 && slices.Equal(copies[0], now) {
			was = string(now)
		}
	}
	_, err := s.writeKeyring(ctx, d, was)
	w.hasKeyring, w.keyGeneration = err == nil, generation
	return err
}
