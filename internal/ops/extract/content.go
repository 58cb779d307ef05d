package extract

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/readonly"
	"github.com/strakefs/strake/internal/store/recovery"
)

// content reads the chunks of one metadata group. Safe for concurrent use.
type content struct {
	blob.Index
	source *recovery.Source
	drives readonly.Drives
	blobs  *blob.Store

	mu         sync.Mutex
	unrecorded map[fsapi.SegmentID][]fsapi.DriveID // cached results of findUnrecorded; guarded by mu
}

// maxRemembered limits the entries in content.unrecorded and in breaker.unavailable.
const maxRemembered = 1 << 14

func openContent(s *recovery.Source) (c *content, err error) {
	c = &content{Index: s.Meta, source: s, drives: readonly.Drives{}, unrecorded: map[fsapi.SegmentID][]fsapi.DriveID{}}
	for id, d := range s.Drives {
		if d.Info().Kind == drives.KindBucket {
			d = &breaker{Drive: d, now: time.Now, unavailable: map[string]error{}}
		}
		c.drives[id] = d
	}
	c.blobs, err = c.drives.Blobs(c, s.Keys, nil)
	return c, err
}

// Segment implements blob.Index. If the recorded copies are on missing drives, it adds replicas that were
// written after the metadata was copied.
func (c *content) Segment(ctx context.Context, id fsapi.SegmentID) (fsapi.Segment, error) {
	seg, err := c.Index.Segment(ctx, id)
	if err == nil && !c.drives.Holds(&seg) {
		seg.Copies = append(slices.Clip(seg.Copies), fsapi.Placement{Drives: c.findUnrecorded(ctx, id)})
	}
	return seg, err
}

// findUnrecorded returns the drives that have a replica of the segment, regardless of the metadata.
func (c *content) findUnrecorded(ctx context.Context, id fsapi.SegmentID) []fsapi.DriveID {
	c.mu.Lock()
	defer c.mu.Unlock()
	found, known := c.unrecorded[id]
	if known {
		return found
	}
	for on, d := range c.drives {
		if n, _ := d.ReadAt(ctx, blob.SegmentName(id), 0, make([]byte, 1)); n > 0 {
			found = append(found, on)
		}
	}
	if len(c.unrecorded) >= maxRemembered {
		clear(c.unrecorded)
	}
	c.unrecorded[id] = found
	return found
}

// explain rewords the error of a chunk read. The usual advice assumes a running server, so explain instead names
// the missing drives that hold a copy.
func (c *content) explain(ctx context.Context, vol fsapi.VolumeID, id fsapi.ChunkID, cause error) error {
	rec, err := c.Chunk(ctx, vol, id)
	if err != nil {
		return cause
	}
	seg, err := c.Segment(ctx, rec.Loc.Segment)
	if err != nil {
		return cause
	}
	var missing []string
	for _, d := range c.source.Missing {
		if slices.ContainsFunc(seg.Copies, func(p fsapi.Placement) bool { return slices.Contains(p.Drives, d.ID) }) {
			missing = append(missing, d.Name)
		}
	}
	text := cause.Error()
	text = "no copy can be read: " + text[max(0, strings.Index(text, "chunk "+id.String())):] // without the advice before it
	if !c.drives.Holds(&seg) {
		text = "the drives that were found have no complete copy"
	}
	if len(missing) > 0 {
		text += "; connect drive " + strings.Join(missing, " or ") + ", or name it with --drive"
	}
	return errors.New(text)
}

// A bucket that has failed maxFailures requests in a row gets none for breakerPause.
const (
	maxFailures  = 2 * readonly.ParallelReads
	breakerPause = time.Minute
)

// breaker is a circuit breaker for reads from a bucket. Without it, each chunk of a lost segment would cost a
// billed request, and each chunk would wait for the retries on a dead connection.
type breaker struct {
	drive.Drive
	now func() time.Time

	mu          sync.Mutex
	unavailable map[string]error // blobs that are missing, archived or forbidden
	failures    int
	last        error
	retry       time.Time
}

// ReadAt implements drive.Drive.
func (b *breaker) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	if err := b.admit(name); err != nil {
		return 0, err
	}
	n, err := b.Drive.ReadAt(ctx, name, off, p)
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case err == nil || errors.Is(err, io.EOF):
		b.failures = 0
	case errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.Archived) || errors.Is(err, fsapi.Access):
		b.giveUp(name, err)
		b.failures = 0
	case ctx.Err() == nil:
		b.failures, b.last = b.failures+1, err
		// One blob that always fails must not keep the others from being read.
		if b.failures == maxFailures && b.reachable(ctx) {
			b.giveUp(name, err)
			b.failures = 0
		}
		b.retry = b.now().Add(breakerPause)
	}
	return n, err
}

// reachable reports whether the bucket responds, by asking for a blob that cannot exist.
func (b *breaker) reachable(ctx context.Context) bool {
	_, err := b.Stat(ctx, blob.SegmentName(fsapi.SegmentID{}))
	return errors.Is(err, fsapi.NotExist)
}

// giveUp makes further reads of a blob fail with err. The caller must hold b.mu.
func (b *breaker) giveUp(name string, err error) {
	if len(b.unavailable) >= maxRemembered {
		clear(b.unavailable)
	}
	b.unavailable[name] = err
}

// admit returns the cached error if a read of the blob should not be attempted.
func (b *breaker) admit(name string) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.failures >= maxFailures && b.now().Before(b.retry) {
		return b.last
	}
	return b.unavailable[name]
}
