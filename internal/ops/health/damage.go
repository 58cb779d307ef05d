package health

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob/damage"
	"github.com/strakefs/strake/internal/core/problem"
)

const repairAdvice = "Run 'strake fsck --online --repair' when all drives are there."

// damagedCopies reports the replicas and shards that are known to be damaged: those that scrubs found together, the
// others by drive.
func (n *Maintenance) damagedCopies(ctx context.Context) (out []problem.Problem) {
	count, first := map[string]int{}, map[string]string{} // by drive; "": found by a scrub
	damaged, _ := n.Upkeep.Damage().Segments(ctx)         // unreadable metadata is a problem of its own
	for _, s := range damaged {
		for _, p := range s.Parts {
			label := n.Drives.Label(p.Drive)
			subject := label
			if p.Source == damage.ByScrub {
				subject = ""
			}
			if count[subject]++; count[subject] == 1 {
				first[subject] = fmt.Sprintf("segment %v on drive %s: %s", s.ID, label, problem.FirstLine(p.Cause))
			}
		}
	}
	for _, subject := range slices.Sorted(maps.Keys(count)) {
		kind, text := "copy_damaged", fmt.Sprintf("Drive %s has missing or damaged copies that are not repaired yet: %d", subject, count[subject])
		if subject == "" {
			kind, text = "scrub_errors", fmt.Sprintf("%d replicas are missing or damaged and could not be repaired yet", count[subject])
		}
		out = append(out, problem.New(kind, problem.Warning, subject, "%s. %s The first: %s", text, repairAdvice, first[subject]).
			WithText("%s", text).WithAdvice("%s A drive that damages data should be replaced: 'strake status' names it.", repairAdvice))
	}
	return out
}

func countDamagedParts(list []damage.Segment) (n int) {
	for _, s := range list {
		n += len(s.Parts)
	}
	return n
}
