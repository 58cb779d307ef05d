package blob

import (
	"cmp"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/drive"
)

// WorsensSpread reports whether a replica or shard on drive `to` would share more of
// its disk, node and failure domains with the others of its copy than it does on drive `from`.
func WorsensSpread(others []drive.Info, from, to drive.Info) bool {
	s := newDomainUsage(others)
	return s.compare(domainKeys(to), s.load(domainKeys(from))) > 0
}

// ImprovesSpread reports whether a replica or shard on drive `to` would share less of its disk, node, rack,
// site or failure domain with the others than it does on drive `from`.
func ImprovesSpread(others []drive.Info, from, to drive.Info) bool {
	s := newDomainUsage(others)
	load := func(i drive.Info) []int {
		all := s.load(domainKeys(i))
		return append(all[:builtinDomains:builtinDomains], all[len(all)-1]) // of the domain, the whole path
	}
	return slices.Compare(load(to), load(from)) < 0
}

// domainUsage counts a segment's parts per failure domain, so that placement can separate them. Separation by disk has
// priority, then node, rack and site: the most frequent failure must take the fewest parts. Configured domains come
// last. They are paths such as "zone1/rack2/node3", compared from the outermost component.
type domainUsage struct {
	parts map[string]int // by domain key
}

func newDomainUsage(drives []drive.Info) *domainUsage {
	s := &domainUsage{parts: make(map[string]int)}
	for _, i := range drives {
		s.add(domainKeys(i))
	}
	return s
}

// add counts one part in each of a drive's domains.
func (u *domainUsage) add(keys []string) {
	for _, p := range keys {
		u.parts[p]++
	}
}

// builtinDomains is the number of keys that precede the configured domain in domainKeys.
const builtinDomains = 4

// domainKeys returns a drive's failure domains by priority: disk, node, rack, site, and each prefix of its configured domain.
func domainKeys(i drive.Info) []string {
	at := nodeOf(i)
	keys := make([]string, builtinDomains, builtinDomains+2)
	keys[0], keys[1], keys[2], keys[3] = "disk "+diskOf(i), "node "+at[0], "rack "+at[1], "site "+at[2]
	for _, p := range pathPrefixes(domainOf(i)) {
		keys = append(keys, "domain "+p)
	}
	return keys
}

// diskOf returns a drive's disk. If that is unknown, the drive counts as a disk of its own.
func diskOf(i drive.Info) string {
	if i.Disk == "" {
		return "drive " + i.ID.String()
	}
	return i.Disk
}

// nodeOf returns a drive's node, rack and site.
func nodeOf(i drive.Info) [3]string {
	path := cmp.Or(i.Node, "//") // this machine, in its rack and site
	rack := path[:strings.LastIndexByte(path, '/')]
	site := rack[:strings.LastIndexByte(rack, '/')]
	return [3]string{path, rack, site}
}

// pathPrefixes returns the leading paths of a domain, shortest first.
func pathPrefixes(domain string) []string {
	var list []string
	for i := range len(domain) {
		if domain[i] == '/' {
			list = append(list, domain[:i])
		}
	}
	return append(list, strings.TrimSuffix(domain, "/"))
}

// bestSeparated returns the index of the candidate whose domains have the fewest parts. Speed, then the lowest key, breaks ties.
func (u *domainUsage) bestSeparated(cands []candidate) int {
	best, load := 0, u.load(cands[0].topology.domains)
	for i := 1; i < len(cands); i++ {
		switch c := u.compare(cands[i].topology.domains, load); {
		case c < 0:
			best, load = i, u.load(cands[i].topology.domains)
		case c == 0 && cands[i].slow != cands[best].slow:
			if cands[best].slow {
				best = i
			}
		case c == 0 && cands[i].key < cands[best].key:
			best = i
		}
	}
	return best
}

// load returns the number of parts in each of the domains.
func (u *domainUsage) load(keys []string) []int {
	l := make([]int, len(keys))
	for i, p := range keys {
		l[i] = u.parts[p]
	}
	return l
}

// compare lexicographically compares the load of some domains with another load. Missing levels count as zero.
// Otherwise the first node's drive "main" would beat every "node/main" and get a copy of everything.
func (u *domainUsage) compare(keys []string, load []int) int {
	if len(u.parts) == 0 {
		return 0
	}
	for i := range max(len(keys), len(load)) {
		c := 0
		if i < len(keys) {
			c = u.parts[keys[i]]
		}
		if i < len(load) {
			c -= load[i]
		}
		if c != 0 {
			return c
		}
	}
	return 0
}
