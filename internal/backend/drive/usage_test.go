package drive_test

import (
	"context"
	"testing"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
)

// Each blob that is written during a count is counted once, whether or not the listing sees it.
func TestUsageCountsWritesDuringTheListing(t *testing.T) {
	var u *drive.Usage
	u = drive.NewUsage(clocktest.NoTimers(clock.Real), func(_ context.Context, _ string, fn func(drive.Blob) error) error {
		u.Add("b-missed", 1)
		u.Add("c-listed", 10)
		u.Add("d-deleted", -5000)
		u.Add("z-missed", 100)
		err := fn(drive.Blob{Name: "c-listed", Size: 10})
		u.Add("a-behind", 1000)
		return err
	})
	defer u.Close()
	if got, err := u.Measure(t.Context()); got != 1111 || err != nil {
		t.Errorf("it counts %d bytes, want 1111: %v", got, err)
	}
}
