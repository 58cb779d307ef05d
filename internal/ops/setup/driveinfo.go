package setup

import (
	"cmp"
	"context"

	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/drive/device"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/drives"
)

// unlimited is the free space of a bucket without a quota.
const unlimited = -1

// driveInfo holds the facts about a drive from which the guide plans.
type driveInfo struct {
	id                fsapi.DriveID
	name, where, tier string
	kind              string // one of the api.SetupDrive constants
	fs, disk, domain  string // drives with the same fs share space; those with the same domain fail together
	avail             int64  // bytes, or unlimited
	reusable          int64  // bytes of file data on the drive that the copies of a new policy may replace
	stored            int64  // bytes of all files that the new policy will cover; the same for every drive
	headroom          int64  // bytes that eviction keeps free

	open, writable bool
	system         bool // on the disk of the operating system
	inDataDir      bool // in the data directory
	onMachine      bool // lost with the machine, by the same rule as in status
	onSite         bool // lost with the site, by the same rule as in status
	metadata       bool // receives copies of the metadata
	storedKeys     bool
	unknownDisks   bool
	host           string // the machine or NAS that contains its disks
	node           string // the node whose loss takes the drive with it, if any
}

// describeDrives returns all drives, sorted by name.
func (g *Guide) describeDrives(ctx context.Context) (list []driveInfo) {
	t := g.o.Drives
	_ = t.RefreshCapacity(ctx, t.Awake()) // if ctx has ended, the result is discarded anyway
	system, at := device.Of("/").Disk, t.Places()
	for _, e := range t.List() {
		p := driveInfo{
			id: e.ID, name: e.Name, where: e.Where, tier: e.Tier, kind: api.SetupDriveDisk, fs: e.FS, disk: e.Disk, domain: at[e.ID].Domain,
			open: e.Readable, writable: t.Wanted(e.DriveRecord).Writable(), inDataDir: e.Where == g.o.Node.Dir.MainDrive(),
			onMachine: at[e.ID].UnitNames[redundancy.Machine] != "", onSite: at[e.ID].UnitNames[redundancy.Site] != "",
			metadata: !e.Spindown, storedKeys: e.Keys != "",
			unknownDisks: e.UnknownDisks, node: at[e.ID].UnitNames[redundancy.Machine],
			host: cmp.Or(device.Server(e.Share), at[e.ID].UnitNames[redundancy.Machine]),
		}
		if c, ok := t.LastCapacity(e.ID); ok {
			marks := &g.o.Node.Config.Tiering
			low := cmp.Or(map[string]float64{diskTier: marks.HotLow, nasTier: marks.WarmLow}[e.Tier], marks.Low)
			p.avail, p.headroom = c.Avail, int64((1-low)*float64(c.Total))
		}
		switch {
		case e.Kind == drives.KindBucket:
			if p.kind = api.SetupDriveBucket; e.Quota == 0 {
				p.avail = unlimited
			}
			if drives.OnLoopback(e.Where) { // as in status, it counts as a disk of its own
				p.host = ""
			}
		case e.Kind == drives.KindNode:
			p.kind = api.SetupDriveNode
		case device.FileSystemAt(e.Mount).Network:
			p.kind = api.SetupDriveNAS
		default:
			p.system = device.Overlap(e.Disk, system)
		}
		list = append(list, p)
	}
	return list
}
