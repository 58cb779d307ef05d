package redundancy

import "github.com/strakefs/strake/internal/core/fsapi"

// Layout is the copies that protect a segment now: by fsapi.TierRank, the one that survives the most failures. A mirror
// with a dead disk is one replica. K is 1 for replicas, and 0 where a tier has no readable copy.
type Layout [3]struct{ K, M int }

// layoutOf leaves out the copies that may be evicted. A new segment counts with the copies that are being written.
func layoutOf(s fsapi.Segment, available []fsapi.Placement, class Class) (l Layout) {
	add := func(tier string, k, parts int) {
		k = max(k, 1)
		if i := fsapi.TierRank(tier); i >= 0 && parts >= k && (l[i].K == 0 || parts-k > l[i].M) {
			l[i].K, l[i].M = k, parts-k
		}
	}
	if class == Writing {
		for _, c := range s.Want {
			if !c.Evictable {
				add(c.Tier, c.K, c.Width())
			}
		}
		return l
	}
	s.Copies = available
	for i, evictable := range evictableCopies(&s) {
		if c := &available[i]; !evictable {
			add(c.Tier, c.K, c.Count())
		}
	}
	return l
}

// Copies returns the layout as a policy would ask for it.
func (l Layout) Copies() (list []fsapi.CopySpec) {
	for i, tier := range fsapi.Tiers() {
		if c := l[i]; c.K == 1 {
			list = append(list, fsapi.CopySpec{Tier: tier, Replicas: c.M + 1})
		} else if c.K > 1 {
			list = append(list, fsapi.CopySpec{Tier: tier, K: c.K, M: c.M})
		}
	}
	return list
}

// addLayout keeps no entry for a layout without data.
func addLayout(to map[Layout]int64, l Layout, bytes int64) {
	if to[l] += bytes; to[l] == 0 {
		delete(to, l)
	}
}
