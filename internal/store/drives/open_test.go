package drives

import (
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
)

// TestWatchOptions: only uploads to a remote bucket without a configured deadline get the time that
// a slow link needs. The client aborts them if they stall.
func TestWatchOptions(t *testing.T) {
	const segment, line = 64 << 20, 16 << 10 // bytes, and bytes a second
	for _, c := range []struct {
		rec  meta.DriveRecord
		slow bool
	}{
		{meta.DriveRecord{Kind: KindBucket, Where: "s3://bucket/prefix"}, true},
		{meta.DriveRecord{Kind: KindBucket, Where: "file:///mnt/nas"}, false},
		{meta.DriveRecord{Kind: "dir", Where: "/mnt/nas"}, false},
		{meta.DriveRecord{Kind: KindNode, Where: "n2:/mnt/disk"}, false},
		{meta.DriveRecord{Kind: KindBucket, Where: "s3://bucket", DriveLimits: meta.DriveLimits{Deadline: time.Minute}}, false},
	} {
		o := WatchOptions(c.rec, nil)
		if o.UploadTimeout >= segment/line*time.Second != c.slow {
			t.Errorf("%s %s: uploads have %v", c.rec.Kind, c.rec.Where, o.UploadTimeout)
		}
		if remote := strings.HasPrefix(c.rec.Where, "s3:"); o.ReadWhileSuspect == remote {
			t.Errorf("%s %s: while it is suspect it is read: %v", c.rec.Kind, c.rec.Where, o.ReadWhileSuspect)
		}
		if max(o.ReadTimeout, o.WriteTimeout, o.CommitTimeout, o.OtherTimeout) > 10*time.Minute {
			t.Errorf("%s %s: other calls have up to %v", c.rec.Kind, c.rec.Where, max(o.ReadTimeout, o.WriteTimeout, o.CommitTimeout, o.OtherTimeout))
		}
	}
}
