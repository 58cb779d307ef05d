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

// place is a drive, with what the guide needs to know of it.
type place struct {
	id                fsapi.DriveID
	name, where, tier string
	kind              string // api.SetupDriveDisk and its like
	fs, disk, domain  string // it shares space with those of its fs, and fails with those of its domain
	avail             int64  // bytes, or unlimited
	// held are the bytes of files on it that new copies may replace, and stored those of all files that need such copies.
	held, stored int64
	headroom     int64 // bytes that eviction keeps free

	open, writable bool
	system         bool // on the disk of the operating system
	first          bool // in the data directory
	onMachine      bool // as status counts it
	inHouse        bool // likewise
	metadata       bool // it gets copies of the metadata
	storedKeys     bool
	unknownDisks   bool
	host           string // that has its disks: this machine or a NAS
	node           string // the machine that it is lost with, if any
}

// places describes all drives, by name.
func (g *Guide) places(ctx context.Context) (list []place) {
	t := g.o.Drives
	_ = t.RefreshCapacity(ctx, t.Awake()) // if ctx has ended, nobody reads the answer
	system, at := device.Of("/").Disk, t.Places()
	for _, e := range t.List() {
		p := place{
			id: e.ID, name: e.Name, where: e.Where, tier: e.Tier, kind: api.SetupDriveDisk, fs: e.FS, disk: e.Disk, domain: at[e.ID].Domain,
			open: e.Readable, writable: t.Wanted(e.DriveRecord).Writable(), first: e.Where == g.o.Node.Dir.MainDrive(),
			onMachine: at[e.ID].UnitNames[redundancy.Machine] != "", inHouse: at[e.ID].UnitNames[redundancy.Site] != "", metadata: !e.Spindown, storedKeys: e.Keys != "",
			unknownDisks: e.UnknownDisks, node: at[e.ID].UnitNames[redundancy.Machine], host: cmp.Or(device.Server(e.Share), at[e.ID].UnitNames[redundancy.Machine]),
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
