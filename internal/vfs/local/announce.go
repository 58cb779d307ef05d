package local

import (
	"context"
	"maps"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/vfs"
)

// An upload or a copy announces its size with vfs.AllocCheckQuota. If that exceeds all the space that the store could
// give up, the trash and snapshots must not give way to it in vain (D25). But the size alone proves nothing, because the
// data may compress or be stored already. So the write may use the space that is free, and is judged when it needs
// more, by what it has taken so far.

// oversizedWrites has the files whose announced size exceeds the space on offer. Safe for concurrent use.
type oversizedWrites struct {
	mu    sync.Mutex
	byIno map[fsapi.Ino]*oversizedWrite // guarded by mu
}

// oversizedWrite is immutable. It lapses when its handle is closed.
type oversizedWrite struct {
	f           *file
	off, length int64
	// The bytes that were free before the first write, with and without those that could be given up.
	offered, unused int64
}

func (w *oversizedWrite) hasLapsed() bool { return w.f.checkUsable(vfs.OpenWrite) != nil }

// announce notes that f is about to be written in a range.
func (s *freeSpaceCache) announce(ctx context.Context, adm *admission, f *file, off, length int64) {
	if adm.o.MakeRoom == nil {
		return
	}
	var w *oversizedWrite
	b := adm.writeback.budget
	if m, err := s.sample(ctx, adm, f.n, spaceSampleTTL); err == nil && m.freeAfter(b, length) < 0 { // the writes report an error
		if free, _, err := s.offer(ctx, adm, f.n); err == nil && length > free.MinCopies-b.unstored() {
			w = &oversizedWrite{f, off, length, free.MinCopies - b.unstored(), m.MinCopies - b.unstored()}
		}
	}
	o := &s.oversized
	o.mu.Lock()
	defer o.mu.Unlock()
	maps.DeleteFunc(o.byIno, func(ino fsapi.Ino, w *oversizedWrite) bool { return ino == f.n.ino || w.hasLapsed() })
	if w == nil {
		return
	}
	if o.byIno == nil {
		o.byIno = map[fsapi.Ino]*oversizedWrite{}
	}
	o.byIno[f.n.ino] = w
}

// of returns the oversized write of n, or nil.
func (o *oversizedWrites) of(n *node) *oversizedWrite {
	o.mu.Lock()
	defer o.mu.Unlock()
	if w := o.byIno[n.ino]; w != nil && !w.hasLapsed() {
		return w
	}
	return nil
}

// checkAnnounced returns fsapi.NoSpace if n has an oversized write whose rest would not fit, even if it shrank as much as
// the part that is written. It may flush dirty data, so the caller must hold no lock.
func (s *freeSpaceCache) checkAnnounced(ctx context.Context, adm *admission, n *node) error {
	w := s.oversized.of(n)
	if w == nil {
		return nil
	}
	_ = adm.writeback.flushNode(n) // fsync reports a failure to the writer
	m, failed := s.sample(ctx, adm, n, -1)
	free, _, err := s.offer(ctx, adm, n)
	written, ratio := min(max(n.attr().Size-w.off, 0), w.length), 1.0
	if written > 0 {
		// The first figure is too low if the trash was not counted yet, and the second once garbage has been freed.
		taken := max(w.offered-free.MinCopies, w.unused-m.MinCopies)
		ratio = min(float64(taken)/float64(written), 1)
	}
	if err != nil || failed != nil || float64(w.length-written)*ratio <= float64(free.MinCopies) {
		return nil
	}
	return fsapi.Errorf(fsapi.NoSpace, "%s do not fit, because the drives have room for only %s: delete something, or add a drive",
		units.FormatSize(w.length), units.FormatSize(max(w.offered, free.MinCopies)))
}
