package device

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"
)

// Times of a monitor.
const (
	checkEvery = 30 * time.Minute
	// checkIdleEvery applies to a rotating disk without I/O. A check resets the disk's standby timer, which runs
	// for some hours at most, so more frequent checks could keep it spinning.
	checkIdleEvery = 24 * time.Hour
	// awakeFor is how long after I/O a disk is taken to spin.
	awakeFor     = 30 * time.Second
	smartTimeout = time.Minute
)

// HealthOf returns the last known health of the disks in a Place.Disk without blocking, and starts the checks
// that are due. Call it every few seconds, so that it notices when a disk is awake. A ZFS pool whose disks are
// unknown is reported as Unwatched; other names that are not local disks are skipped. It is safe for
// concurrent use.
func HealthOf(disks string) []Health {
	return append(smart.health(disks, time.Now()), pools.unwatched(disks)...)
}

// smart is shared by the process, so that a disk is checked once however many drives and stores are on it.
var smart = &monitor{root: "/", query: smartctl, timeout: smartTimeout}

// monitor runs SMART checks in the background, at most one at a time for each disk.
type monitor struct {
	root    string // of /sys
	query   func(ctx context.Context, node string) (*smartReport, error)
	timeout time.Duration

	mu    sync.Mutex
	disks map[string]*watchedDisk // by name in sysfs; guarded by mu, with their fields
}

type watchedDisk struct {
	Health
	started      time.Time // when the last check began
	running      bool      // that check has not ended; a process that waits for a dead disk cannot be killed
	showsStandby bool      // see smartReport.showsStandby
	sectors      string    // the kernel's counters of sectors read and written, as of sampled
	sampled      time.Time
}

func (m *monitor) health(disks string, now time.Time) (list []Health) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for name := range strings.SplitSeq(disks, "+") {
		sys := filepath.Join(m.root, "sys/class/block", name)
		if _, err := os.Stat(filepath.Join(sys, "device")); err != nil || name == "" {
			continue
		}
		d := m.disks[name]
		if d == nil {
			d = &watchedDisk{Health: Health{Device: "/dev/" + strings.ReplaceAll(name, "!", "/"), Condition: Unchecked}}
			if m.disks == nil {
				m.disks = map[string]*watchedDisk{}
			}
			m.disks[name] = d
		}
		switch {
		case d.running && now.Sub(d.started) > m.timeout:
			d.record(nil, errNoAnswer, now)
		case !d.running && d.due(sys, now):
			d.started, d.running = now, true
			go m.check(d, d.Device, now)
		}
		list = append(list, d.Health)
	}
	return list
}

// due reports whether to check the disk now. Not every disk reports standby, so a rotating disk is checked
// only while its I/O counters change, or daily if it does report it. The first check is immediate, because
// opening the drive has just woken the disk.
func (d *watchedDisk) due(sys string, now time.Time) bool {
	if d.started.IsZero() {
		return true
	}
	waited := now.Sub(d.started)
	if waited < checkEvery {
		return false
	}
	if text, _ := os.ReadFile(filepath.Join(sys, "queue/rotational")); strings.TrimSpace(string(text)) == "0" {
		return true
	}
	text, _ := os.ReadFile(filepath.Join(sys, "stat")) // without it the disk looks idle
	sectors := ""
	if f := strings.Fields(string(text)); len(f) > 6 {
		sectors = f[2] + " " + f[6]
	}
	awake := sectors != d.sectors && now.Sub(d.sampled) < awakeFor
	d.sectors, d.sampled = sectors, now
	return awake || d.showsStandby && waited >= checkIdleEvery
}

func (m *monitor) check(d *watchedDisk, node string, now time.Time) {
	ctx, cancel := context.WithTimeout(context.Background(), m.timeout)
	defer cancel()
	r, err := m.query(ctx, node)
	m.mu.Lock()
	defer m.mu.Unlock()
	d.running = false
	d.record(r, err, now)
}

// record stores the result of a check. A bad condition is cleared only by a report from the disk, never by a
// check that failed or found it asleep.
func (d *watchedDisk) record(r *smartReport, err error, now time.Time) {
	if err != nil {
		if !d.Condition.Bad() {
			d.Condition, d.Detail = Unwatched, err.Error()
		}
		return
	}
	switch condition, detail := r.judge(); {
	case condition == Good || condition.Bad():
		d.Health = Health{
			Device: d.Device, Model: cmp.Or(r.Model, r.SCSIModel), Serial: r.Serial,
			Condition: condition, Detail: detail, Checked: now,
		}
		d.showsStandby = r.showsStandby()
	case d.Condition.Bad(), condition == Unchecked && d.Condition == Good: // keep the last report
	default:
		d.Condition, d.Detail = condition, detail
		d.showsStandby = condition == Unchecked
	}
}
