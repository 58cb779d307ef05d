package fsapi

import (
	"slices"
	"time"
)

// Bounds of a copy.
const (
	MaxReplicas = 16 // whole replicas of one copy
	MaxShards   = 32 // data and parity shards of one copy together
)

// CopySpec is one copy that a storage policy requires. A copy stores a whole segment on one tier: as a set of replicas
// or, if K is not 0, as a Reed-Solomon stripe of K data and M parity shards, each on its own drive. A copy that is not
// Evictable is pinned.
type CopySpec struct {
	Tier     string // hot, warm, cold
	Replicas int    // 1 to MaxReplicas; 0 for shards
	K, M     int    // K ≥ 1, K+M ≤ MaxShards; 0 for replicas
	// Min is how many replicas or shards must be durable before the copy counts as written; 0: DefaultMin. The rest
	// stay pending.
	Min int
	// Evictable lets the copy be removed to free space or after EvictAfter, once a colder pinned copy exists and a
	// remaining copy has been read back and verified (safe eviction, D5).
	Evictable bool
	// EvictAfter is the time after the last access at which the copy is evicted; 0: only when its drive needs space.
	EvictAfter time.Duration
}

// Width returns the number of drives of a complete copy.
func (c CopySpec) Width() int { return c.Replicas + c.K + c.M }

// WriteQuorum is how many replicas or shards make the copy count as written.
func (c CopySpec) WriteQuorum() int {
	if c.Min > 0 {
		return c.Min
	}
	return c.DefaultMin()
}

// DefaultMin is the WriteQuorum if Min is 0: all but one of several replicas, or K shards. Writes thus continue after
// the loss of one drive, or of M.
func (c CopySpec) DefaultMin() int {
	if c.K > 0 {
		return c.K
	}
	return max(1, c.Replicas-1)
}

// FaultTolerance is how many drives of a complete copy may be lost without loss of
// data.
func (c CopySpec) FaultTolerance() int {
	if c.K > 0 {
		return c.M
	}
	return c.Replicas - 1
}

// SameLayout reports whether c and d lay a segment out alike on one tier.
func (c CopySpec) SameLayout(d CopySpec) bool {
	return c.Tier == d.Tier && c.Replicas == d.Replicas && c.K == d.K && c.M == d.M
}

// Tiers are the names of all tiers, the hottest first.
func Tiers() []string { return []string{"hot", "warm", "cold"} }

// TierRank orders tiers from hot, 0, to cold, 2; -1 is none of them.
func TierRank(tier string) int { return slices.Index(Tiers(), tier) }

// Placement records where one copy of a segment is stored: a whole replica set or erasure stripe.
type Placement struct {
	Tier string
	K, M int // shards; both 0: replicas
	// Drives hold one replica each. For a stripe there are always K+M: Drives[i] holds shard i, or is 0 if that is missing.
	Drives []DriveID
	// Verified is when the whole copy was last read back intact; zero: not since its last change.
	Verified time.Time
}

// Sharded reports whether the copy is laid out as shards.
func (p *Placement) Sharded() bool { return p.K > 0 }

// Count is how many replicas or shards there are.
func (p *Placement) Count() int {
	n := 0
	for _, d := range p.Drives {
		if d != 0 {
			n++
		}
	}
	return n
}

// Readable reports whether enough replicas or shards exist to read the segment.
func (p *Placement) Readable() bool { return p.Count() >= max(1, p.K) }

// MatchesLayout reports whether the copy is laid out as s asks, complete or not.
func (p *Placement) MatchesLayout(s CopySpec) bool {
	if p.Tier != s.Tier || p.K != s.K || p.M != s.M {
		return false
	}
	return p.Sharded() || s.Replicas > 0
}

// Complete reports whether the copy has all that s asks for.
func (p *Placement) Complete(s CopySpec) bool { return p.MatchesLayout(s) && p.Count() >= s.Width() }

// Clone is a copy of p that shares nothing with it.
func (p Placement) Clone() Placement {
	p.Drives = slices.Clone(p.Drives)
	return p
}

// CloneCopies clones a list of copies.
func CloneCopies(list []Placement) []Placement {
	out := make([]Placement, len(list))
	for i := range list {
		out[i] = list[i].Clone()
	}
	return out
}

// SurvivingCopies returns copies without their replicas and shards on unavailable drives. It omits copies that become empty.
func SurvivingCopies(copies []Placement, unavailable func(DriveID) bool) (surviving []Placement) {
	gone := func(id DriveID) bool { return id == 0 || unavailable(id) }
	for i := range copies {
		c := copies[i].Clone()
		if c.Sharded() {
			for k, id := range c.Drives {
				if gone(id) {
					c.Drives[k] = 0
				}
			}
		} else {
			c.Drives = slices.DeleteFunc(c.Drives, gone)
		}
		if c.Count() > 0 {
			surviving = append(surviving, c)
		}
	}
	return surviving
}

// FindCopy returns the copy with the layout of spec, or nil.
func (s *Segment) FindCopy(spec CopySpec) *Placement {
	for i := range s.Copies {
		if s.Copies[i].MatchesLayout(spec) {
			return &s.Copies[i]
		}
	}
	return nil
}

// HasPartOn reports whether a copy has a replica on a drive or, with shard, its n-th shard. It ignores K and M, as blob
// names do.
func (s *Segment) HasPartOn(shard bool, n int, on DriveID) bool {
	for i := range s.Copies {
		c := &s.Copies[i]
		for k, d := range c.Drives {
			if d == on && d != 0 && c.Sharded() == shard && (!shard || n == k) {
				return true
			}
		}
	}
	return false
}

// PendingCopies returns the required copies that are incomplete. An absent evictable copy is not pending while a pinned
// one is complete: it was evicted, or its tier catches up when it has room.
func (s *Segment) PendingCopies() []CopySpec {
	var pending []CopySpec
	for _, w := range s.Want {
		c := s.FindCopy(w)
		if c != nil && c.Complete(w) || c == nil && w.Evictable && s.hasPinnedCopy() {
			continue
		}
		pending = append(pending, w)
	}
	return pending
}

// hasPinnedCopy reports whether a pinned copy is complete.
func (s *Segment) hasPinnedCopy() bool {
	return slices.ContainsFunc(s.Want, func(w CopySpec) bool {
		c := s.FindCopy(w)
		return !w.Evictable && c != nil && c.Complete(w)
	})
}

// SurplusCopies returns the copies that are not required or have too many replicas, as after a change of policy.
func (s *Segment) SurplusCopies() []Placement {
	var list []Placement
	for i := range s.Copies {
		c := &s.Copies[i]
		if !slices.ContainsFunc(s.Want, func(w CopySpec) bool { return c.MatchesLayout(w) && c.Count() <= w.Width() }) {
			list = append(list, *c)
		}
	}
	return list
}

// MatchesPolicy reports whether the segment has exactly the copies in Want.
func (s *Segment) MatchesPolicy() bool {
	return len(s.PendingCopies()) == 0 && len(s.SurplusCopies()) == 0
}

// Covers reports whether have is at least as safe as want: for each wanted copy it has one on the same tier that
// tolerates as many drive failures, and is pinned if the wanted one is.
func Covers(have, want []CopySpec) bool {
	for _, w := range want {
		if !slices.ContainsFunc(have, func(h CopySpec) bool {
			return h.Tier == w.Tier && h.FaultTolerance() >= w.FaultTolerance() && (w.Evictable || !h.Evictable)
		}) {
			return false
		}
	}
	return true
}

// JoinCopies returns copies that cover both a and b: for each tier the more fault-tolerant one, pinned if either is.
func JoinCopies(a, b []CopySpec) []CopySpec {
	out := slices.Clone(a)
	for _, w := range b {
		i := slices.IndexFunc(out, func(c CopySpec) bool { return c.Tier == w.Tier })
		if i < 0 {
			out = append(out, w)
			continue
		}
		pinned := !out[i].Evictable || !w.Evictable
		if w.FaultTolerance() > out[i].FaultTolerance() {
			out[i] = w
		}
		if pinned {
			out[i].Evictable, out[i].EvictAfter = false, 0
		}
	}
	return out
}

// CoverCopies returns have if it covers want, and otherwise JoinCopies of both.
func CoverCopies(have, want []CopySpec) []CopySpec {
	if Covers(have, want) {
		return have
	}
	return JoinCopies(have, want)
}
