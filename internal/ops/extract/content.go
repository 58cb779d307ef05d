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

	mu    sync.Mutex
	found map[fsapi.SegmentID][]fsapi.Placement // the results of search; guarded by mu
}

// maxRemembered limits the entries in content.found and in breaker.unavailable.
const maxRemembered = 1 << 14

func openContent(s *recovery.Source) (c *content, err error) {
	c = &content{Index: s.Meta, source: s, drives: readonly.Drives{}, found: map[fsapi.SegmentID][]fsapi.Placement{}}
	for id, d := range s.Drives {
		if d.Info().Kind == drives.KindBucket {
			d = &breaker{Drive: d, now: time.Now, unavailable: map[string]error{}}
		}
		c.drives[id] = d
	}
	c.blobs, err = c.drives.Blobs(c, s.Keys, nil)
	return c, err
}

// Segment implements blob.Index. It adds the copies that search has found, and searches if the recorded ones are on missing drives.
func (c *content) Segment(ctx context.Context, id fsapi.SegmentID) (fsapi.Segment, error) {
	seg, err := c.Index.Segment(ctx, id)
	if err != nil {
		return seg, err
	}
	if !c.drives.Holds(&seg) {
		c.search(ctx, &seg)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	seg.Copies = slices.Concat(seg.Copies, c.found[id])
	return seg, nil
}

// search returns the copies of a segment that have parts outside its record. The metadata on the drives is some seconds
// older than their data, which may have been copied or moved meanwhile.
func (c *content) search(ctx context.Context, seg *fsapi.Segment) []fsapi.Placement {
	c.mu.Lock()
	defer c.mu.Unlock()
	found, known := c.found[seg.ID]
	if known {
		return found
	}
	if on := c.holders(ctx, blob.SegmentName(seg.ID)); len(on) > 0 {
		found = append(found, fsapi.Placement{Drives: on})
	}
	for _, shards := range shardLayouts(seg) {
		for n := range shards.Drives {
			if on := c.holders(ctx, blob.ShardName(seg.ID, n)); len(on) > 0 {
				shards.Drives[n] = on[0]
			}
		}
		found = append(found, shards)
	}
	found = slices.DeleteFunc(found, func(p fsapi.Placement) bool { return !p.Readable() || isRecorded(seg, &p) })
	if len(c.found) >= maxRemembered {
		clear(c.found)
	}
	c.found[seg.ID] = found
	return found
}

// holders returns the drives that have a blob.
func (c *content) holders(ctx context.Context, name string) (on []fsapi.DriveID) {
	for id, d := range c.drives {
		if n, _ := d.ReadAt(ctx, name, 0, make([]byte, 1)); n > 0 {
			on = append(on, id)
		}
	}
	return on
}

// shardLayouts returns an empty copy for each erasure code that a segment has or is to get.
func shardLayouts(seg *fsapi.Segment) (list []fsapi.Placement) {
	add := func(k, m int) {
		if k > 0 && !slices.ContainsFunc(list, func(p fsapi.Placement) bool { return p.K == k && p.M == m }) {
			list = append(list, fsapi.Placement{K: k, M: m, Drives: make([]fsapi.DriveID, k+m)})
		}
	}
	for _, p := range seg.Copies {
		add(p.K, p.M)
	}
	for _, w := range seg.Want {
		add(w.K, w.M)
	}
	return list
}

// isRecorded reports whether a segment's record has all parts of a copy.
func isRecorded(seg *fsapi.Segment, p *fsapi.Placement) bool {
	for n, on := range p.Drives {
		if on != 0 && !seg.HasPartOn(p.Sharded(), n, on) {
			return false
		}
	}
	return true
}

// readChunks is blob.Store.ReadChunks. It reads a chunk that has failed once more if search finds other parts of its segment.
func (c *content) readChunks(ctx context.Context, vol fsapi.VolumeID, chunks []fsapi.Chunk, fn func(i int, data []byte, err error) error) error {
	var moved []fsapi.Chunk
	var at []int // their indices in chunks
	err := c.blobs.ReadChunks(ctx, vol, chunks, func(i int, data []byte, err error) error {
		if err == nil || !c.hasMoved(ctx, vol, chunks[i].ID) {
			return fn(i, data, err)
		}
		moved, at = append(moved, chunks[i]), append(at, i)
		return nil
	})
	if err != nil || len(moved) == 0 {
		return err
	}
	return c.blobs.ReadChunks(ctx, vol, moved, func(i int, data []byte, err error) error { return fn(at[i], data, err) })
}

// hasMoved reports whether a chunk's segment has parts outside its record, and lets later reads use them.
func (c *content) hasMoved(ctx context.Context, vol fsapi.VolumeID, id fsapi.ChunkID) bool {
	rec, err := c.Chunk(ctx, vol, id)
	if err != nil {
		return false
	}
	seg, err := c.Index.Segment(ctx, rec.Loc.Segment)
	if err != nil || len(c.search(ctx, &seg)) == 0 {
		return false
	}
	c.blobs.InvalidateLocation(seg.ID)
	return true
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
