package survival

import (
	"fmt"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/shell"
)

// atWorst returns a disk failure that also takes the places on the same machine whose disks are unknown.
func (s *Store) atWorst(f Failure) *Failure {
	if f.Kind != api.LossDisk {
		return &f
	}
	var hosts []string
	for i := range s.Drives {
		if d := &s.Drives[i]; f.takes(d.Place) {
			hosts = append(hosts, d.Host)
		}
	}
	if f.takes(s.DataDir) {
		hosts = append(hosts, s.DataDir.Host)
	}
	f.hosts = hosts
	return &f
}

// dependsOnUnknownDisks reports whether a failure is survived only if the unknown disks are separate ones.
func (s *Store) dependsOnUnknownDisks(f *Failure) bool {
	if !slices.ContainsFunc(s.Drives, func(d Drive) bool { return d.Unknown }) {
		return false
	}
	worst := s.atWorst(*f)
	left, _ := s.metadataWithout(f)
	leftAtWorst, _ := s.metadataWithout(worst)
	return left && !leftAtWorst || slices.ContainsFunc(s.Policies, func(p Policy) bool { return s.exposed(p.Copies, worst) && !s.exposed(p.Copies, f) })
}

// unknownDisksWeakness reports drives whose disks cannot be determined, if surviving a disk failure depends on
// them.
func (s *Store) unknownDisksWeakness() []api.Weakness {
	var names []string
	for i := range s.Failures {
		if !s.dependsOnUnknownDisks(&s.Failures[i]) {
			continue
		}
		worst := s.atWorst(s.Failures[i])
		for _, d := range s.Drives {
			if d.Unknown && worst.takes(d.Place) && !slices.Contains(names, d.Name) {
				names = append(names, d.Name)
			}
		}
	}
	if len(names) == 0 {
		return nil
	}
	return []api.Weakness{{
		Kind: api.WeakUnknownDisks, Failure: api.LossDisk,
		Text: fmt.Sprintf("the disks below drive %s cannot be determined, so copies that count as separate may be on one disk",
			strings.Join(names, " and drive ")),
		Remedy: fmt.Sprintf("Name the disk of each, as with %s. Give drives that share a disk the same domain.",
			shell.Inline("strake drive set %s --domain disk-of-%s", names[0], names[0])),
	}}
}
