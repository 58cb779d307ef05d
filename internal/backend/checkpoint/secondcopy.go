package checkpoint

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/ditto"
)

// A bucket is often all that a fire leaves, so it has each blob of the log twice (D27). The second copy has the same bytes, and
// ditto.Suffix after its name. Readers treat it as one more drive.
//
// The log comes first: a second copy that cannot be written is only logged and tried again, and a full bucket gives them up.
// History has none. Nor has the newest group while it is routine, so that an idle store makes no request for them.

// secondCopy is a drive whose blobs are the second copies on another. It is for opening and creating them only.
type secondCopy struct{ drive.Drive }

// Stat implements drive.Drive.
func (c secondCopy) Stat(ctx context.Context, name string) (drive.Blob, error) {
	return c.Drive.Stat(ctx, name+ditto.Suffix)
}

// ReadAt implements drive.Drive.
func (c secondCopy) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	return c.Drive.ReadAt(ctx, name+ditto.Suffix, off, p)
}

// Create implements drive.Drive.
func (c secondCopy) Create(ctx context.Context, name string, size int64) (drive.Writer, error) {
	if drive.IsRewrite(ctx, name) {
		return drive.Rewrite(ctx, c.Drive, name+ditto.Suffix, size)
	}
	return c.Drive.Create(ctx, name+ditto.Suffix, size)
}

// Delete implements drive.Drive.
func (c secondCopy) Delete(ctx context.Context, name string) error {
	return c.Drive.Delete(ctx, name+ditto.Suffix)
}

// isSecondCopy reports whether d is a secondCopy.
func isSecondCopy(d drive.Drive) bool {
	_, is := d.(secondCopy)
	return is
}

// holder returns the drive on which a blob of p opens.
func (p *driveState) holder(o blobID) drive.Drive {
	if p.blobs[o].copies == onlySecond {
		return secondCopy{p.d}
	}
	return p.d
}

// takesSecondCopies reports whether second copies are to be written to the drive now.
func (p *driveState) takesSecondCopies() bool {
	return isBucket(p.d) && !p.full && !time.Now().Before(p.secondRetry)
}

// needsSecondCopy reports whether a group of the log should exist twice. REQUIRES logMu.
func (s *Shipper) needsSecondCopy(g storedGroup) bool {
	return !g.routine || len(s.groups) > 0 && g.last < s.groups[len(s.groups)-1].last
}

// putGroup writes a sealed group, and its second copy at the same time.
func (j *catchUpPass) putGroup(ctx context.Context, g storedGroup, blob []byte) (copies, error) {
	s, p := j.s, j.p
	twice := p.takesSecondCopies() && s.needsSecondCopy(g)
	var secondErr error
	err := j.unlocked(func() error {
		var second sync.WaitGroup
		defer second.Wait()
		if twice { // not with ctx: it is not essential
			second.Go(func() { secondErr = putGroup(s.ctx, secondCopy{p.d}, g.blobID, g.stamp, blob, s.o.StoreKey) })
		}
		return putGroup(ctx, p.d, g.blobID, g.stamp, blob, s.o.StoreKey)
	})
	if err == nil && twice && j.noteSecondCopy(secondErr) {
		return bothCopies, nil
	}
	return p.blobs[g.blobID].copies.withFirst(), err
}

// secondUpload writes the second copy of a checkpoint that goes straight to a bucket, which saves a download. It has no errors:
// storeSecondCopies makes up for a failure. The zero value discards all. Not safe for concurrent use.
type secondUpload struct {
	ctx    context.Context
	create func() (drive.Writer, error) // nil once it was called
	w      drive.Writer                 // nil after a failure
}

// beginSecondCopy does no I/O.
func (s *Shipper) beginSecondCopy(ctx context.Context, d drive.Drive, o blobID) *secondUpload {
	if !isBucket(d) || lock(ctx, s.logMu) != nil {
		return &secondUpload{}
	}
	defer unlock(s.logMu)
	if p := s.drives[d.Info().ID]; p == nil || !p.takesSecondCopies() {
		return &secondUpload{}
	}
	return &secondUpload{ctx: ctx, create: func() (drive.Writer, error) { return createBlob(ctx, secondCopy{d}, o, 0, false) }}
}

// Write implements io.Writer.
func (u *secondUpload) Write(p []byte) (int, error) {
	if u.create != nil {
		if w, err := u.create(); err == nil {
			u.w = w
		}
		u.create = nil
	}
	if u.w != nil {
		if _, err := u.w.Write(p); err != nil {
			u.abort()
		}
	}
	return len(p), nil
}

func (u *secondUpload) commit() {
	if u.w != nil {
		_ = u.w.Commit(u.ctx)
	}
}

func (u *secondUpload) abort() {
	if u.w != nil {
		u.w.Abort()
		u.w = nil
	}
}

// noteSecondCopy updates the backoff after the write of a second copy, and reports whether that has succeeded.
func (j *catchUpPass) noteSecondCopy(err error) bool {
	p := j.p
	switch {
	case err == nil:
		p.secondBackoff = 0
	case !errors.Is(err, errLogChanged) && j.s.ctx.Err() == nil:
		p.secondBackoff = min(max(2*p.secondBackoff, minBackoff), maxFullBackoff)
		p.secondRetry = time.Now().Add(p.secondBackoff)
		j.s.o.Log.Warn("a bucket lacks the second copy of a metadata object", "drive", p.d.Info().Name, "err", err, "retry", p.secondBackoff)
	}
	return err == nil
}

// storeSecondCopies writes those that the drive lacks, of the blobs of the log that it has.
func (j *catchUpPass) storeSecondCopies(ctx context.Context) {
	s, p := j.s, j.p
	if s.base == nil || !p.takesSecondCopies() {
		return
	}
	for _, g := range append(slices.Clone(s.groups), storedGroup{blobID: *s.base}) {
		if !p.has(g.blobID) || p.blobs[g.blobID].copies == bothCopies || !s.inLog(g.blobID) || !s.needsSecondCopy(g) {
			continue
		}
		if !j.noteSecondCopy(j.storeSecondCopy(ctx, g.blobID)) {
			return
		}
	}
}

// storeSecondCopy copies a blob from the cheapest drive that has it. The log is continued meanwhile.
func (j *catchUpPass) storeSecondCopy(ctx context.Context, o blobID) error {
	s, p := j.s, j.p
	if p.blobs[o].size > s.o.GroupBytes { // a Flush does not wait for it
		p.copyingBase = true
		defer func() { p.copyingBase = false }()
		s.publish()
	}
	payer := ^p.d.Info().ID // its own budget, so that the log's is never used up for this
	from := s.budget.downloads.meter(payer, s.baseBytes+s.groupBytes, append(j.sources(o), p.d)...)
	pause := func() error {
		s.logMu <- struct{}{}
		defer unlock(s.logMu)
		if !p.listed || !s.inLog(o) {
			return errLogChanged
		}
		return j.continueLog(ctx)
	}
	if err := j.unlocked(func() error { return copyFromAny(s.ctx, from, secondCopy{p.d}, o, s.o.StoreKey, pause) }); err != nil {
		return err
	}
	s.budget.downloads.budget.Forgive(payer)
	b := p.blobs[o]
	b.copies = bothCopies
	p.blobs[o] = b
	s.publish()
	return nil
}

// spareCopies returns the names of the second copies of the drive's blobs that match, and forgets them. One that is all that
// is left of its blob stays.
func (p *driveState) spareCopies(match func(blobID) bool) (names []string) {
	for o, b := range p.blobs {
		if b.copies == bothCopies && match(o) {
			b.copies = onlyFirst
			p.blobs[o], names = b, append(names, o.name()+ditto.Suffix)
		}
	}
	return names
}

// copies says which copies of a blob a drive has.
type copies uint8

const (
	onlyFirst copies = iota
	bothCopies
	onlySecond
)

// withFirst returns c after the first copy was written.
func (c copies) withFirst() copies { return min(c, bothCopies) }
