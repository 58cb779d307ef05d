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
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/core/telemetry"
)

// KindDiskFailing is the problem of a disk that SMART says should be replaced.
const KindDiskFailing = "disk_failing"

// Disks reports the health of the disks below the drives. Safe for concurrent use.
type Disks struct{ t *Table }

// of returns the health of a drive's disks, without waiting for them. Another node reports that of its own.
func (d Disks) of(rec *meta.DriveRecord) []device.Health {
	switch t := d.t; {
	case WantedState(*rec) == drive.Retired:
	case rec.Kind == KindDir:
		disks := ""
		t.mu.Lock()
		if r := t.capacities[rec.ID]; r != nil {
			disks = r.disk
		}
		t.mu.Unlock()
		return device.HealthOf(disks)
	case rec.Kind == KindNode:
		node, _, _ := SplitNodePath(rec.Where)
		offers := t.o.Nodes.Offers(node)
		if i := slices.IndexFunc(offers, func(o remote.Offer) bool { return o.ID == rec.ID }); i >= 0 {
			return offers[i].Health
		}
	}
	return nil
}

// DescribeDisks returns the health of disks as the API shows it.
func DescribeDisks(list []device.Health) (out []api.DiskHealth) {
	for _, h := range list {
		out = append(out, api.DiskHealth{Device: h.Device, Model: h.Model, Serial: h.Serial, Condition: string(h.Condition), Detail: h.Detail, Checked: h.Checked})
	}
	return out
}

// Problems reports the disks that should be replaced. complete is false while a disk has not been asked since its
// server started, so that an earlier alert may still hold.
func (d Disks) Problems() (out []problem.Problem, complete bool) {
	complete = true
	for _, e := range d.t.List() {
		for _, h := range d.of(&e.DriveRecord) {
			complete = complete && h.Condition != device.Unchecked
			if h.Condition.Bad() {
				out = append(out, diskProblem(&e.DriveRecord, &h))
			}
		}
	}
	return out, complete
}

func diskProblem(rec *meta.DriveRecord, h *device.Health) problem.Problem {
	level, is := problem.Critical, "is failing"
	if h.Condition == device.Degraded {
		level, is = problem.Warning, "may fail soon"
	}
	disk := h.Device
	if label := strings.TrimSpace(h.Model + " " + h.Serial); label != "" {
		disk += " (" + label + ")"
	}
	advice := fmt.Sprintf("Add a new disk, and run %s while this one still answers.", shell.Inline("strake drive replace %s PATH", rec.Name))
	if node, _, ok := SplitNodePath(rec.Where); ok {
		disk += " on node " + node
		advice = fmt.Sprintf("Run %s while the disk still answers, and give node %s a new one.", shell.Inline("strake drive evacuate %s", rec.Name), node)
	}
	return problem.New(KindDiskFailing, level, rec.Name+" "+h.Device, "drive %s: disk %s %s: %s", rec.Name, disk, is, h.Detail).
		WithAdvice("%s If it is part of a RAID or pool, replace it there instead. 'smartctl -a %s' shows its full report.", advice, h.Device)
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
