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

// plan is the drives that will take new data. Its methods do no I/O.
type plan []place

func (p plan) on(tier string) plan {
	return slices.DeleteFunc(slices.Clone(p), func(d place) bool { return d.tier != tier })
}

func (p plan) all(kind string) bool {
	return !slices.ContainsFunc(p, func(d place) bool { return d.kind != kind })
}

// free returns the free bytes of each failure domain. Drives on one file system share its space.
func (p plan) free() []int64 {
	byFS, domain := map[string]int64{}, map[string]string{}
	for _, d := range p {
		if d.avail == unlimited {
			d.avail = drives.UnknownCapacity / int64(len(p))
		}
		byFS[d.fs], domain[d.fs] = max(byFS[d.fs], d.avail), d.domain
	}
	byDomain := map[string]int64{}
	for fs, n := range byFS {
		byDomain[domain[fs]] += n
	}
	return slices.Collect(maps.Values(byDomain))
}

// maxDataShards keeps a repair from reading more than four times what it rebuilds.
const maxDataShards = 4

// candidates returns the copies worth proposing: each layout of the fastest tier alone, and with one
// further copy on the slower tiers.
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
	for _, first := range layouts {
		list = append(list, policy.Copies{first})
		if len(further) > 0 {
			list = append(list, policy.Copies{first, further[len(further)-1]})
		}
	}
	if len(further) == 2 {
		list = append(list, policy.Copies{one, further[0]}, policy.Copies{one, further[0], further[1]})
	}
	if last := ones[len(ones)-1]; len(further) > 0 && p.on(last.Tier).all(api.SetupDriveBucket) {
		one.Evictable = true
		list = append(list, policy.Copies{one, last})
	}
	return list
}

// usable returns the bytes of new files that fit with each part of a copy on a disk of its own.
func (p plan) usable(copies policy.Copies) int64 {
	least := int64(unlimited)
	for _, c := range copies {
		on := p.on(c.Tier)
		if c.Evictable || slices.ContainsFunc(on, func(d place) bool { return d.avail == unlimited }) {
			continue
		}
		if n := drives.Usable(c, on.free()); least == unlimited || n < least {
			least = n
		}
	}
	return least
}

// The keys of the failures that take many drives.
const (
	thisMachine = "machine"
	thisHouse   = "house"
)

// survives judges copies as status will once they are written. bucket: a bucket may be lost, too. The
// metadata in the data directory is not counted on.
func (p plan) survives(copies policy.Copies) (s api.Survives, bucket bool) {
	var store survival.Store
	for _, d := range p {
		at := survival.Place{Domain: d.domain, Unknown: d.unknownDisks, Host: d.host}
		if d.onMachine {
			at.Node = thisMachine
		}
		if d.inHouse {
			at.Site = thisHouse
		}
		store.Drives = append(store.Drives, survival.Drive{Place: at, Name: d.name, Tier: d.tier, Disk: d.disk, Writable: true})
		// A bucket gets the metadata only if a policy names its tier.
		if d.metadata && (d.kind != api.SetupDriveBucket || slices.ContainsFunc(copies, func(c policy.Copy) bool { return c.Tier == d.tier })) {
			store.Metadata = append(store.Metadata, survival.MetadataCopy{Place: at, Current: true})
		}
	}
	without := func(kind, key string) bool { return store.WouldSurvive(copies, survival.Failure{Kind: kind, Key: key}) }
	s, bucket = api.Survives{Disk: true, Machine: without(api.LossMachine, thisMachine), Site: without(api.LossSite, thisHouse)}, true
	for _, d := range p {
		if ok := without(api.LossDisk, d.domain); d.kind == api.SetupDriveBucket && !d.onMachine {
			bucket = bucket && ok
		} else {
			s.Disk = s.Disk && ok
		}
	}
	return s, bucket
}

// minShare is the part of one copy's space, as a divisor, that a second local copy must leave: a
// small second disk is not to cap a large one.
const minShare = 4

// rank orders copies: the higher, the more they are recommended.
func (p plan) rank(copies policy.Copies) []int {
	s, bucket := p.survives(copies)
	first := copies[0]
	roomy := true
	if n := p.usable(copies); n != unlimited {
		roomy = n >= p.usable(policy.Copies{{Tier: first.Tier, Replicas: 1}})/minShare
	}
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
	return []int{is[s.Site], is[s.Machine], is[inBucket], is[s.Disk], is[bucket], is[roomy], min(local, 2), is[first.K == 0], len(copies)}
}

// proposals describes the candidates, the recommended one first.
func (p plan) proposals(current string) []api.Proposal {
	list := p.candidates()
	slices.SortStableFunc(list, func(a, b policy.Copies) int { return cmp.Compare(0, slices.Compare(p.rank(a), p.rank(b))) })
	out := make([]api.Proposal, len(list))
	for i, copies := range list {
		out[i] = p.describe(copies)
		out[i].Recommended, out[i].Current = i == 0, out[i].ID == current
	}
	return out
}

// withoutSystemDisk returns the plan without the first drive, and that drive's name. The name is
// empty unless the drive is on the system disk, and its tier has other disks that suit the other policies.
func (p plan) withoutSystemDisk(others []survival.Policy) (rest plan, first string) {
	i := slices.IndexFunc(p, func(d place) bool { return d.first && d.system })
	if i < 0 {
		return p, ""
	}
	from, rest := p[i], slices.Delete(slices.Clone(p), i, i+1)
	another := slices.ContainsFunc(rest.on(from.tier), func(d place) bool { return d.kind == api.SetupDriveDisk && !d.system && d.avail > 0 })
	needed := slices.ContainsFunc(others, func(o survival.Policy) bool {
		return slices.ContainsFunc(o.Copies, func(c policy.Copy) bool { return c.Tier == from.tier && c.Width() > len(rest.on(c.Tier).free()) })
	})
	if !another || needed {
		return p, ""
	}
	return rest, from.name
}
