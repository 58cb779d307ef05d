package tolerance

import (
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Uncovered returns the pinned copies of from for which to has none as safe on the same tier. Tiers fail in different
// ways, so no number of copies on one replaces a copy on another: two disks burn together, and a bucket does not.
func Uncovered(from, to []fsapi.CopySpec) []fsapi.CopySpec {
	return slices.DeleteFunc(slices.Clone(from), func(c fsapi.CopySpec) bool { return c.Evictable || fsapi.Covers(to, []fsapi.CopySpec{c}) })
}

// Lowers reports whether the new copies, to, could be lost in a failure that the old ones survive.
func Lowers(from, to []fsapi.CopySpec) bool { return len(Uncovered(from, to)) > 0 }

// FatalDrives returns how many drives must fail to lose all pinned copies. A count says nothing of which failures are
// survived: ask Lowers whether copies may replace others.
func FatalDrives(copies []fsapi.CopySpec) (n int) {
	for _, c := range copies {
		if !c.Evictable {
			n += c.FaultTolerance() + 1
		}
	}
	return n
}

// OfSpread returns how many domains a complete copy can lose if it is spread evenly over them. drives has the number
// of drives in each. Parts that find no drive are assumed to fail separately.
func OfSpread(c fsapi.CopySpec, drives []int) int {
	perDomain, left := make([]int, len(drives)), c.Width()
	for round := range c.Width() {
		for i := range drives {
			if left > 0 && drives[i] > round {
				perDomain[i]++
				left--
			}
		}
	}
	return OfCounts(c.K, append(perDomain, slices.Repeat([]int{1}, left)...))
}

// Drive is a drive that takes new data.
type Drive struct {
	Tier, Disk, Node string
	Fails            bool // in the failure that is judged
}

// Outcome is what a failure does to the data of a policy.
type Outcome int

// The outcomes.
const (
	Survives Outcome = iota // a pinned copy stays readable
	Lost                    // the failure takes parts, and leaves no pinned copy
	Unplaced                // the failure takes nothing, but the drives can hold no pinned copy
)

// AtWorst judges the worst placement of a policy. It places a segment as package blob does, over disks first and then
// over nodes, and wherever that leaves a choice it picks a drive that fails. Evictable copies take part, but may be
// gone by the time of the failure.
func AtWorst(copies []fsapi.CopySpec, drives []Drive) Outcome {
	onDisk, onNode := map[string]int{}, map[string]int{}
	rank := func(d Drive) []int {
		spared := 1
		if d.Fails {
			spared = 0
		}
		return []int{onDisk[d.Disk], onNode[d.Node], spared}
	}
	outcome := Unplaced
	for _, c := range copies {
		free, left := slices.DeleteFunc(slices.Clone(drives), func(d Drive) bool { return d.Tier != c.Tier }), 0
		for range min(c.Width(), len(free)) {
			d := slices.MinFunc(free, func(a, b Drive) int { return slices.Compare(rank(a), rank(b)) })
			at := slices.Index(free, d)
			free = slices.Delete(free, at, at+1)
			onDisk[d.Disk]++
			onNode[d.Node]++
			if d.Fails {
				outcome = Lost
			} else {
				left++
			}
		}
		if !c.Evictable && left >= needed(c.K) {
			return Survives
		}
	}
	return outcome
}
