package hedge_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/hedge"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// link is a drive that answers one read at a time, and does not heed a context.
type link struct {
	drive.Drive
	turn  chan struct{}
	each  time.Duration
	asked atomic.Int64
}

func (l *link) ReadAt(_ context.Context, _ string, off int64, p []byte) (int, error) {
	l.asked.Add(1)
	l.turn <- struct{}{}
	time.Sleep(l.each)
	<-l.turn
	for i := range p {
		p[i] = byte((off + int64(i)) % 251)
	}
	return len(p), nil
}

// TestSaturated: a read that takes long behind others is not given up while the drive answers.
func TestSaturated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := hedge.New(&link{turn: make(chan struct{}, 1), each: 300 * time.Millisecond}, drive.Info{}, hedge.NewPace(false))
		p := make([]byte, 4<<20+17)
		if n, err := d.ReadAt(t.Context(), "x", 5, p); n != len(p) || err != nil {
			t.Fatal(n, err)
		}
		for i, b := range p {
			if b != byte((5+i)%251) {
				t.Fatalf("byte %d is wrong", i)
			}
		}
	})
}

// TestStalled: a read of a drive that hangs gives up soon, and the next one later. Then no more are sent there, and it is used again when it is back.
func TestStalled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, pace := &link{turn: make(chan struct{}, 1)}, hedge.NewPace(false)
		d, p, start := hedge.New(l, drive.Info{}, pace), make([]byte, 100), time.Now()
		l.turn <- struct{}{}
		if _, err := d.ReadAt(t.Context(), "x", 0, p); !errors.Is(err, fsapi.TimedOut) || time.Since(start) > time.Second {
			t.Errorf("after %v: %v", time.Since(start), err)
		}
		if _, err := d.ReadAt(t.Context(), "x", 0, p); !errors.Is(err, fsapi.TimedOut) || time.Since(start) < 3*time.Second {
			t.Errorf("as the last resort, after %v: %v", time.Since(start), err)
		}
		time.Sleep(time.Minute)
		if _, err := d.ReadAt(t.Context(), "x", 0, p); !errors.Is(err, fsapi.TimedOut) || !pace.Stalled() || l.asked.Load() != 2 {
			t.Errorf("asked %d times: %v", l.asked.Load(), err)
		}
		<-l.turn
		if synctest.Wait(); p[1] != 0 {
			t.Error("a late answer was written into the caller's memory")
		}
		if _, err := d.ReadAt(t.Context(), "x", 0, p); err != nil || pace.Pending() != 0 {
			t.Errorf("when it is back: %v, %d bytes pending", err, pace.Pending())
		}
	})
}
