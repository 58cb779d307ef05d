package survival

import "github.com/strakefs/strake/internal/core/fsapi"

// WouldSurvive reports whether a failure would leave a copy of the metadata, and all data that has
// these copies, however it is placed. It looks at s.Drives and s.Metadata only, so these may describe
// a store that is just planned. Copies that the drives cannot hold survive nothing.
func (s *Store) WouldSurvive(copies []fsapi.CopySpec, f Failure) bool {
	for _, c := range copies {
		if len(s.writable(c.Tier)) < c.Width() {
			return false
		}
	}
	f = *s.atWorst(f)
	left, _ := s.metadataWithout(&f)
	return left && len(copies) > 0 && !s.exposed(copies, &f)
}
