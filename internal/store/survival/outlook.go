package survival

import (
	"strings"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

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

// Sentences describes the failures that a planned layout survives, and those that it does not. Either result may
// be empty. bucket is true if the layout also survives the loss of a bucket.
func Sentences(s api.Survives, bucket bool) (survived, notSurvived string) {
	of := map[bool][]string{}
	of[s.Disk] = append(of[s.Disk], "a dead disk")
	of[s.Machine] = append(of[s.Machine], "the loss of this machine")
	of[s.Site] = append(of[s.Site], "a fire or burglary")
	if !bucket {
		of[false] = append(of[false], "the loss of the bucket")
	}
	if len(of[true]) > 0 {
		survived = "Survives " + joinAnd(of[true]) + "."
	}
	if len(of[false]) > 0 {
		notSurvived = "Does not survive " + strings.Join(of[false], ", nor ") + "."
	}
	return survived, notSurvived
}

// joinAnd joins a list as a sentence does.
func joinAnd(list []string) string {
	if n := len(list); n > 1 {
		return strings.Join(list[:n-1], ", ") + " and " + list[n-1]
	}
	return strings.Join(list, "")
}
