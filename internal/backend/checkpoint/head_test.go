package checkpoint

import "testing"

// TestStaysAboveAbandoned: one new epoch outranks another history, even one from a later clock.
func TestStaysAboveAbandoned(t *testing.T) {
	w := newWorld(t, 1)
	var abandoned uint64
	o := Options{AbandonedEpoch: func() uint64 { return abandoned }}
	flush := func(s *Shipper) uint64 {
		w.commits(3)
		must(t, s.Flush(t.Context()))
		w.check(w.drives, w.last())
		return s.Status().Epoch
	}
	s := w.shipper(o)
	abandoned = 2 * flush(s)
	raised := flush(s)
	if raised <= abandoned {
		t.Errorf("epoch %d is not above %d", raised, abandoned)
	}
	if got := flush(w.shipper(o)); got != raised {
		t.Errorf("a restart changed the epoch from %d to %d", raised, got)
	}
}
