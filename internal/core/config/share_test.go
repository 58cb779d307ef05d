package config

import "testing"

// TestShares: the processes of a node get no more together than one would, and follow the number of groups.
func TestShares(t *testing.T) {
	c := Default()
	first := NewShare(&c)
	c.Group = 1
	other := NewShare(&c)
	var dirty int64
	defer first.Follow(func() { dirty = first.Of(c.Write.Dirty) })()
	for _, groups := range []int{0, 1, 4, 2, 0} {
		first.SetGroups(groups)
		other.SetGroups(groups)
		if sum := first.Limit() + Size(groups)*other.Limit(); sum > c.Memory.Limit || sum < c.Memory.Limit-8 {
			t.Errorf("%d groups: the limits add up to %v", groups, sum)
		}
		if sum := Size(dirty + int64(groups)*other.Of(c.Write.Dirty)); sum > c.Write.Dirty || groups == 0 && sum != c.Write.Dirty {
			t.Errorf("%d groups: write.dirty adds up to %v", groups, sum)
		}
	}
}
