package chaos

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// checkDeletion runs in the store's goroutine before each deletion of a blob, whichever code asks for it.
func (s *sim) checkDeletion(p *process, on drive.Info, name string) {
	id, isPart := segmentOf(name)
	if !isPart || p.dead.Load() {
		return
	}
	s.logf("the store deletes %s on %s", name, on.Name)
	if why := objectionToDeletion(s.ctx, p, id, on.ID, name); why != "" && !p.dead.Load() {
		s.badDeletion.CompareAndSwap(nil, new(fmt.Errorf("the store deleted %s on %s, although %s", name, on.Name, why)))
	}
}

// objectionToDeletion says why a part must stay (D32). It returns "" if the part may go, or if a fault hides the metadata.
func objectionToDeletion(ctx context.Context, p *process, id fsapi.SegmentID, on fsapi.DriveID, name string) string {
	m := p.meta.Load()
	seg, err := m.Segment(ctx, id)
	for i := range seg.Copies {
		c := &seg.Copies[i]
		if n := slices.Index(c.Drives, on); n >= 0 && blob.PartName(id, c, n) == name {
			return "its segment's record lists it"
		}
	}
	ownWrite := !blob.SegmentTime(id).Before(p.started.Truncate(time.Millisecond))
	if !errors.Is(err, fsapi.NotExist) || ownWrite {
		return ""
	}
	if dead, err := m.HasTombstone(ctx, id); err == nil && !dead {
		return "nothing records its segment as dead"
	}
	return ""
}

// withDeletions adds the finding of checkDeletion to the result of a step.
func (s *sim) withDeletions(err error) error {
	if bad := s.badDeletion.Load(); bad != nil {
		return errors.Join(*bad, err)
	}
	return err
}
