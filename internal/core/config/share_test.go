package config

import "testing"

// TestShares: the groups of a node get no more together than one would, and follow the number of groups.
func TestShares(t *testing.T) {
	c := Default()
	c.Share = NewShare()
	other := c
	other.Group = 1
	var dirty int64
	defer c.Share.Follow(func() { dirty = c.MemorySizes().Dirty })()
	for _, groups := range []int{0, 1, 4, 10, 2, 0} {
		c.Share.SetGroups(groups)
		if sum := c.MemoryLimit() + Size(groups)*other.MemoryLimit(); sum > c.Memory.Limit || sum < c.Memory.Limit-8 || MemoryFor(groups) > c.Memory.Limit {
			t.Errorf("%d groups: the limits add up to %v, and need %v", groups, sum, MemoryFor(groups))
		}
		if sum := Size(dirty + int64(groups)*other.MemorySizes().Dirty); sum > c.Write.Dirty || groups == 0 && sum != c.Write.Dirty {
			t.Errorf("%d groups: write.dirty adds up to %v", groups, sum)
		}
	}
}
