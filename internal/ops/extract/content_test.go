package extract

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// failingBucket fails every request while it is down, and always for the blob "bad".
type failingBucket struct {
	drive.Drive
	down  bool
	reads int
}

func (b *failingBucket) ReadAt(_ context.Context, name string, _ int64, p []byte) (int, error) {
	if b.reads++; b.down || name == "bad" {
		return 0, fsapi.IO
	}
	return len(p), nil
}

func (b *failingBucket) Stat(context.Context, string) (drive.Blob, error) {
	if b.down {
		return drive.Blob{}, fsapi.IO
	}
	return drive.Blob{}, fsapi.NotExist
}

func TestBreaker(t *testing.T) {
	below, now := &failingBucket{}, time.Unix(0, 0)
	b := &breaker{Drive: below, now: func() time.Time { return now }, unavailable: map[string]error{}}
	read := func(name string, wantErr error, wantReads int) {
		t.Helper()
		below.reads = 0
		for range 100 {
			if _, err := b.ReadAt(t.Context(), name, 0, make([]byte, 1)); !errors.Is(err, wantErr) {
				t.Fatalf("read %s: %v, want %v", name, err, wantErr)
			}
		}
		if below.reads != wantReads {
			t.Errorf("%s took %d requests, want %d", name, below.reads, wantReads)
		}
	}
	read("bad", fsapi.IO, maxFailures)
	read("good", nil, 100)
	below.down = true
	read("good", fsapi.IO, maxFailures)
	now = now.Add(breakerPause)
	read("good", fsapi.IO, 1)
	below.down, now = false, now.Add(breakerPause)
	read("good", nil, 100)
}
