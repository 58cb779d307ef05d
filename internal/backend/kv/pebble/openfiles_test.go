package pebble

import "testing"

func TestDatabasesShareAQuarterOfTheDescriptors(t *testing.T) {
	for limit, shares := range map[int][]int{256: {74}, 1024: {128, 74}, 8192: {1000, 524, 262, 131}, 1 << 20: {1000, 1000}} {
		var b fileBudget
		for i, want := range shares {
			b.release(b.take(limit))
			if got := b.take(limit); got != want {
				t.Errorf("limit %d: database %d gets %d, want %d", limit, i, got, want)
			}
		}
	}
}
