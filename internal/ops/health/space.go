package health

import (
	"context"
	"fmt"
	"strings"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/space"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs/local"
)

// volumeSpace is the free space of a volume.
type volumeSpace struct {
	v      *volumes.Volume
	trash  bool // files that are deleted at its root go to the trash
	copies []policy.Copy
	free   local.FreeSpace
	err    error // why the drives cannot hold these copies
}

// volumeSpaces returns the free space of all volumes that are not being deleted. It is computed once
// for each list of copies.
func volumeSpaces(ctx context.Context, ds *drives.Table, table *volumes.Table) (out []volumeSpace) {
	if ds.RefreshCapacity(ctx, ds.Awake()) != nil {
		return nil
	}
	seen := map[string]volumeSpace{}
	for _, v := range table.All() {
		_, p, err := v.Local.EffectivePolicy(ctx, fsapi.RootIno)
		if err != nil {
			continue
		}
		key := policy.Copies(p.Copies).String()
		r, ok := seen[key]
		if !ok {
			r = volumeSpace{copies: p.Copies}
			if r.err = ds.CheckPolicy(policy.Policy{Copies: p.Copies}, policy.Policy{}); r.err == nil {
				if r.free, err = ds.LastAvailable(ctx, p.Copies); err != nil {
					return out
				}
			}
			seen[key] = r
		}
		r.v, r.trash = v, p.Trash > 0
		out = append(out, r)
	}
	return out
}

// FullVolumes reports the volumes that have no room for another segment. segment is in bytes. failover says that the
// leader can change, so that GC cannot be hurried.
func FullVolumes(ctx context.Context, ds *drives.Table, table *volumes.Table, u *upkeep.Upkeep, segment int64, failover bool) (out []problem.Problem) {
	for _, r := range volumeSpaces(ctx, ds, table) {
		name := r.v.Name()
		if r.err != nil {
			out = append(out, problem.New("copies_impossible", problem.Warning, name,
				"volume %s: %v, or choose other copies with 'strake policy set'", name, r.err))
			continue
		}
		if r.free.AllCopies >= segment {
			continue
		}
		if offer, err := table.Space.Offer(ctx, r.copies); err == nil { // as df shows it
			r.free = offer
		}
		total, disks := ds.DisksFor(r.copies)
		low := drive.LowSpaceThreshold(segment, total)
		if r.free.AllCopies >= low {
			continue
		}
		if back, err := ds.AvailableAfterOutage(ctx, r.copies); err == nil && back.AllCopies >= low {
			continue // the absent drives are reported, and deleting files would not help (D28)
		}
		what := freeSpaceAdvice(ctx, table, &r, failover)
		var causes, commands, raise []string
		for _, d := range disks { // a file with two copies needs room on two of them
			if cause, command := space.ReserveAdvice(d); cause != "" {
				causes, commands = append(causes, " "+cause), append(commands, command)
			} else if d.Quota > 0 {
				causes = append(causes, fmt.Sprintf(" Drive %s has a quota of %s.", d.Name, units.FormatSize(d.Quota)))
				raise = append(raise, shell.Inline("strake drive set %s --quota SIZE", d.Name))
			}
		}
		todo := "Add a disk with 'strake drive add NAME PATH', or " + what
		if len(commands) > 0 {
			todo = "Lower the reserve with " + strings.Join(commands, " and ") + ". Or add a disk, or " + what
		}
		if len(raise) > 0 { // another disk would not help
			todo = "Raise the quota with " + strings.Join(raise, " and ") + ", or " + what
		}
		todo += quarantineAdvice(ctx, u)
		if len(r.copies) > 1 && !r.copies[0].Evictable {
			todo += " If the slower drives have room, 'strake setup' can keep only recent files on the disks."
		}
		left, why := units.FormatSize(r.free.AllCopies), strings.Join(causes, "")
		out = append(out, problem.New("volume_full", problem.Critical, name,
			"volume %s is nearly full: its drives have room for %s with all its copies.%s %s", name, left, why, todo).
			WithText("Volume %s is nearly full: there is room for only %s of new files.%s", name, left, why).WithAdvice("%s", todo))
	}
	return out
}

// quarantineAdvice returns a sentence about the space that the quarantine takes, after a blank, or "".
func quarantineAdvice(ctx context.Context, u *upkeep.Upkeep) string {
	use, _ := u.QuarantineUse(ctx) // the problem matters more than this detail
	if advice := use.Advice(); advice != "" {
		return " " + advice
	}
	return ""
}

// freeSpaceAdvice returns the steps that free space in a volume, as the end of a sentence. It mentions the
// trash and snapshots, because a deleted file keeps its space while it is in either.
func freeSpaceAdvice(ctx context.Context, table *volumes.Table, r *volumeSpace, failover bool) string {
	name, steps := r.v.Name(), "delete files"
	var empty []string
	if r.trash {
		empty = append(empty, shell.Inline("strake trash empty --volume %s", name))
	}
	table.Trash.Current(ctx) // brings Volumes up to date
	def, _ := table.Get("")
	for _, other := range table.Trash.Volumes() {
		if own := other == name || other == "" && r.v == def; !own || !r.trash {
			empty = append(empty, shell.Inline("strake trash empty --volume %s", other))
		}
	}
	if len(empty) > 0 {
		steps += ", empty the trash with " + strings.Join(empty, " and ") + ","
	}
	if failover {
		steps += " and write again."
	} else {
		steps += " and run 'strake gc --now'."
	}
	if list, err := r.v.Local.Snapshots(ctx); err == nil && len(list) > 0 {
		steps += fmt.Sprintf(" Snapshots keep deleted files, too: %s shows how much, and %s on the server gives one up.",
			shell.Inline("strake snapshot list --volume %s", name), shell.Inline("strake snapshot remove NAME --volume %s", name))
	}
	return steps
}
