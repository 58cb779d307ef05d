// Package hedge decorates a drive so that a read gives up when the drive has stalled, and its caller can ask for
// another copy.
//
// A read does not give up because it takes long: behind a saturated link all reads do, and asking twice would
// double the traffic. It gives up when none of the drive's reads has ended for several times as long as is usual.
// Long reads are made in pieces, so that progress shows. Who asks a drive that has stalled has no better copy, and
// waits longer. If that is in vain too, the drive is away: its reads fail at once for a while.
//
// Timeout applies the same rule to writes, and to reads that must not be cut into pieces.
//
// It owns: the pace of a drive. It must not know what is read, nor which other copies there are.
//
// Goroutines: one for each piece. One that hangs stays, with its own buffer; no more are started once its drive is away.
package hedge

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const (
	pieceBytes   = 256 << 10
	piecesAtOnce = 8 // of one read

	usualTimes = 4                      // a drive has stalled after so many times the usual gap between answers
	leastStall = 500 * time.Millisecond // but not before this: TCP may wait 200 ms to send a packet again
	restTime   = time.Second            // for which it then counts as stalled, at least
	lastResort = 4 * time.Second        // without an answer, after which a drive is away
	wakeTime   = 30 * time.Second       // in place of both, for a drive that spins down
	awayTime   = 10 * time.Second       // for which it then is, at least
)

// Pace is how one drive answers. Safe for concurrent use.
type Pace struct {
	stall, away time.Duration // the least times without an answer that make it so
	buffers     sync.Pool     // of *[pieceBytes]byte

	mu           sync.Mutex
	pending      int64         // bytes; guarded by mu
	since        time.Time     // of the last answer, or of the question that ended an idle time; guarded by mu
	usual        time.Duration // between answers while some are pending; guarded by mu
	stalledUntil time.Time     // guarded by mu
	awayUntil    time.Time     // guarded by mu
}

// NewPace returns the pace of a drive that has not been read yet, and may have to wake up first.
func NewPace(spindown bool) *Pace {
	if spindown {
		return &Pace{stall: wakeTime, away: wakeTime}
	}
	return &Pace{stall: leastStall, away: lastResort}
}

// Pending is how many bytes were asked for and have not come.
func (p *Pace) Pending() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.pending
}

// Stalled reports whether other copies should be read first.
func (p *Pace) Stalled() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.stalledLocked()
}

func (p *Pace) stalledLocked() bool {
	return time.Now().Before(p.stalledUntil) || p.pending > 0 && p.leftLocked(false) <= 0 || p.awayLocked()
}

func (p *Pace) awayLocked() bool {
	return time.Now().Before(p.awayUntil) || p.pending > 0 && p.leftLocked(true) <= 0
}

// leftLocked is how much longer a read waits for the drive's next answer; last: it has no better copy.
func (p *Pace) leftLocked(last bool) time.Duration {
	if last {
		return p.away - time.Since(p.since)
	}
	return min(max(usualTimes*p.usual, p.stall), p.away) - time.Since(p.since)
}

// begin counts a read, unless the drive is away. last says that it has stalled.
func (p *Pace) begin(bytes int) (last, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.awayLocked() {
		return false, false
	}
	last = p.stalledLocked()
	if p.pending == 0 {
		p.since = time.Now()
	}
	p.pending += int64(bytes)
	return last, true
}

// end counts the end of a read.
func (p *Pace) end(bytes int, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pending -= int64(bytes)
	switch fsapi.KindOf(err) {
	case fsapi.Interrupted, fsapi.TimedOut: // its caller gave up
	case fsapi.NoDevice:
		p.awayUntil = time.Now().Add(awayTime)
	default:
		p.usual += (time.Since(p.since) - p.usual) / 8
		p.since = time.Now()
	}
}

// patience is leftLocked for a read that gives up when none is left.
func (p *Pace) patience(last bool) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	left := p.leftLocked(last)
	switch {
	case left > 0:
	case last:
		p.awayUntil = time.Now().Add(awayTime)
	default: // the next stall takes twice as long: the link may just be slow
		p.usual, p.stalledUntil = max(p.usual, time.Since(p.since)/2), time.Now().Add(restTime)
	}
	return left
}

// hedged is a drive whose reads give up.
type hedged struct {
	drive.Drive
	info drive.Info
	pace *Pace
}

// New decorates d, and gives it another Info. All that stand for one drive share a Pace. A read fails with fsapi.TimedOut when
// the drive has stalled, and says nothing of how many bytes a blob has that ends too early.
func New(d drive.Drive, info drive.Info, p *Pace) drive.Drive { return &hedged{d, info, p} }

// Info implements drive.Drive.
func (d *hedged) Info() drive.Info { return d.info }

// ReadAt implements drive.Drive.
func (d *hedged) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	all, ctx := errgroup.WithContext(ctx)
	all.SetLimit(piecesAtOnce)
	for piece := range slices.Chunk(p, pieceBytes) {
		at := off
		all.Go(func() error { return d.readPiece(ctx, name, at, piece) })
		off += pieceBytes
	}
	if err := all.Wait(); err != nil {
		return 0, err
	}
	return len(p), nil
}

// readPiece fills p. When it has given up, ctx ends.
func (d *hedged) readPiece(ctx context.Context, name string, off int64, p []byte) error {
	if ctx.Err() != nil {
		return d.givenUp(ctx, name)
	}
	last, ok := d.pace.begin(len(p))
	if !ok {
		return d.givenUp(ctx, name)
	}
	buf, ok := d.pace.buffers.Get().(*[pieceBytes]byte)
	if !ok {
		buf = new([pieceBytes]byte)
	}
	done := make(chan error, 1)
	go func() {
		n, err := d.Drive.ReadAt(ctx, name, off, buf[:len(p)])
		if n == len(p) && errors.Is(err, io.EOF) {
			err = nil
		}
		d.pace.end(len(p), err)
		done <- err
	}()
	for wait := d.pace.patience(last); wait > 0 && ctx.Err() == nil; wait = d.pace.patience(last) {
		select {
		case err := <-done:
			copy(p, buf[:])
			d.pace.buffers.Put(buf)
			return err
		case <-time.After(wait):
		case <-ctx.Done():
		}
	}
	return d.givenUp(ctx, name)
}

func (d *hedged) givenUp(ctx context.Context, name string) error {
	if err := ctx.Err(); err != nil {
		return fsapi.Wrap(fsapi.KindOf(err), err, "read "+name)
	}
	return fsapi.Errorf(fsapi.TimedOut, "drive %s: read %s: the drive has stopped answering", d.info.Label(), name)
}
