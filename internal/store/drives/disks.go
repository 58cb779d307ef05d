package drives

import (
	"fmt"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/device"
	"github.com/strakefs/strake/internal/backend/drive/remote"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/core/telemetry"
)

// KindDiskFailing is the problem kind for a disk that should be replaced according to SMART.
const KindDiskFailing = "disk_failing"

// Disks reports the health of the disks below the drives. Safe for concurrent use.
type Disks struct{ t *Table }

// diskOf returns the device.Place.Disk that a drive had when it was opened, without touching the drive.
func (d Disks) diskOf(id fsapi.DriveID) string {
	d.t.mu.Lock()
	defer d.t.mu.Unlock()
	if r := d.t.capacities[id]; r != nil {
		return r.disk
	}
	return ""
}

// healthOf returns the cached health of a drive's disks, without waiting for them. For a drive of another node
// it returns that node's last report.
func (d Disks) healthOf(rec *meta.DriveRecord) []device.Health {
	switch t := d.t; {
	case WantedState(*rec) == drive.Retired:
	case rec.Kind == KindDir:
		return device.HealthOf(d.diskOf(rec.ID))
	case rec.Kind == KindNode:
		node, _, _ := SplitNodePath(rec.Where)
		offers := t.o.Nodes.Offers(node)
		if i := slices.IndexFunc(offers, func(o remote.Offer) bool { return o.ID == rec.ID }); i >= 0 {
			return offers[i].Health
		}
	}
	return nil
}

// SharedWith names another part of the store that is on the same disk as an open drive, such as "drive disk2"
// or "the data directory". It returns "" if there is none.
func (d Disks) SharedWith(id fsapi.DriveID) string {
	if rec, _ := d.t.Record(id); rec.Kind == KindDir && device.Overlap(d.diskOf(id), device.Of(d.t.n.Dir.Path).Disk) {
		return "the data directory"
	}
	if names := d.t.sameDisk(id); len(names) > 0 {
		return "drive " + names[0]
	}
	return ""
}

// DescribeDisks returns the health of disks as the API shows it.
func DescribeDisks(list []device.Health) (out []api.DiskHealth) {
	for _, h := range list {
		out = append(out, api.DiskHealth{
			Device: h.Device, Model: h.Model, Serial: h.Serial, Condition: string(h.Condition), Detail: h.Detail, Checked: h.Checked,
		})
	}
	return out
}

// Problems reports the disks that should be replaced, below the drives and the data directory. complete is
// false while some disk has not been checked since its server started; an earlier alert may then still be
// valid.
func (d Disks) Problems() (out []problem.Problem, complete bool) {
	complete = true
	bad := func(h *device.Health) bool {
		complete = complete && h.Condition != device.Unchecked
		return h.Condition.Bad()
	}
	dir := d.t.n.Dir
	_, disk := device.Recent(dir.Path)
	own := device.HealthOf(disk)
	moveData := fmt.Sprintf("The data directory is on this disk. Save a recovery kit with 'strake kit', stop the server, "+
		"copy all of %s to another disk, and mount that at the same path.", dir.Path)
	reported := map[string]bool{}
	for _, e := range d.t.List() {
		for _, h := range d.healthOf(&e.DriveRecord) {
			if !bad(&h) {
				continue
			}
			where := ""
			advice := fmt.Sprintf("While it still works, mount a new disk and run %s, where PATH is a folder on the new disk.",
				shell.Inline("strake drive replace %s PATH", e.Name))
			if node, _, ok := SplitNodePath(e.Where); ok {
				where = " on node " + node
				advice = fmt.Sprintf("Run %s while the disk still works, and give node %s a new one.", shell.Inline("strake drive evacuate %s", e.Name), node)
			} else if slices.ContainsFunc(own, func(o device.Health) bool { return o.Device == h.Device }) {
				reported[h.Device] = true
				advice += " " + moveData
				if e.Where == dir.MainDrive() { // it moves with the directory
					advice = moveData
				}
			}
			out = append(out, diskProblem(e.Name, "drive "+e.Name, where, &h, advice))
		}
	}
	for _, h := range own {
		if bad(&h) && !reported[h.Device] {
			out = append(out, diskProblem(dir.Path, "the data directory", "", &h, moveData))
		}
	}
	return out, complete
}

// diskProblem builds the problem for a bad disk. user names the drive or directory on it. where is "" or names
// its node, as in " on node nas2".
func diskProblem(subject, user, where string, h *device.Health, advice string) problem.Problem {
	level, is := problem.Critical, "is failing"
	if h.Condition == device.Degraded {
		level, is = problem.Warning, "may fail soon"
	}
	disk := h.Device
	if label := strings.TrimSpace(h.Model + " " + h.Serial); label != "" {
		disk += " (" + label + ")"
	}
	return problem.New(KindDiskFailing, level, subject+" "+h.Device, "%s: disk %s%s %s: %s. %s", user, disk, where, is, h.Detail, advice).
		WithText("The disk of %s %s, and should be replaced. It is %s%s, and reports: %s", user, is, disk, where, h.Detail).
		WithAdvice("%s If the disk is part of a RAID or pool, replace it there instead. 'smartctl -a %s' shows its full report.", advice, h.Device)
}

// diskSamples returns the metrics of a drive's disks.
func diskSamples(name string, disks []device.Health) (out []telemetry.Sample) {
	for _, h := range disks {
		out = append(out, telemetry.Sample{
			Name: "disk_condition", Help: "1 for what SMART says of a disk of a drive: good, degraded, failing, unchecked or unwatched.", Gauge: true, Value: 1,
			Labels: map[string]string{"drive": name, "disk": h.Device, "condition": string(h.Condition)},
		})
	}
	return out
}
