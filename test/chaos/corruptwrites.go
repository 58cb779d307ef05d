package chaos

import (
	"errors"
	"maps"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// writeCorrupter flips a bit in new parts of one segment, like a drive that acknowledges a write that went wrong.
type writeCorrupter struct {
	sim     *sim
	segment fsapi.SegmentID
	limit   int // of parts

	mu      sync.Mutex
	damaged map[part][]byte // guarded by mu
	err     error           // guarded by mu
}

func (c *writeCorrupter) corrupt(p part) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if id, _ := segmentOf(p.name); id != c.segment || len(c.damaged) == c.limit {
		return
	}
	data, err := c.sim.readPart(p)
	if err == nil && len(data) > 0 {
		c.sim.logf("%v is written wrongly", p)
		data[len(data)/2] ^= 1
		c.damaged[p] = data
		err = c.sim.writePart(p, data)
	}
	c.err = errors.Join(c.err, err)
}

// corruptWrites gives a segment of the named file other copies, some of whose parts are written wrongly. The store must
// not give up the old copies for them.
func (s *sim) corruptWrites() error {
	want, err := parseCopies(s.args["copies"])
	if err != nil {
		return err
	}
	segments, err := s.segmentsOfFile(s.args["file"])
	if err != nil || len(segments) == 0 {
		return err
	}
	if ok, err := s.canChangePolicy(); !ok {
		return err
	}
	if ok, err := s.canLose(noPart); !ok {
		return err
	}
	id := pick(s.rng, segments...).ID
	if _, err := s.store.Meta.ChangeSegment(s.ctx, id, func(seg *fsapi.Segment) error { seg.Want = want.Copies; return nil }); err != nil {
		return err
	}
	pending, err := s.store.Meta.PendingOf(s.ctx, id)
	if errors.Is(err, fsapi.NotExist) { // it has those copies already
		return nil
	}
	if err != nil {
		return err
	}
	c := &writeCorrupter{sim: s, segment: id, limit: 1 + s.rng.IntN(3), damaged: map[part][]byte{}}
	for _, d := range s.drives {
		d.corrupter.Store(c)
	}
	err = s.store.Upkeep.AttemptPending(s.ctx, pending)
	s.awaitDriveCalls()
	for _, d := range s.drives {
		d.corrupter.Store(nil)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.Copy(s.damaged, c.damaged)
	return errors.Join(c.err, s.unexcusedCopy(err))
}
