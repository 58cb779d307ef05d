package policy

import (
	"fmt"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/tolerance"
	"github.com/strakefs/strake/internal/core/units"
)

// Uncovered is tolerance.Uncovered.
func Uncovered(from, to []Copy) []Copy { return tolerance.Uncovered(from, to) }

// Dropped returns the copies in from whose removal reduces fault tolerance (D25). A sole copy that moves to a
// colder tier, and tolerates as many failures there, does not count as dropped.
func Dropped(from, to []Copy) []Copy {
	gone := Uncovered(from, to)
	if len(gone) == 1 && tolerance.FatalDrives(gone) == tolerance.FatalDrives(from) && tolerance.FatalDrives(to) >= tolerance.FatalDrives(from) &&
		slices.ContainsFunc(to, func(c Copy) bool { return !c.Evictable && fsapi.TierRank(c.Tier) > fsapi.TierRank(gone[0].Tier) }) {
		return nil
	}
	return gone
}

// Weakened describes how the keys other than copies protect less in to than in from, one sentence without a full stop
// for each. Both are effective policies.
func Weakened(from, to Policy) (list []string) {
	switch {
	case from.Trash > 0 && to.Trash < 0:
		list = append(list, "deleted files no longer go to the trash, and cannot be brought back")
	case to.Trash < from.Trash && from.Trash > 0:
		list = append(list, fmt.Sprintf("deleted files can be brought back for %s instead of %s",
			units.FormatTime(to.Trash), units.FormatTime(from.Trash)))
	}
	switch was, now := from.Retention, to.Retention; {
	case !was.On():
	case !now.On():
		list = append(list, "new files are no longer protected from change and deletion (retention="+was.String()+")")
	case now.Period < was.Period || now.Grace > was.Grace || was.Mode == Compliance && now.Mode != Compliance:
		list = append(list, fmt.Sprintf("new files get retention=%s, which is weaker than %s", now, was))
	}
	switch {
	case to.Ack == from.Ack:
	case to.Ack == AckAsync:
		list = append(list, "fsync no longer waits for the disk: a crash or power cut loses the last writes")
	case from.Ack == AckRemote:
		list = append(list, "fsync no longer waits for the bucket: the last writes are lost with this machine")
	}
	return list
}
