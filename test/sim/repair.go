package sim

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// loss is drives that break at the same time.
type loss struct {
	what string
	has  func(i int) bool
}

// losses are those that people ask about: a drive, a node and a rack, each another one.
func losses(f fleet) []loss {
	node := func(i int) int { return i / f.drives }
	return []loss{
		{"a drive", func(i int) bool { return i == 0 }},
		{"a node", func(i int) bool { return node(i) == f.nodes }},
		{"a rack", func(i int) bool { return node(i)/f.nodes == 2 }},
	}
}

// repaired is what a repair took.
type repaired struct {
	what        string
	drives      int
	segments    int           // that lacked something
	safe        time.Duration // until none of them would have been lost with one drive more
	whole       time.Duration // until all was as before
	written     float64       // bytes, to all disks
	leaderBytes float64       // bytes that the leader received and sent
}

func (r repaired) String() string {
	return fmt.Sprintf("%s: %d drives, %d segments, safe after %v, whole after %v (%.0f MB/s)", r.what, r.drives, r.segments,
		r.safe.Round(time.Second), r.whole.Round(time.Second), r.written/r.whole.Seconds()/1e6)
}

// repair breaks drives and waits until every segment is whole.
func (s *store) repair(ctx context.Context, l loss) (r repaired, err error) {
	leaderBytes := func() float64 { return s.disks.leaderCard.in.passed() + s.disks.leaderCard.out.passed() }
	begun, passed, written := time.Now(), leaderBytes(), s.disks.written.Load()
	r.what, r.drives = l.what, s.lose(l.has)
	st, err := s.look(ctx, 1<<62)
	if r.segments = st.lacking; err != nil {
		return r, err
	}
	if st.lost > 0 {
		return r, fmt.Errorf("%d segments are lost with %s, though they outlive it", st.lost, l.what)
	}
	for st.lacking > 0 {
		took := time.Since(begun)
		time.Sleep(max(10*time.Second, took/200))
		// How many lack something matters only until none is in danger.
		enough := 1
		if st.endangered > 0 {
			enough = 1 << 62
		}
		if st, err = s.look(ctx, enough); err != nil {
			return r, err
		}
		took = time.Since(begun)
		if st.endangered > 0 {
			r.safe = took
		}
		if r.whole = took; took > 10*365*24*time.Hour {
			return r, fmt.Errorf("%d segments lack something after %v", st.lacking, took)
		}
	}
	if what, err := s.crowded(ctx); err != nil || what != "" {
		return r, errors.Join(err, fmt.Errorf("after the loss of %s: %s", l.what, what))
	}
	r.leaderBytes, r.written = leaderBytes()-passed, float64(s.disks.written.Load()-written)*s.disks.weight
	return r, nil
}
