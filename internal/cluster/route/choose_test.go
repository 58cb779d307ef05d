package route

import (
	"testing"

	"github.com/strakefs/strake/internal/core/api"
)

// TestByLoad: a busy group gets fewer new volumes, but a burst of them does not all go to one other.
func TestByLoad(t *testing.T) {
	for name, c := range map[string]struct {
		loads map[uint32]api.GroupLoad
		want  [3]int // volumes after nine more
	}{
		"idle":      {map[uint32]api.GroupLoad{0: {CallsPerSecond: 20}}, [3]int{4, 4, 4}},
		"busy":      {map[uint32]api.GroupLoad{1: {CallsPerSecond: 3000}}, [3]int{6, 1, 5}},
		"saturated": {map[uint32]api.GroupLoad{0: {CallsPerSecond: 3000, Saturated: true}, 1: {CallsPerSecond: 3000}, 2: {CallsPerSecond: 3000}}, [3]int{1, 6, 5}},
	} {
		count := map[uint32]int{0: 1, 1: 1, 2: 1}
		for range 9 {
			count[byLoad([]uint32{0, 1, 2}, count, c.loads)[0]]++
		}
		if got := [3]int{count[0], count[1], count[2]}; got != c.want {
			t.Errorf("%s: the groups have %v volumes, want %v", name, got, c.want)
		}
	}
}
