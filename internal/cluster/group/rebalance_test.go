package group

import (
	"testing"

	"github.com/strakefs/strake/internal/core/api"
)

// TestBestTransfer: leaders spread by their number, and busy ones keep apart.
func TestBestTransfer(t *testing.T) {
	idle, busy := weightOf(api.GroupLoad{CPUPercent: 90}), weightOf(api.GroupLoad{CallsPerSecond: 5000, CPUPercent: 40})
	all := []string{"a", "b", "c"}
	for name, c := range map[string]struct {
		seats []leadership
		group uint32
		to    string
	}{
		"two on one node":         {[]leadership{{0, "a", idle, nil}, {1, "a", idle, all}}, 1, "b"},
		"only to its own voters":  {[]leadership{{0, "a", idle, nil}, {1, "a", idle, []string{"a", "d"}}}, 1, "d"},
		"one more than the nodes": {[]leadership{{0, "a", idle, nil}, {1, "b", idle, all}, {2, "c", idle, all}, {3, "a", idle, all}}, 0, ""},
		"two busy ones":           {[]leadership{{0, "a", busy, nil}, {1, "b", idle, all}, {2, "c", idle, all}, {3, "a", busy, all}}, 3, "b"},
		"a busy one alone":        {[]leadership{{0, "a", idle, nil}, {1, "b", busy, all}}, 0, ""},
	} {
		if s, to := bestTransfer(c.seats); s.group != c.group || to != c.to {
			t.Errorf("%s: group %d goes to %q", name, s.group, to)
		}
	}
}
