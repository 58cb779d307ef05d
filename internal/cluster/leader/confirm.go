package leader

import (
	"context"
	"fmt"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/drives"
)

// voterLosses returns a warning to confirm if a set of next voters tolerates fewer failures than the current one
// (D25).
func voterLosses(members []member.Member, next int) []string {
	switch was, now := (len(member.Voters(members))-1)/2, (next-1)/2; {
	case now >= was:
		return nil
	case now == 0:
		return []string{"With fewer than three voters, the store stops when one of them fails."}
	default:
		return []string{fmt.Sprintf("With %d voters, the store stops when %d of them fail, instead of %d.", next, now+1, was+1)}
	}
}

// lossesWithout describes the protection that is lost if node m takes no more data, and, with permanent, no
// longer votes.
func (a *Admin) lossesWithout(ctx context.Context, m member.Member, permanent bool) []string {
	var ids []fsapi.DriveID
	for _, rec := range a.ns.drivesOf(m) {
		ids = append(ids, rec.ID)
	}
	// Damaged metadata must not prevent the removal of a dead node.
	losses, _ := a.o.Drives.LossesWithout(ctx, "node "+m.Name, ids...)
	if members := a.ns.Table.Members(); m.Voter && permanent && !a.hasSpareFor(m) {
		losses = append(losses, voterLosses(members, len(member.Voters(members))-1)...)
	}
	return losses
}

// confirmRemoval asks the operator to confirm the removal of m. only lists the files whose only copy is on that
// node.
func (a *Admin) confirmRemoval(ctx context.Context, m member.Member, only *api.LostFiles) error {
	if m.Leader {
		return nil // it is refused
	}
	return rest.Confirm(ctx, append(drives.GivenUpLosses(only, "node "+m.Name), a.lossesWithout(ctx, m, true)...)...)
}

// alertLosses returns a warning to confirm if changing the shared settings from was to next would turn off alerts
// about dead disks. own is the node's own configuration.
func alertLosses(own *config.Config, was, next config.Shared) []string {
	alerts := func(s config.Shared) bool {
		c, _ := own.With(s) // it is usable even with an error
		return len(c.Notify.Webhooks)+len(c.Notify.Email.To) > 0 && c.Notify.Level != "critical"
	}
	if !alerts(was) || alerts(next) {
		return nil
	}
	return []string{"Nobody is told any more when a disk dies: that takes a receiver of alerts, and a notify.level of warning or info."}
}
