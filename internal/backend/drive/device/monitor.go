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
	// checkIdleEvery is for a spinning disk without I/O. A check restarts its timer for standby, which is at most some hours.
	checkIdleEvery = 24 * time.Hour
	// awakeFor is how long after I/O a disk is taken to spin.
	awakeFor     = 30 * time.Second
	smartTimeout = time.Minute
)

// HealthOf returns what is known of the disks in a Place.Disk, at once, and starts the checks that are due. Call it
// every few seconds, so that it sees when a disk is awake. What is no disk of this machine is left out. Safe for
// concurrent use.
func HealthOf(disks string) []Health { return smart.health(disks, time.Now()) }

// smart is one for the process, so that a disk is asked once however many drives and stores are on it.
var smart = &monitor{root: "/", ask: smartctl, timeout: smartTimeout}

// monitor asks disks for their health in the background.
type monitor struct {
	root    string // of /sys
	ask     func(ctx context.Context, node string) (*smartReport, error)
	timeout time.Duration

	mu    sync.Mutex
	disks map[string]*watchedDisk // by name in sysfs; guarded by mu, with their fields
}

type watchedDisk struct {
	Health
	asked        time.Time // when the last check began
	running      bool      // it has not ended: a process that waits for a dead disk cannot be killed
	showsStandby bool      // see smartReport.showsStandby
	sectors      string    // read and written, at looked
	looked       time.Time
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
		case d.running && now.Sub(d.asked) > m.timeout:
			d.record(nil, errNoAnswer, now)
		case !d.running && d.due(sys, now):
			d.asked, d.running = now, true
			go m.check(d, d.Device, now)
		}
		list = append(list, d.Health)
	}
	return list
}

// due reports whether to ask now. Not every disk tells that it sleeps, so one that spins is asked while it has I/O. It
// has just had some at the first call, since its drive was opened.
func (d *watchedDisk) due(sys string, now time.Time) bool {
	waited := now.Sub(d.asked)
	if d.asked.IsZero() || waited < checkEvery {
		return d.asked.IsZero()
	}
	if text, _ := os.ReadFile(filepath.Join(sys, "queue/rotational")); strings.TrimSpace(string(text)) == "0" {
		return true
	}
	text, _ := os.ReadFile(filepath.Join(sys, "stat")) // without it the disk looks idle
	sectors := ""
	if f := strings.Fields(string(text)); len(f) > 6 {
		sectors = f[2] + " " + f[6]
	}
	awake := sectors != d.sectors && now.Sub(d.looked) < awakeFor
	d.sectors, d.looked = sectors, now
	return awake || d.showsStandby && waited >= checkIdleEvery
}

func (m *monitor) check(d *watchedDisk, node string, now time.Time) {
	ctx, cancel := context.WithTimeout(context.Background(), m.timeout)
	defer cancel()
	r, err := m.ask(ctx, node)
	m.mu.Lock()
	defer m.mu.Unlock()
	d.running = false
	d.record(r, err, now)
}

// record takes in the result of a check. Only an answer of the disk ends a bad condition.
func (d *watchedDisk) record(r *smartReport, err error, now time.Time) {
	if err != nil {
		if !d.Condition.Bad() {
			d.Condition, d.Detail = Unwatched, err.Error()
		}
		return
	}
	switch condition, detail := r.judge(); {
	case condition == Good || condition.Bad():
		d.Health = Health{Device: d.Device, Model: cmp.Or(r.Model, r.SCSIModel), Serial: r.Serial, Condition: condition, Detail: detail, Checked: now}
		d.showsStandby = r.showsStandby()
	case d.Condition.Bad(), condition == Unchecked && d.Condition == Good:
	default:
		d.Condition, d.Detail = condition, detail
		d.showsStandby = condition == Unchecked
	}
}
