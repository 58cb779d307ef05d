package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/blob/damage"
	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/tolerance"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/store/drives"
)

// withMetadata returns the drives whose copy of the metadata is kept up to date.
func (h *Kits) withMetadata() (list []fsapi.DriveID) {
	st := h.keys.backups.Status()
	for _, d := range st.Drives {
		if st.HasBase && d.Err == nil && d.Seq > 0 {
			list = append(list, d.ID)
		}
	}
	return list
}

// flushAndVerify copies the keyring and the metadata to the drives, and returns the drives from which it could
// read back the wrapping of kit id. It fails if there is none, unless a bucket or TiKV holds the keyring and the
// metadata.
func (h *Kits) flushAndVerify(ctx context.Context, id string) (holders []fsapi.DriveID, err error) {
	if err := h.metadata.flush(ctx); err != nil {
		return nil, fsapi.Wrap(fsapi.KindOf(err), err, "copy the keyring and the metadata to the drives")
	}
	for _, on := range h.withMetadata() {
		d, err := h.drives.Set.Drive(on)
		if err != nil {
			continue
		}
		copies, _ := checkpoint.Keyrings(ctx, []drive.Drive{d}) // a drive that cannot be read does not count
		wraps, _ := keyring.Wrappings(keyring.Newest(copies))
		if slices.ContainsFunc(wraps, func(w keyring.Wrapping) bool { return w.RecoveryID() == id }) {
			holders = append(holders, on)
		}
	}
	if len(holders) == 0 && !h.node.Config.Engine.Shared() {
		return nil, fsapi.Errorf(fsapi.NoDevice, "no drive has taken the keyring: 'strake status' says what is wrong with them")
	}
	return holders, nil
}

// offMachine reports whether a drive survives the loss of all the store's machines with their disks.
func offMachine(d *drives.Entry) bool {
	return d.Share != "" || d.Kind == drives.KindBucket && drives.IsOffMachine(&d.DriveRecord) && !drives.OnLoopback(d.Where)
}

// outlook describes how much a recovery kit would restore if all machines and their disks were lost now (D16). It
// counts only on off-machine drives that are available. holders are the drives that have the metadata. complete
// reports whether everything but the latest changes would be restored.
func (h *Kits) outlook(ctx context.Context, holders []fsapi.DriveID) (text string, complete bool, err error) {
	list, places, surviving := h.drives.List(), h.drives.Places(), map[fsapi.DriveID]bool{}
	var names []string
	engine := &h.node.Config.Engine
	hasMetadata := engine.Shared() && !strings.HasPrefix(engine.URL, "file:") && !drives.OnLoopback(engine.URL)
	for i := range list {
		if d := &list[i]; offMachine(d) && places[d.ID].Available {
			surviving[d.ID], names = true, append(names, d.Name)
			hasMetadata = hasMetadata || slices.Contains(holders, d.ID)
		}
	}
	when := "If this machine and its disks are gone, "
	if leader.CountNodes(h.nodes.Table.Members()) > 1 {
		when = "If all nodes and their disks are gone, "
	}
	if !hasMetadata {
		return when + "nothing comes back: no bucket or NAS that is elsewhere and answers has a copy. " +
			"The kit helps only if a disk survives. Add a bucket or NAS, and choose copies that use it.", false, nil
	}
	unprotected, err := h.unprotectedPaths(ctx, list, surviving)
	if err != nil {
		return "", false, err
	}
	gone := tolerance.Gone(func(id fsapi.DriveID) bool { return !surviving[id] })
	damaged, err := h.keys.upkeep.Damage().Segments(ctx)
	if err != nil {
		return "", false, err
	}
	lost, err := drives.UnreadableWithout(ctx, h.meta, gone)
	if err != nil {
		return "", false, err
	}
	switch {
	case unprotected != "":
		text = "people, settings and the names of files come back, but not the content of files in " + unprotected +
			": their storage policy keeps no copy in a bucket or on a NAS that is elsewhere."
	case lost > 0:
		text = fmt.Sprintf("files, people and settings come back from %s, except %s that have not been copied there yet.",
			strings.Join(names, " and "), units.Size(lost).Short())
	case slices.ContainsFunc(damaged, func(s damage.Segment) bool { return !tolerance.Readable(s.Copies, gone.Or(s.Drives()...)) }):
		text = fmt.Sprintf("files, people and settings come back from %s, except those whose copy there is damaged: "+
			"'strake fsck --online --deep --repair' repairs it from the other copies.", strings.Join(names, " and "))
	default:
		text = fmt.Sprintf("files, people and settings come back from %s, except the last changes that were still being copied.",
			strings.Join(names, " and "))
		complete = true
	}
	groups, _, err := h.keys.routes.Groups(ctx)
	if err != nil {
		return "", false, err
	}
	if len(groups) > 0 {
		text, complete = text+" This is not known of the volumes in further metadata groups.", false
	}
	return when + text, complete, nil
}

// unprotectedPaths names the paths whose storage policy guarantees no copy on the surviving drives, or returns "".
func (h *Kits) unprotectedPaths(ctx context.Context, list []drives.Entry, surviving map[fsapi.DriveID]bool) (string, error) {
	policies, err := h.Policies(ctx)
	places := h.drives.Places()
	var writable []tolerance.Drive
	for i := range list {
		if d := &list[i]; drives.WantedState(d.DriveRecord).Writable() {
			writable = append(writable, tolerance.Drive{Tier: d.Tier, Disk: d.Disk, Node: places[d.ID].UnitNames[redundancy.Machine], Fails: !surviving[d.ID]})
		}
	}
	var paths []string
	for _, p := range policies {
		if tolerance.AtWorst(p.Copies, writable) == tolerance.Survives {
			continue
		}
		if p.Path == "/" {
			paths = append(paths, "volume "+p.Volume)
		} else {
			paths = append(paths, p.Path+" of volume "+p.Volume)
		}
	}
	const maxListed = 3
	if len(paths) > maxListed {
		paths = append(paths[:maxListed], fmt.Sprintf("%d more places", len(paths)-maxListed))
	}
	return strings.Join(paths, ", "), err
}
