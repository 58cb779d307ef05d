package history

import (
	"fmt"
	"math/rand/v2"

	"github.com/strakefs/strake/internal/cluster/locate"
	"github.com/strakefs/strake/internal/cluster/member"
)

// NewID draws a member.History.ID.
func NewID() string { return fmt.Sprintf("%016x", rand.Uint64()) }

// eraSpread is the range of the random step to a new era. It keeps two recoveries from one backup apart for releases
// that know only eras.
const eraSpread = 4096

// Begin returns the lineage of a recovery of group, whose metadata has the fencing term term. It replaces all
// histories that the census shows.
func Begin(id string, group uint32, term uint64, c locate.Census) member.Lineage {
	era := max(member.EraOf(term), min(member.EraOf(c.Term(group)), member.MaxEra))
	l := member.Lineage{History: member.History{ID: id, Era: era + 1 + rand.N[member.Era](eraSpread)}}
	for _, node := range c {
		if theirs := node.Groups[group].Follows(); theirs != nil {
			l.Former = l.Former.With(theirs.History)
		}
	}
	return l
}
