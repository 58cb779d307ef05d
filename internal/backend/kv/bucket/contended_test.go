package bucket

import (
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/backend/object/mem"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

// TestStartGivesUp starts on a service that passes the probe, and then refuses a condition that holds.
func TestStartGivesUp(t *testing.T) {
	for _, refused := range []string{keyHead, prefixJournal} {
		g := &gate{Store: opened(t, mem.New(mem.Options{}))}
		g.set(func(n int, op, key string) (o outcome) {
			if op == "put" && strings.HasPrefix(key, refused) {
				o.err, o.kill = fsapi.Errorf(fsapi.Precondition, "injected"), n > 200
			}
			return o
		})
		_, err := Open(t.Context(), small(g, osfstest.NewMem(osfstest.MemOptions{})))
		if fsapi.KindOf(err) != fsapi.Busy || !strings.Contains(err.Error(), refused) {
			t.Errorf("%s: %v", refused, err)
		}
	}
}
