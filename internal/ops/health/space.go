package health

import (
	"context"
	"fmt"
	"strings"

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
	copies []policy.Copy
	room   local.FreeSpace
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
				if r.room, err = ds.LastAvailable(ctx, p.Copies); err != nil {
					return out
				}
			}
			seen[key] = r
		}
		r.v = v
		out = append(out, r)
	}
	return out
}

// FullVolumes reports the volumes that have no room for another segment. segment is in bytes.
func FullVolumes(ctx context.Context, ds *drives.Table, table *volumes.Table, segment int64) (out []problem.Problem) {
	for _, r := range volumeSpaces(ctx, ds, table) {
		name := r.v.Name()
		if r.err != nil {
			out = append(out, problem.New("copies_impossible", problem.Warning, name, "volume %s: %v, or choose other copies with 'strake policy set'", name, r.err))
			continue
		}
		if r.room.AllCopies >= segment {
			continue
		}
		total, disks := ds.DisksFor(r.copies)
		if r.room.AllCopies >= drive.LowSpaceThreshold(segment, total) {
			continue
		}
		what := "delete something and run 'strake gc --now'"
		if trash := table.Trash.Current(ctx).Bytes; trash > 0 {
			var empty []string
			for _, volume := range table.Trash.Volumes() {
				empty = append(empty, shell.Inline("strake trash empty --volume %s", volume))
			}
			what = fmt.Sprintf("empty the trash (%s) with %s and run 'strake gc --now'", units.FormatSize(trash), strings.Join(empty, ", "))
		}
		full := fmt.Sprintf("volume %s is nearly full: its drives have room for %s with copies=%s.", name, units.FormatSize(r.room.AllCopies), policy.Copies(r.copies))
		todo := fmt.Sprintf("Add a drive, or %s.", what)
		for _, d := range disks {
			if cause, command := space.ReserveAdvice(d); cause != "" {
				full, todo = full+" "+cause, fmt.Sprintf("Lower the reserve with %s, add a drive, or %s.", command, what)
				break
			}
		}
		out = append(out, problem.New("volume_full", problem.Critical, name, "%s %s", full, todo).WithText("%s", full).WithAdvice("%s", todo))
	}
	return out
}
