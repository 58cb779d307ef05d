package dir

import (
	"cmp"
	"errors"
	"io/fs"
	"path"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

var _ drive.CrashTracker = (*Drive)(nil)

// markInterval is how often writes renew the dirty mark. Each renewal advances the time from which a crash
// makes blobs suspect, which limits how much must be verified afterwards.
const markInterval = time.Hour

// attachment tracks the drive's dirty mark, which works like the dirty bit of a file system. It is set durably
// before the first write, and cleared by a clean Close. If Open finds it set, the blobs written since the time
// in the mark must be verified. That time is preserved until AcknowledgeUnclean, even across further crashes.
type attachment struct {
	mu sync.Mutex
	// All below is guarded by mu.
	uncleanSince time.Time // from the mark that Open found; zero if that was clean
	acknowledged bool      // AcknowledgeUnclean has been called
	dirty        bool      // the stored mark is dirty
	renewed      time.Time // when this Drive last wrote the mark; zero if never
}

// unacknowledged reports whether the mark records a crash that must not be forgotten yet. REQUIRES a.mu.
func (a *attachment) unacknowledged() bool { return !a.uncleanSince.IsZero() && !a.acknowledged }

// loadMark reads the mark at Open. A missing mark counts as clean: the drive is unwritten or from an earlier
// release. A damaged mark makes all blobs suspect.
func (d *Drive) loadMark() error {
	b, err := osfs.ReadFile(d.fs, path.Join(d.opts.Path, privateDir, markFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil && !fsapi.IsDamage(err) {
		return d.describe(err, "read the mark of", "")
	}
	m, err := identity.ParseAttachment(b)
	a := &d.attached
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case err != nil:
		a.dirty, a.uncleanSince = true, time.Unix(0, 0)
	case !m.Clean:
		a.dirty, a.uncleanSince = true, m.Since
	}
	return nil
}

// reloadMark reads the mark after an outage, which to the disk was a crash. Writing it back shows that the disk takes writes.
func (d *Drive) reloadMark() error {
	a, now := &d.attached, d.opts.Clock.Now()
	a.mu.Lock()
	if a.acknowledged {
		a.uncleanSince, a.acknowledged = time.Time{}, false
	}
	a.mu.Unlock()
	if err := d.loadMark(); err != nil {
		return err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.dirty && a.uncleanSince.IsZero() { // the disk has lost even the mark
		a.uncleanSince = a.renewed
	}
	err := d.markLocked(identity.Attachment{Clean: !a.dirty, Since: cmp.Or(a.uncleanSince, now)}, now)
	if fsapi.KindOf(err) == fsapi.NoSpace { // a full drive must open, so that blobs can be deleted
		return nil
	}
	return missingDirAsIO(err)
}

// markDirty sets or renews the dirty mark before a write. A renewal stores the time of the previous one, so the
// mark keeps covering the most recent writes.
func (d *Drive) markDirty() error {
	now := d.opts.Clock.Now()
	a := &d.attached
	a.mu.Lock()
	defer a.mu.Unlock()
	age := now.Sub(a.renewed)
	fresh := age >= 0 && age < markInterval // age is negative if the clock was set back
	if a.dirty && (fresh || a.unacknowledged()) {
		return nil
	}
	since := now
	if a.dirty && !a.renewed.IsZero() {
		since = a.renewed
	}
	return d.markLocked(identity.Attachment{Since: since}, now)
}

// markLocked writes the mark. REQUIRES attachment.mu.
func (d *Drive) markLocked(m identity.Attachment, now time.Time) error {
	err := osfs.ReplaceFile(d.fs, path.Join(d.opts.Path, privateDir, markFile), identity.AppendAttachment(nil, m), 0o600)
	if err != nil {
		return fsapi.Wrap(kindOf(err), err, "mark the drive as in use")
	}
	d.attached.dirty, d.attached.renewed = !m.Clean, now
	return nil
}

// markClean clears the dirty mark at Close, when no commit is running and all earlier ones are durable. If that
// fails, the only cost is a needless verification.
func (d *Drive) markClean() {
	a := &d.attached
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.dirty || a.unacknowledged() {
		return
	}
	now := d.opts.Clock.Now()
	_ = d.markLocked(identity.Attachment{Clean: true, Since: now}, now)
}

// UncleanSince implements drive.CrashTracker.
func (d *Drive) UncleanSince() (since time.Time, ok bool) {
	d.attached.mu.Lock()
	defer d.attached.mu.Unlock()
	return d.attached.uncleanSince, !d.attached.uncleanSince.IsZero()
}

// AcknowledgeUnclean implements drive.CrashTracker.
func (d *Drive) AcknowledgeUnclean() {
	d.attached.mu.Lock()
	defer d.attached.mu.Unlock()
	d.attached.acknowledged = true
}
