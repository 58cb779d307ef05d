package transfer

import (
	"testing"
	"time"
)

// A date counts as the best possible only on a file system that ends there.
func TestBestTime(t *testing.T) {
	ext4, ext3, fat := posixCapabilities(true, nil), posixCapabilities(true, nil), Capabilities{Resolution: 2 * time.Second}
	ext3.Resolution = time.Second
	in := func(year int) time.Time { return time.Date(year, 1, 19, 0, 0, 0, 0, time.UTC) }
	for i, c := range []struct {
		can            Capabilities
		wanted, stored int
		best           bool
	}{{ext4, 2300, 2038, false}, {ext4, 1970, 1980, false}, {ext3, 2300, 2038, true}, {ext3, 1970, 1980, false}, {fat, 1970, 1980, true}, {fat, 2050, 2038, false}, {fat, 2300, 2107, true}} {
		if got := c.can.closestTime(in(c.wanted), in(c.stored)); got != c.best {
			t.Errorf("%d: %d stored as %d: %v", i, c.wanted, c.stored, got)
		}
	}
}
