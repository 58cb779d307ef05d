package setup

import (
	"cmp"
	"maps"
	"slices"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/survival"
)

// plan is the set of drives that will take new data. Its methods enumerate the storage policies that suit these
// drives (candidates), compute their capacity and fault tolerance (size, survives), and order them (rank). They
// do no I/O.
type plan []driveInfo

func (p plan) on(tier string) plan {
	return slices.DeleteFunc(slices.Clone(p), func(d driveInfo) bool { return d.tier != tier })
}

func (p plan) all(kind string) bool {
	return !slices.ContainsFunc(p, func(d driveInfo) bool { return d.kind != kind })
}

// free returns the free and reusable bytes of each failure domain. Drives on one file system count its space
// once.
func (p plan) free() []int64 {
	byFS, domain := map[string]int64{}, map[string]string{}
	byDomain := map[string]int64{}
	for _, d := range p {
		if d.avail == unlimited {
			d.avail = drives.UnknownCapacity / int64(len(p))
		}
		byFS[d.fs], domain[d.fs] = max(byFS[d.fs], d.avail), d.domain
		byDomain[d.domain] += d.reusable
	}
	for fs, n := range byFS {
		byDomain[domain[fs]] += n
	}
	return slices.Collect(maps.Values(byDomain))
}

// maxDataShards keeps a repair from reading more than four times what it rebuilds.
const maxDataShards = 4

// candidates returns the policies worth proposing:
//   - each layout of the fastest tier (one copy, replicas or parity), with and without a copy on the slowest
//     tier;
//   - with three tiers, single copies on the first two, and on all three;
//   - faster tiers as evictable caches in front of a bucket or a larger tier.
func (p plan) candidates() (list []policy.Copies) {
	var ones []policy.Copy
	for _, tier := range fsapi.Tiers() {
		if len(p.on(tier)) > 0 {
			ones = append(ones, policy.Copy{Tier: tier, Replicas: 1})
		}
	}
	if len(ones) == 0 {
		return nil
	}
	one, further := ones[0], ones[1:]
	disks := len(p.on(one.Tier).free())
	if !p.on(one.Tier).all(api.SetupDriveDisk) { // two shares may be on one disk of a NAS
		disks = 1
	}
	layouts := []policy.Copy{one}
	if disks >= 2 {
		layouts = append(layouts, policy.Copy{Tier: one.Tier, Replicas: 2})
	}
	if disks >= 3 {
		layouts = append(layouts, policy.Copy{Tier: one.Tier, K: min(disks-1, maxDataShards), M: 1})
	}
	if len(p.on(one.Tier).nodes()) >= 3 {
		layouts = append(layouts, policy.Copy{Tier: one.Tier, Replicas: 3})
	}
	for _, first := range layouts {
		list = append(list, policy.Copies{first})
		if len(further) > 0 {
			list = append(list, policy.Copies{first, further[len(further)-1]})
		}
	}
	if len(further) == 2 {
		list = append(list, policy.Copies{one, further[0]}, policy.Copies{one, further[0], further[1]})
	}
	cache := policy.Copy{Tier: one.Tier, Replicas: 1, Evictable: true}
	for _, c := range further {
		if p.on(c.Tier).all(api.SetupDriveBucket) || p.outgrows(c.Tier, one.Tier) {
			list = append(list, policy.Copies{cache, c})
		}
	}
	if len(further) == 2 {
		middle, last := further[0], further[1]
		if p.outgrows(middle.Tier, one.Tier) {
			list = append(list, policy.Copies{cache, middle, last})
			if middle.Evictable = true; p.outgrows(last.Tier, middle.Tier) {
				list = append(list, policy.Copies{cache, middle, last})
			}
		}
	}
	return list
}

// size returns how many bytes of files, existing and new, fit if each replica or shard has its own failure
// domain. It returns drives.UnknownCapacity if there is no limit.
func (p plan) size(copies policy.Copies) int64 {
	least := int64(drives.UnknownCapacity)
	for _, c := range copies {
		if on := p.on(c.Tier); !c.Evictable && !slices.ContainsFunc(on, func(d driveInfo) bool { return d.avail == unlimited }) {
			least = min(least, drives.Usable(c, on.free()))
		}
	}
	return least
}

func (p plan) tierSize(tier string) int64 { return p.size(policy.Copies{{Tier: tier, Replicas: 1}}) }

// outgrows reports whether tier is more than an eighth larger than other, which makes tiering worth proposing.
func (p plan) outgrows(tier, other string) bool { return p.tierSize(tier) > p.tierSize(other)/8*9 }

// smallDisk reports whether a copy of everything on the disks would leave more than half of the NAS unused.
func (p plan) smallDisk() bool {
	return len(p.on(diskTier)) > 0 && p.tierSize(nasTier) > 2*p.tierSize(diskTier)
}

// fits reports whether the files that are stored already have room with these copies.
func (p plan) fits(copies policy.Copies) bool { return len(p) == 0 || p.size(copies) >= p[0].stored }

// usable returns the bytes of new files that fit once the stored ones have these copies, or unlimited.
func (p plan) usable(copies policy.Copies) int64 {
	switch n := p.size(copies); {
	case n == drives.UnknownCapacity:
		return unlimited
	case len(p) > 0:
		return max(n-p[0].stored, 0)
	}
	return 0
}

// The names of this machine and its site in the model that survives builds.
const (
	thisMachine = "machine"
	thisSite    = "house"
)

// survives reports which failures the copies survive once they are written, by the same rules as status. bucket
// reports whether they also survive the loss of any bucket service. The metadata in the data directory is ignored.
func (p plan) survives(copies policy.Copies) (s api.Survives, bucket bool) {
	var store survival.Store
	for _, d := range p {
		at := survival.Place{Domain: d.domain, Unknown: d.unknownDisks, Host: d.host}
		if d.onMachine {
			at.Node = thisMachine
		}
		if d.onSite {
			at.Site = thisSite
		}
		store.Drives = append(store.Drives, survival.Drive{Place: at, Name: d.name, Tier: d.tier, Disk: d.disk, Writable: true})
		// A bucket gets the metadata only if a policy names its tier.
		if d.metadata && (d.kind != api.SetupDriveBucket || slices.ContainsFunc(copies, func(c policy.Copy) bool { return c.Tier == d.tier })) {
			store.Metadata = append(store.Metadata, survival.MetadataCopy{Place: at, Current: true})
		}
	}
	without := func(kind, key string) bool { return store.WouldSurvive(copies, survival.Failure{Kind: kind, Key: key}) }
	s, bucket = api.Survives{Disk: true, Machine: without(api.LossMachine, thisMachine), Site: without(api.LossSite, thisSite)}, true
	for _, d := range p {
		if ok := without(api.LossDisk, d.domain); d.kind == api.SetupDriveBucket && (!d.onMachine || drives.OnLoopback(d.where)) {
			bucket = bucket && ok
		} else {
			s.Disk = s.Disk && ok
		}
	}
	return s, bucket
}

// A policy ranks lower if it leaves less than 1/minShare of the capacity of a single copy, so that a small second
// disk does not cap a large one.
const minShare = 4

// rank returns a sort key whose elements are criteria in order of importance. A higher key is more recommended.
func (p plan) rank(copies policy.Copies) []int {
	s, bucket := p.survives(copies)
	first := copies[0]
	size := p.size(copies)
	roomy := size >= p.tierSize(first.Tier)/minShare
	// With a small disk and a large NAS, prefer policies that use the NAS and are limited by the size of neither.
	tiered := p.smallDisk() && slices.ContainsFunc(copies, func(c policy.Copy) bool { return c.Tier == nasTier }) && size > p.tierSize(diskTier)
	inBucket, local := false, 0
	for _, c := range copies {
		if p.on(c.Tier).all(api.SetupDriveBucket) {
			inBucket = true
		} else if !c.Evictable {
			local += c.FaultTolerance() + 1
		}
	}
	is := map[bool]int{true: 1}
	// With two local copies, a dead disk is rebuilt without a download. A third adds little.
	return []int{
		is[s.Site], is[s.Machine], is[inBucket], is[s.Disk], is[p.fits(copies)], is[tiered], is[tiered && size > p.tierSize(nasTier)],
		is[bucket], is[roomy], min(local, 2), is[!first.Evictable], is[first.K == 0], len(copies),
	}
}

// proposals describes the candidates, the recommended one first.
func (p plan) proposals(current string) []api.Proposal {
	list := p.candidates()
	rank := func(c policy.Copies) []int {
		if !p.fits(c) && c.String() != current { // rank it last, unless that would advise a full store to drop its redundancy
			return nil
		}
		return p.rank(c)
	}
	slices.SortStableFunc(list, func(a, b policy.Copies) int {
		return cmp.Compare(0, slices.Compare(rank(a), rank(b)))
	})
	out := make([]api.Proposal, len(list))
	for i, copies := range list {
		out[i] = p.describe(copies)
		out[i].Recommended, out[i].Current = i == 0, out[i].ID == current
	}
	return out
}

// withoutSystemDisk returns the plan without the drive in the data directory, and that drive's name. It returns p
// and "" unless the drive is on the system disk, its tier has another disk, and the other policies can do without
// it.
func (p plan) withoutSystemDisk(others []survival.Policy) (rest plan, first string) {
	i := slices.IndexFunc(p, func(d driveInfo) bool { return d.inDataDir && d.system })
	if i < 0 {
		return p, ""
	}
	from, rest := p[i], slices.Delete(slices.Clone(p), i, i+1)
	another := slices.ContainsFunc(rest.on(from.tier), func(d driveInfo) bool { return d.kind == api.SetupDriveDisk && !d.system && d.avail > 0 })
	needed := slices.ContainsFunc(others, func(o survival.Policy) bool {
		return slices.ContainsFunc(o.Copies, func(c policy.Copy) bool { return c.Tier == from.tier && c.Width() > len(rest.on(c.Tier).free()) })
	})
	if !another || needed {
		return p, ""
	}
	return rest, from.name
}
