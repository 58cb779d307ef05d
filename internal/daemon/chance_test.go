package daemon

import (
	"testing"

	"github.com/strakefs/strake/internal/core/api"
)

// Data that a further metadata group has lost is lost to the store, although group 0 is whole (D16).
func TestChanceCountsLossInFurtherGroup(t *testing.T) {
	s := openSmallStore(t, "copies=hot:1", true)
	s.must(s.put("f", "", randomMiB(1)))
	risks := s.admin.Risks
	v, err := risks.Survival(t.Context())
	s.must(err)
	for lost := range int64(2) {
		groups := map[uint32]*api.Status{1: {Redundancy: api.Redundancy{Lost: api.Amount{Segments: lost}}}, 2: nil}
		c := risks.Chance(t.Context(), v, groups, api.DurabilityReq{})
		if certain := c.Loss != nil && *c.Loss == 1; certain != (lost > 0) {
			t.Errorf("with %d lost segments in group 1, the chance is %s: %s", lost, c.Odds, c.Why)
		}
	}
}
