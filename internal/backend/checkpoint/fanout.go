package checkpoint

import (
	"bytes"
	"context"
	"errors"
	"io"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// uploadQueueBlocks is the number of checkpoint blocks buffered per drive.
const uploadQueueBlocks = 8

// fanoutWriter streams one checkpoint to several drives concurrently. It drops drives that fail or that delay the
// others by more than StragglerTimeout. A drive succeeds only once its blob is committed and verified.
type fanoutWriter struct {
	*writtenCheckpoint
	uploads []*driveUpload
	timeout time.Duration
	began   time.Time
	cancel  context.CancelFunc // aborts all uploads
}

// driveUpload is the goroutine that writes, commits and verifies the blob on one drive.
type driveUpload struct {
	blocks  chan []byte
	ended   chan struct{} // closed when err is set
	err     error
	dropErr error         // why it was dropped
	waited  time.Duration // total time that it blocked the writer
}

func (s *Shipper) newFanoutWriter(ctx context.Context, m *writtenCheckpoint) *fanoutWriter {
	m.errs = make([]error, len(m.drives))
	f := &fanoutWriter{writtenCheckpoint: m, timeout: s.o.StragglerTimeout, began: time.Now()}
	ctx, f.cancel = context.WithCancel(ctx)
	for _, d := range m.drives {
		second := s.beginSecondCopy(ctx, d, m.blobID)
		d = s.budget.downloads.meter(d.Info().ID, 0, d)[0]
		up := &driveUpload{blocks: make(chan []byte, uploadQueueBlocks), ended: make(chan struct{})}
		f.uploads, m.ended = append(f.uploads, up), append(m.ended, up.ended)
		s.jobs.Go(func() {
			defer close(up.ended)
			defer second.abort()
			up.err = up.run(drive.Essential(ctx), d, m.blobID, m.stamp, s.o.StoreKey, second)
		})
	}
	return f
}

func (up *driveUpload) run(ctx context.Context, d drive.Drive, o blobID, stamp clock.Stamp, key []byte, second *secondUpload) error {
	// If nothing was committed since the last checkpoint, that has the same name, and may be all that the drive has.
	state, err := examineBlob(ctx, d, o, stamp, key)
	if err != nil {
		return err
	}
	if state == blobIntact {
		return up.consume(ctx, d, io.Discard)
	}
	w, err := createBlob(ctx, d, o, 0, state == blobUnusable)
	if err != nil {
		return err
	}
	defer w.Abort()
	if err := up.consume(ctx, d, io.MultiWriter(w, second)); err != nil {
		return err
	}
	if err := w.Commit(ctx); err != nil {
		return err
	}
	if err := verifyBlob(ctx, d, o, key); err != nil {
		return err
	}
	second.commit()
	return nil
}

// consume writes all blocks to w.
func (up *driveUpload) consume(ctx context.Context, d drive.Drive, w io.Writer) error {
	for {
		select {
		case b, more := <-up.blocks:
			if !more {
				return nil
			}
			if _, err := w.Write(b); err != nil {
				return err
			}
		case <-ctx.Done():
			return fsapi.Errorf(fsapi.Interrupted, "drive %s: %w", d.Info().Name, context.Cause(ctx))
		}
	}
}

// activeUploads returns the uploads that have not failed or been dropped, and updates errs.
func (f *fanoutWriter) activeUploads() (list []*driveUpload) {
	for i, up := range f.uploads {
		if chans.IsClosed(up.ended) {
			up.dropErr = up.err
		}
		if f.errs[i] = up.dropErr; up.dropErr == nil {
			list = append(list, up)
		}
	}
	return list
}

func (f *fanoutWriter) write(ctx context.Context, b []byte) error {
	f.size += int64(len(b))
	b = bytes.Clone(b) // the caller's is valid during the call only
	for _, up := range f.activeUploads() {
		f.sendBlock(ctx, up, b)
	}
	if len(f.activeUploads()) == 0 {
		return noCheckpointError(f.errs)
	}
	return ctx.Err()
}

// sendBlock queues a block for one drive. It drops the drive if it is too slow, unless it is the last one.
func (f *fanoutWriter) sendBlock(ctx context.Context, up *driveUpload, b []byte) {
	select {
	case up.blocks <- b:
		return
	default:
	}
	start := time.Now()
	defer func() { up.waited += time.Since(start) }()
	var timeout <-chan time.Time
	if len(f.activeUploads()) > 1 {
		timeout = time.After(f.timeout - up.waited)
	}
	select {
	case up.blocks <- b:
	case <-up.ended:
	case <-timeout:
		up.dropErr = errSlow
	case <-ctx.Done():
	}
}

var errSlow = errors.New("the drive is much slower than another or does not answer: it gets the checkpoint separately")

// finish waits for the uploads. After the first succeeds, the others get four times its duration plus the timeout.
func (f *fanoutWriter) finish() {
	defer f.cancel()
	active := f.activeUploads()
	for _, up := range active {
		close(up.blocks)
	}
	results := make(chan *driveUpload, len(active))
	for _, up := range active {
		go func() { <-up.ended; results <- up }()
	}
	var timeout <-chan time.Time
	for range active {
		select {
		case up := <-results:
			if up.err == nil && timeout == nil {
				timeout = time.After(4*time.Since(f.began) + f.timeout)
			}
			continue
		case <-timeout:
		}
		break
	}
	f.recordResults()
}

// recordResults sets the final errs. Unfinished uploads count as too slow.
func (f *fanoutWriter) recordResults() {
	for i, up := range f.uploads {
		select {
		case <-up.ended:
			f.errs[i] = up.err
		default:
			f.errs[i] = errSlow
		}
		if up.dropErr != nil {
			f.errs[i] = up.dropErr
		}
	}
}

// noCheckpointError returns the error for a checkpoint that no drive stored.
func noCheckpointError(errs []error) error {
	if err := errors.Join(errs...); err != nil {
		return fsapi.Wrap(fsapi.IO, err, "no drive takes the metadata checkpoint")
	}
	return fsapi.Errorf(fsapi.NoSpace, "no drive is there to take the metadata checkpoint")
}
