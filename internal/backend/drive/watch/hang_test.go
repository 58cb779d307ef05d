package watch_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/drive/watch"
)

func TestHangs(t *testing.T) {
	for _, metered := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			d, h := made(t, watch.Options{Metered: metered})
			after := func(seconds int, reads, want bool) {
				t.Helper()
				for range seconds {
					d.Hangs(reads)
					time.Sleep(time.Second)
				}
				if synctest.Wait(); d.Hangs(reads) != want {
					t.Errorf("metered %v: Hangs(%v) is not %v", metered, reads, want)
				}
			}
			after(20, false, false)
			time.Sleep(time.Minute)
			h.hang()
			after(9, false, false)
			after(1, false, metered)
			after(0, true, false)
			go timeRead(t.Context(), d, "x")
			after(1, true, metered)
			h.letGo()
			after(0, false, false)
		})
	}
}
