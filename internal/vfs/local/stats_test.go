package local_test

import (
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// What .strake/stats says of write-back is what happened.
func TestStatsOfWriteBack(t *testing.T) {
	r := newRig(t, rigOptions{})
	f := r.create("f")
	defer f.Close()
	r.write(f, noise(1, 100_000), 0)
	r.ok(f.Sync(r.ctx, false))
	if s := r.fs.Stats(); s.Flushes != 1 || s.FlushedFiles != 1 || s.FlushedBytes < 100_000 || s.FlushFailures != 0 {
		t.Errorf("after one fsync: %+v", s)
	}
	r.drive.Fail = func(string, string) error { return fsapi.Errorf(fsapi.IO, "the drive fails") }
	r.write(f, noise(2, 4<<20), 0)
	if err := f.Sync(r.ctx, false); err == nil {
		t.Error("fsync succeeded on a drive that fails")
	}
	if s := r.fs.Stats(); s.FlushFailures == 0 {
		t.Errorf("after a failure: %+v", s)
	}
	r.drive.Fail = nil
}
