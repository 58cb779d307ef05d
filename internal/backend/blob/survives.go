package blob

import (
	"slices"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// DiskTolerance returns how many arbitrary disk failures a segment tolerates, or -1 if it is already unreadable. All
// drives on a disk fail together. available returns the Info of each drive that may be counted.
func DiskTolerance(seg *fsapi.Segment, available func(id fsapi.DriveID) (drive.Info, bool)) int {
	lost := map[string]bool{} // a worst-case set of disks whose loss makes it unreadable
	for i := range seg.Copies {
		if c := &seg.Copies[i]; !c.Sharded() {
			for disk := range partsByDisk(c, available) {
				lost[disk] = true
			}
		}
	}
	for i := range seg.Copies {
		c := &seg.Copies[i]
		if !c.Sharded() {
			continue
		}
		left := 0
		var counts []int
		var disks []string
		for disk, n := range partsByDisk(c, available) {
			if !lost[disk] {
				left += n
				at, _ := slices.BinarySearchFunc(counts, n, func(a, b int) int { return b - a }) // the fullest first
				counts, disks = slices.Insert(counts, at, n), slices.Insert(disks, at, disk)
			}
		}
		for k := 0; left >= c.K; k++ {
			lost[disks[k]] = true
			left -= counts[k]
		}
	}
	return len(lost) - 1
}

// partsByDisk counts a copy's available parts per disk.
func partsByDisk(c *fsapi.Placement, available func(id fsapi.DriveID) (drive.Info, bool)) map[string]int {
	n := map[string]int{}
	for _, id := range c.Drives {
		if id == 0 {
			continue
		}
		if i, ok := available(id); ok {
			n[diskOf(i)]++
		}
	}
	return n
}

// AvailableDrives returns an argument for DiskTolerance that accepts all readable, reconciled drives except without.
func AvailableDrives(drives *DriveSet, without fsapi.DriveID) func(id fsapi.DriveID) (drive.Info, bool) {
	return func(id fsapi.DriveID) (drive.Info, bool) {
		if id == without || !drives.State(id).Readable() || !drives.Reconciled(id) {
			return drive.Info{}, false
		}
		d, err := drives.Drive(id)
		if err != nil {
			return drive.Info{}, false
		}
		return drives.WithDiskGroup(d.Info()), true
	}
}
