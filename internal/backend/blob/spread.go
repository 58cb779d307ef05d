package blob

import (
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/drive"
)

// Crowds reports whether a replica or shard on drive `to` would share more of
// its disk, node and failure domains with the others of its copy than it does on drive `from`.
func Crowds(others []drive.Info, from, to drive.Info) bool {
	s := newSpread(others)
	return s.compare(sharesOf(to), s.load(sharesOf(from))) > 0
}

// Relieves reports whether a replica or shard on drive `to` would share less of its disk, node, rack,
// site or failure domain with the others than it does on drive `from`.
func Relieves(others []drive.Info, from, to drive.Info) bool {
	s := newSpread(others)
	load := func(i drive.Info) []int {
		all := s.load(sharesOf(i))
		return append(all[:domainShares:domainShares], all[len(all)-1]) // of the domain, the whole path
	}
	return slices.Compare(load(to), load(from)) < 0
}

// spread keeps replicas and shards apart. Drives are first spread over disks, then over nodes,
// racks and sites: what fails most often must take the least with it. Then come failure domains. One
// is a path from the largest part to the smallest, as in "zone1/rack2/node3" or just "node3":
// drives are spread over the largest parts, then within them.
type spread struct {
	held map[string]int // by what drives share
}

func newSpread(held []drive.Info) *spread {
	s := &spread{held: make(map[string]int)}
	for _, i := range held {
		s.add(sharesOf(i))
	}
	return s
}

// add counts a drive in all that it shares.
func (s *spread) add(shares []string) {
	for _, p := range shares {
		s.held[p]++
	}
}

// domainShares is where the failure domain begins in what sharesOf returns.
const domainShares = 4

// sharesOf names what a drive shares with others, in the order in which it counts: its disk, node,
// rack and site, and each part of its domain, the largest part first.
func sharesOf(i drive.Info) []string {
	at := nodeOf(i)
	shares := make([]string, domainShares, domainShares+2)
	shares[0], shares[1], shares[2], shares[3] = "disk "+diskOf(i), "node "+at[0], "rack "+at[1], "site "+at[2]
	for _, p := range prefixes(domainOf(i)) {
		shares = append(shares, "domain "+p)
	}
	return shares
}

// diskOf is what a drive is on: its own where nothing is known.
func diskOf(i drive.Info) string {
	if i.Disk == "" {
		return "drive " + i.ID.String()
	}
	return i.Disk
}

// nodeOf are the node, the rack and the site that a drive is in.
func nodeOf(i drive.Info) [3]string {
	path := i.Node
	if path == "" {
		path = "//" // this machine, in its rack and site
	}
	rack := path[:strings.LastIndexByte(path, '/')]
	site := rack[:strings.LastIndexByte(rack, '/')]
	return [3]string{path, rack, site}
}

// prefixes are the leading paths of a domain, the shortest first.
func prefixes(domain string) []string {
	var list []string
	for i := range len(domain) {
		if domain[i] == '/' {
			list = append(list, domain[:i])
		}
	}
	return append(list, strings.TrimSuffix(domain, "/"))
}

// farthest is the index of the candidate that shares least with what is
// held, and of several that of the lowest key.
func (s *spread) farthest(cands []candidate) int {
	best, load := 0, s.load(cands[0].at.shares)
	for i := 1; i < len(cands); i++ {
		switch c := s.compare(cands[i].at.shares, load); {
		case c < 0:
			best, load = i, s.load(cands[i].at.shares)
		case c == 0 && cands[i].key < cands[best].key:
			best = i
		}
	}
	return best
}

// load is how many drives are held in each of some shares.
func (s *spread) load(shares []string) []int {
	l := make([]int, len(shares))
	for i, p := range shares {
		l[i] = s.held[p]
	}
	return l
}

// compare orders the load of some shares against another. It looks no further than it must. The depth of a domain
// does not count: else the drive "main" of a cluster's first node would beat every "node/main", and get a copy of everything.
func (s *spread) compare(shares []string, load []int) int {
	if len(s.held) == 0 {
		return 0
	}
	for i := range max(len(shares), len(load)) {
		c := 0
		if i < len(shares) {
			c = s.held[shares[i]]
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
