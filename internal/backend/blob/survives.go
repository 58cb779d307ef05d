package blob

import (
	"slices"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Survives is how many disks a segment surely outlives, whichever they are: all drives
// of a disk are lost with it. -1: it cannot be read as it is. there says which drives
// are, and what they are.
func Survives(seg *fsapi.Segment, there func(id fsapi.DriveID) (drive.Info, bool)) int {
	lost := map[string]bool{} // disks without which it cannot be read
	for i := range seg.Copies {
		if c := &seg.Copies[i]; !c.Sharded() {
			for disk := range partsByDisk(c, there) {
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
		var most []int
		var disks []string
		for disk, n := range partsByDisk(c, there) {
			if !lost[disk] {
				left += n
				at, _ := slices.BinarySearchFunc(most, n, func(a, b int) int { return b - a }) // the fullest first
				most, disks = slices.Insert(most, at, n), slices.Insert(disks, at, disk)
			}
		}
		for k := 0; left >= c.K; k++ {
			lost[disks[k]] = true
			left -= most[k]
		}
	}
	return len(lost) - 1
}

// partsByDisk counts the parts of a copy that are there.
func partsByDisk(c *fsapi.CopyPlace, there func(id fsapi.DriveID) (drive.Info, bool)) map[string]int {
	n := map[string]int{}
	for _, id := range c.Drives {
		if id == 0 {
			continue
		}
		if i, ok := there(id); ok {
			n[diskOf(i)]++
		}
	}
	return n
}

// There is for Survives: the drives that are worth asking now and count, but for one.
func There(drives *DriveSet, without fsapi.DriveID) func(id fsapi.DriveID) (drive.Info, bool) {
	return func(id fsapi.DriveID) (drive.Info, bool) {
		if id == without || !drives.State(id).Readable() || !drives.Counts(id) {
			return drive.Info{}, false
		}
		d, err := drives.Drive(id)
		if err != nil {
			return drive.Info{}, false
		}
		return drives.Grouped(d.Info()), true
	}
}
