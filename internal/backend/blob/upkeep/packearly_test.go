package upkeep_test

import (
	"fmt"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
)

// The clock stands still, so no step of Run falls due: only its growth has the journal packed.
func TestGrowingJournalIsPackedEarly(t *testing.T) {
	r := newRig(t, 1)
	r.journalMax = 1 << 20
	r.open()
	end := r.run()
	for i := 0; r.blobs() == 0; i++ {
		if i == 2000 {
			t.Fatal("100 MB went into the journal at once, and none of it was packed")
		}
		r.write(fmt.Sprint(i), blob.Auto, random(uint64(i), 50_000))
		if i%3 == 0 {
			r.remove(fmt.Sprint(i))
		}
	}
	end()
	r.check()
	r.checkMeta()
}
