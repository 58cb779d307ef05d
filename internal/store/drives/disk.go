package drives

import (
	"fmt"
	"maps"
	neturl "net/url"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/device"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/store/datadir"
)

// Two drives on one disk, or in one bucket, are lost together: placement keeps replicas
// and shards off the same disk while another will do, and the redundancy report
// counts disks.

// PlaceOf returns the file system and disk, or the bucket, of a drive that is not on another node.
func PlaceOf(rec *meta.DriveRecord) device.Place {
	if rec.Kind != KindBucket {
		return device.Of(rec.Where)
	}
	u, err := neturl.Parse(rec.Where)
	if err != nil {
		return device.Place{FS: rec.Where, Disk: rec.Where}
	}
	if u.Scheme == "file" {
		return device.Of(u.Path)
	}
	return device.Place{FS: rec.Where, Disk: BucketDisk + u.Scheme + "://" + u.Host + " " + u.Query().Get("endpoint")}
}

// BucketPlace returns a key that is equal for all URLs of one prefix in one bucket, whatever their other
// options.
func BucketPlace(where string) string {
	u, err := neturl.Parse(where)
	if err != nil {
		return where
	}
	q := u.Query()
	return strings.Join([]string{u.Scheme, strings.TrimSuffix(q.Get("endpoint"), "/"), q.Get("account"), u.Host, strings.Trim(u.Path, "/")}, " ")
}

// InEngineBucket reports whether the drive at where is in the same bucket as the metadata at engineURL, which may be that of any
// engine. A copy of the metadata on such a drive would be lost with the bucket, too.
func InEngineBucket(engineURL, where string) bool {
	if engineURL == "" || !IsURL(where) {
		return false
	}
	bucket := func(where string) string {
		u, err := neturl.Parse(where)
		if err != nil || u.Scheme == "file" { // nothing tells such a bucket from the prefix in it
			return BucketPlace(where)
		}
		u.Path = ""
		return BucketPlace(u.String())
	}
	first, err := datadir.Below(engineURL, datadir.BucketData)
	return err == nil && bucket(where) == bucket(first)
}

// BucketDisk begins the disk name of a bucket drive.
const BucketDisk = "bucket "

// sharedDiskText describes what the drives on a disk share.
func sharedDiskText(disk string) string {
	if strings.HasPrefix(disk, BucketDisk) {
		return "in one bucket"
	}
	return "on one disk"
}

// diskGroup returns a key that is equal for open drives whose disks overlap.
func (r *capacity) diskGroup(set *blob.DriveSet) string {
	return set.WithDiskGroup(drive.Info{Disk: r.disk}).Disk
}

// sameDisk names the other drives on the disk of a drive.
func (t *Table) sameDisk(id fsapi.DriveID) (names []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.capacities[id]
	if r == nil {
		return nil
	}
	for o, other := range t.capacities {
		if o != id && other.diskGroup(t.Set) == r.diskGroup(t.Set) && !t.Wanted(t.recs[o]).Leaving() {
			names = append(names, t.recs[o].Name)
		}
	}
	slices.Sort(names)
	return names
}

// SharedDiskWarning warns that a drive shares its disk with others, in the same words for each of them;
// "": it does not.
func (t *Table) SharedDiskWarning(id fsapi.DriveID) string {
	names := t.sameDisk(id)
	if len(names) == 0 {
		return ""
	}
	where := sharedDiskText(t.Get(id).Disk)
	names = append(names, t.Label(id))
	slices.Sort(names)
	return strings.Join(names, " and ") + " are " + where + ": one failure loses all of them, and replicas on them count as one"
}

// InMemory reports whether a file system loses its files when the machine stops.
func InMemory(fs device.FileSystem) bool { return fs.Type == "tmpfs" || fs.Type == "ramfs" }

// MemoryWarning warns that the directory of an open drive on this machine is in memory; "": it is not.
func (t *Table) MemoryWarning(id fsapi.DriveID) string {
	e := t.Get(id)
	if fs := device.FileSystemAt(e.Mount); e.Kind == KindDir && InMemory(fs) {
		return fmt.Sprintf("its directory is in memory (%s): everything on this drive is lost at a reboot. Use a disk for data that you want to keep", fs.Type)
	}
	return ""
}

// warnSharedDisks logs the drives that share a disk.
func (t *Table) warnSharedDisks() {
	by := map[string][]string{}
	t.mu.Lock()
	for id, r := range t.capacities {
		by[r.diskGroup(t.Set)] = append(by[r.diskGroup(t.Set)], t.recs[id].Name)
	}
	t.mu.Unlock()
	for disk, names := range by {
		if len(names) > 1 {
			slices.Sort(names)
			t.n.Log.Warn("drives are "+sharedDiskText(disk)+": one failure loses all of them, and replicas on them count as one",
				"drives", strings.Join(names, ", "), "disk", disk)
		}
	}
}

// CrowdingWarning warns of the copies that need more disks than their tier has, although it has enough
// drives; "": there are none.
func (t *Table) CrowdingWarning(copies []policy.Copy) string {
	var list []string
	for _, c := range copies {
		disks := map[string][]string{}
		n := 0
		t.mu.Lock()
		for id, r := range t.capacities {
			if rec := t.recs[id]; rec.Tier == c.Tier && t.Wanted(rec).Writable() {
				disks[r.diskGroup(t.Set)] = append(disks[r.diskGroup(t.Set)], rec.Name)
				n++
			}
		}
		t.mu.Unlock()
		if n < c.Width() || len(disks) >= c.Width() {
			continue
		}
		for _, disk := range slices.Sorted(maps.Keys(disks)) {
			if names := disks[disk]; len(names) > 1 {
				slices.Sort(names)
				list = append(list, fmt.Sprintf("copies=%s needs %d disks of tier %s, and there are %d: drives %s are on one, and are lost together",
					policy.Copies{c}, c.Width(), c.Tier, len(disks), strings.Join(names, ", ")))
			}
		}
	}
	return strings.Join(list, "; ")
}
