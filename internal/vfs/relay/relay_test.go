package relay

import (
	"math/rand/v2"
	"testing"
)

// TestAhead: a sequential reader has everything loaded before he reads it, once, and little in vain. Others have nothing loaded.
func TestAhead(t *testing.T) {
	const mib, most = 1 << 20, 16 << 20
	var rs readers
	if q := rs.note(1, 0, mib, most); q.AheadTo != 0 {
		t.Errorf("the first read: %+v", q)
	}
	upto := int64(2 * mib)
	for off := int64(mib); off < 200*mib; off += mib {
		if q := rs.note(1, off, mib, most); q.AheadTo != 0 {
			if q.AheadFrom != upto {
				t.Fatalf("%+v, after all up to %d", q, upto)
			}
			upto = q.AheadTo
		}
		if ahead := upto - off - mib; ahead <= 0 || ahead > min(max(off/4, mib), most) {
			t.Fatalf("at %d, %d bytes are loaded ahead", off, ahead)
		}
	}
	rnd, vain := rand.New(rand.NewPCG(1, 1)), int64(0)
	for range 1000 {
		q := rs.note(2, rnd.Int64N(1<<30), 4096, most)
		vain += q.AheadTo - q.AheadFrom
	}
	if vain > mib {
		t.Errorf("%d bytes were loaded ahead of random reads", vain)
	}
}

// TestSmallWrites: those of a log that is synced after each go to the leader. Those of a stream stay.
func TestSmallWrites(t *testing.T) {
	for _, synced := range []bool{true, false} {
		s, w, stayed := NewStagingBuffer(64<<20), &writer{}, 0
		for range 1000 {
			if !w.shouldStage(4096, MinStagedWrite) {
				continue
			}
			stayed++
			if id, _ := s.put(w, make([]byte, 4096)); synced {
				if _, err := s.Fetch(id, 0, 4096); err != nil {
					t.Fatal(err)
				}
			}
		}
		if synced && stayed > 10 || !synced && stayed < 800 {
			t.Errorf("synced after each: %v: %d of 1000 stayed", synced, stayed)
		}
	}
}
