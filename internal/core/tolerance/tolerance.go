// Package tolerance decides whether data survives a failure. All code that deletes a copy, removes a drive or
// reports safety uses it. The drill does not, because it is the independent check on these results.
//
// It owns two questions: whether stored copies are readable without some drives or failure domains, and how the worst
// placement of a storage policy fares. Only recorded parts count, so a pending upload counts for nothing. Callers pass
// the parts that are known to be damaged as gone. It must not know how drives, domains or damage are found, and does no I/O.
package tolerance

import (
	"cmp"
	"maps"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Gone reports whether a drive's part (replica or shard) of one segment is to be treated as lost. A nil Gone
// loses none.
type Gone func(fsapi.DriveID) bool

// Or returns a Gone that also loses the given drives, such as those whose parts are damaged.
func (g Gone) Or(drives ...fsapi.DriveID) Gone {
	return func(id fsapi.DriveID) bool { return slices.Contains(drives, id) || !g.spares(id) }
}

// Without returns a Gone that loses exactly the given drives.
func Without(drives ...fsapi.DriveID) Gone { return Gone(nil).Or(drives...) }

func (g Gone) spares(id fsapi.DriveID) bool { return id != 0 && (g == nil || !g(id)) }

// needed returns how many parts it takes to read a copy of k data shards; k is 0 for replicas.
func needed(k int) int { return max(1, k) }

// Spare returns how many more parts a copy can lose. It is negative if the copy is unreadable.
func Spare(c *fsapi.Placement, gone Gone) int {
	n := -needed(c.K)
	for _, id := range c.Drives {
		if gone.spares(id) {
			n++
		}
	}
	return n
}

// Readable reports whether one of a segment's copies can be read in full.
func Readable(copies []fsapi.Placement, gone Gone) bool {
	for i := range copies {
		if Spare(&copies[i], gone) >= 0 {
			return true
		}
	}
	return false
}

// Achieved returns the policy that the readable copies amount to: for each of their tiers, as many replicas as
// tolerate the same number of drive failures. Compare it with Lowers.
func Achieved(copies []fsapi.Placement, gone Gone) (specs []fsapi.CopySpec) {
	for i := range copies {
		if n := Spare(&copies[i], gone); n >= 0 {
			specs = fsapi.JoinCopies(specs, []fsapi.CopySpec{{Tier: copies[i].Tier, Replicas: n + 1}})
		}
	}
	return specs
}

// Failures returns how many arbitrary failure domains a segment can lose, or -1 if it is unreadable. It calls domainOf
// only for drives that count. Where two sharded copies share domains, the result may be too high, but never above 0 if
// one domain takes both.
func Failures(copies []fsapi.Placement, gone Gone, domainOf func(fsapi.DriveID) string) int {
	lost := map[string]bool{} // a worst-case set of domains whose loss makes it unreadable
	stripes := 0
	for _, sharded := range []bool{false, true} { // replicas leave no choice, so they come first
		for i := range copies {
			c := &copies[i]
			if c.Sharded() != sharded {
				continue
			}
			if sharded {
				stripes++
			}
			left, parts := 0, map[string]int{}
			for _, id := range c.Drives {
				if !gone.spares(id) {
					continue
				}
				if d := domainOf(id); !lost[d] {
					parts[d]++
					left++
				}
			}
			fullest := slices.SortedFunc(maps.Keys(parts), func(a, b string) int { return cmp.Or(parts[b]-parts[a], cmp.Compare(a, b)) })
			for n := 0; left >= needed(c.K); n++ {
				lost[fullest[n]] = true
				left -= parts[fullest[n]]
			}
		}
	}
	if stripes > 1 && len(lost) > 1 {
		var l Layout
		l.Reset(fsapi.SurvivingCopies(copies, gone.Or()), func(id fsapi.DriveID) Place { return Place{domainOf(id)} })
		if _, critical := l.Without(NoLoss, 0); len(critical) > 0 {
			return 0
		}
	}
	return len(lost) - 1
}

// OfCounts is Failures for one copy of k data shards (0 for replicas), given the number of its parts in each domain.
// It sorts perDomain.
func OfCounts(k int, perDomain []int) int {
	slices.Sort(perDomain)
	left := 0
	for i, n := range perDomain {
		if left += n; left >= needed(k) {
			return len(perDomain) - 1 - i
		}
	}
	return -1
}
