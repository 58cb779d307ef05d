package checkpoint

import (
	"context"
	"errors"
	"testing"
)

// noted is an Epochs that all machines share.
type noted struct{ last uint64 }

func (n *noted) Last(context.Context) (uint64, error) { return n.last, nil }

func (n *noted) Begin(_ context.Context, epoch uint64) error { n.last = epoch; return nil }

// TestNextMachine: another machine with the same history adds to the copies that are there, though a drive
// is away, unless that drive may have the newest epoch.
func TestNextMachine(t *testing.T) {
	w, epochs := newWorld(t, 3), &noted{}
	away := func(i int, err error) {
		w.drives[i].mu.Lock()
		defer w.drives[i].mu.Unlock()
		w.drives[i].fail = func(string, string) error { return err }
	}
	s := w.shipper(Options{Epochs: epochs})
	w.commits(10)
	must(t, s.Flush(t.Context()))
	first := s.Status()
	gone := errors.New("the machine is gone")
	away(0, gone)
	w.commits(10)
	s = w.shipper(Options{Epochs: epochs})
	_ = s.Flush(t.Context()) // one drive lacks something
	if st := s.Status(); st.Epoch != first.Epoch || st.CheckpointSeq != first.CheckpointSeq {
		t.Errorf("went on as %+v, was %+v", st, first)
	}
	w.check(w.drives[1:], w.last())

	// The next begins anew on one drive, which then goes away with it.
	away(0, nil)
	away(1, gone)
	away(2, gone)
	s = w.shipper(Options{Epochs: epochs})
	s.RequestNewEpoch("for a test")
	w.commits(10)
	_ = s.Flush(t.Context())
	later := s.Status().Epoch
	away(0, gone)
	away(1, nil)
	away(2, nil)
	w.commits(10)
	s = w.shipper(Options{Epochs: epochs})
	_ = s.Flush(t.Context())
	if st := s.Status(); later <= first.Epoch || st.Epoch <= later {
		t.Errorf("epoch %d after %d and %d", st.Epoch, first.Epoch, later)
	}
	away(0, nil)
	w.check(w.drives, w.last())

	epochs.last = 0 // somebody who does not note it may have been there
	was := s.Status().Epoch
	s = w.shipper(Options{Epochs: epochs})
	must(t, s.Flush(t.Context()))
	if st := s.Status(); st.Epoch <= was {
		t.Errorf("epoch %d after %d", st.Epoch, was)
	}
}
