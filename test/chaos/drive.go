package chaos

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/fault"
	objmem "github.com/strakefs/strake/internal/backend/object/mem"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/backoff"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/test/teststore"
)

// faultKind says how a drive misbehaves.
type faultKind string

const (
	healthy faultKind = ""
	offline faultKind = "offline" // every call fails at once
	hanging faultKind = "hanging" // calls fail long after their deadline, and may take effect then
	slow    faultKind = "slow"    // calls take long, and succeed
	full    faultKind = "full"    // nothing can be written
	lying   faultKind = "lying"   // older blobs are read with a flipped bit
	flaky   faultKind = "flaky"   // some calls fail, a few of them after taking effect; reads fail only for older blobs
)

var faultKinds = []faultKind{offline, hanging, slow, full, lying, flaky}

const (
	callDeadline = 20 * time.Second // of the store, which allows a commit twice that
	minHang      = 2*callDeadline + time.Second
	maxCallDelay = minHang + 2*time.Minute
	// maxFlakyRun bounds the consecutive failures of a flaky drive, so that the store does not take it for offline.
	maxFlakyRun = 2

	driveBytes      = 128 << 20
	uploadPartBytes = 64 << 10
)

// simDrive is the directory or bucket behind a drive, with its faults.
type simDrive struct {
	slot   string // its name in scripts, which a replacement inherits
	name   string // unique
	where  string
	id     fsapi.DriveID
	bucket *objmem.Bucket // nil: a directory
	line   *line          // that its uploads take; nil: none
	wiped  bool           // it is offline for good

	delayed   atomic.Int32 // calls for segments that are being delayed
	corrupter atomic.Pointer[writeCorrupter]
	// dropsBackups makes metadata backups fail, so that the drive's copy falls behind.
	dropsBackups atomic.Bool

	mu   sync.Mutex
	kind faultKind // guarded by mu
	// unreliable has the blobs from before the drive began to lie or be flaky. Later ones read well: no policy with one
	// replica could survive anything else. Guarded by mu.
	unreliable map[string]bool
}

// newDrive adds an empty directory or bucket to the machine.
func (s *sim) newDrive(slot string) *simDrive {
	d := &simDrive{slot: slot, name: slot}
	if slices.ContainsFunc(s.drives, func(other *simDrive) bool { return other.slot == slot }) {
		d.name = fmt.Sprint(slot, "-", len(s.drives))
	}
	d.where, d.line = path.Join(teststore.DrivesDir, d.name), s.lines[d.tier()]
	if d.tier() == "cold" {
		d.where = bucketsURL + d.name
		d.bucket = objmem.New(objmem.Options{Name: d.name, Whole: 4 * uploadPartBytes * int64(len(s.drives)%2)})
		s.driveAt.Store(d.bucket.Traits().URL, d)
	}
	s.drives = append(s.drives, d)
	s.driveAt.Store(d.where, d)
	return d
}

func (d *simDrive) tier() string { return strings.TrimRight(d.slot, "0123456789") }

func (d *simDrive) fault() faultKind {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.kind
}

func (d *simDrive) setFault(kind faultKind, unreliable map[string]bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.kind, d.unreliable = kind, unreliable
}

func (d *simDrive) responds() bool { return d.fault() != offline && d.fault() != hanging }

func (d *simDrive) isUnreliable(name string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.unreliable[name]
}

// flakes decides whether a call of a flaky drive fails.
func (d *simDrive) flakes(p *process, op any, name string) bool {
	fails := p.draw(3, d.name, op, name) == 0
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.failures[d.name]++; !fails || p.failures[d.name] > maxFlakyRun {
		p.failures[d.name] = 0
		return false
	}
	return true
}

// delay blocks a call, even if its caller gives up.
func (d *simDrive) delay(c fault.Call, t time.Duration) {
	if _, isPart := segmentOf(c.Name); isPart { // probes and polls never end, so nobody can wait for them
		d.delayed.Add(1)
		defer d.delayed.Add(-1)
	}
	time.Sleep(t)
}

// outcome applies the drive's fault to a call.
func (d *simDrive) outcome(p *process, c fault.Call) (o fault.Outcome) {
	if d.dropsBackups.Load() && c.Op == fault.Commit && strings.HasPrefix(c.Name, "meta/") {
		return fault.Outcome{Err: fsapi.Errorf(fsapi.Busy, "the backup is refused")}
	}
	draw := func(n int) int { return p.draw(n, d.name, c.Op, c.Name, c.Off) }
	changes := c.Op == fault.Commit || c.Op == fault.Delete || c.Op == fault.Replace
	switch d.fault() {
	case offline:
		o.Err = fsapi.Errorf(fsapi.NoDevice, "the drive is offline")
	case hanging:
		o.Err, o.Late = fsapi.Errorf(fsapi.IO, "the drive hung"), changes && draw(2) == 0
		d.delay(c, minHang+time.Duration(draw(100))*time.Second)
	case slow:
		d.delay(c, time.Duration(draw(10_000))*time.Millisecond)
	case full:
		if c.Op == fault.Write || c.Op == fault.Commit || c.Op == fault.Replace {
			o.Err = syscall.ENOSPC
		}
	case lying:
		if c.Op == fault.Read && c.Len > 0 && d.isUnreliable(c.Name) {
			o.FlipBit = 1 + draw(8*c.Len)
		}
	case flaky:
		if (c.Op != fault.Read || d.isUnreliable(c.Name)) && d.flakes(p, c.Op, c.Name) {
			o.Err, o.Late = syscall.EIO, changes && draw(2) == 0
		}
	}
	return o
}

// connect opens the drive's bucket for a process. Requests are not retried, so that the store sees each failure.
func (d *simDrive) connect(p *process) (*provider.Store, error) {
	conn := &bucketConn{Bucket: d.bucket, proc: p, line: d.line, outcome: func(r objmem.Request) (o requestOutcome) {
		_, isPart := segmentOf(r.Key)
		switch {
		case d.fault() == offline:
			o.err = fsapi.Errorf(fsapi.IO, "the bucket is offline")
		case d.fault() == flaky && isPart && r.Op != objmem.Get && d.flakes(p, r.Op, r.Key):
			o.err, o.applied = errTimeout, p.draw(2, d.name, r.Op, r.Key) == 0
		}
		return o
	}}
	return provider.New(conn, provider.Options{Retry: backoff.Policy{Attempts: 1}, PartSize: uploadPartBytes, Hold: p.uploads})
}

// wrapDrive implements store.Options.WrapDrive.
func (s *sim) wrapDrive(p *process, opened drive.Drive) drive.Drive {
	d := s.driveOf(strings.TrimSuffix(opened.Info().Where, "/"))
	medium := &driveMedium{Drive: opened, OwnerChecker: opened.(drive.OwnerChecker), sim: d, proc: p}
	return teststore.WithFaults(medium, func(c fault.Call) fault.Outcome {
		if d.bucket == nil && c.Op == fault.Write && d.responds() {
			d.line.carry(context.Background(), c.Len) // like a write to a share, it cannot be interrupted
		}
		if s.beforeChange != nil && (c.Op == fault.Commit || c.Op == fault.Delete || c.Op == fault.Replace) {
			s.beforeChange()
		}
		if c.Op == fault.Delete {
			s.checkDeletion(p, opened.Info(), c.Name)
		}
		return d.outcome(p, c)
	})
}

// driveMedium gives an open drive a capacity of its own, and observes the blobs that it stores.
type driveMedium struct {
	drive.Drive
	drive.OwnerChecker
	sim  *simDrive
	proc *process

	mu      sync.Mutex
	used    int64       // bytes; guarded by mu
	counted atomic.Bool // used is current
}

// Unwrap returns the directory or bucket drive.
func (m *driveMedium) Unwrap() drive.Drive { return m.Drive }

// Capacity implements drive.Drive.
func (m *driveMedium) Capacity(ctx context.Context) (drive.Capacity, error) {
	if m.sim.fault() == full {
		return drive.Capacity{Total: driveBytes, Used: driveBytes}, nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.counted.Swap(true) {
		m.used = 0
		for _, prefix := range partPrefixes {
			if err := m.List(ctx, prefix, "", func(b drive.Blob) error { m.used += b.Size; return nil }); err != nil {
				m.counted.Store(false)
				return drive.Capacity{}, err
			}
		}
	}
	free := max(0, driveBytes-m.used)
	return drive.Capacity{Total: driveBytes, Used: m.used, Avail: free, Free: free}, nil
}

// Delete implements drive.Drive.
func (m *driveMedium) Delete(ctx context.Context, name string) error {
	defer m.counted.Store(false)
	return m.Drive.Delete(ctx, name)
}

// Create implements drive.Drive.
func (m *driveMedium) Create(ctx context.Context, name string, size int64) (drive.Writer, error) {
	w, err := m.Drive.Create(ctx, name, size)
	if _, isPart := segmentOf(name); err != nil || !isPart {
		return w, err
	}
	return &partWriter{w, m, name}, nil
}

type partWriter struct {
	drive.Writer
	medium *driveMedium
	name   string
}

// Commit implements drive.Writer.
func (w *partWriter) Commit(ctx context.Context) error {
	if err := w.Writer.Commit(ctx); err != nil || w.medium.proc.dead.Load() {
		return err
	}
	w.medium.counted.Store(false)
	d := w.medium.sim
	d.mu.Lock()
	delete(d.unreliable, w.name)
	d.mu.Unlock()
	if c := d.corrupter.Load(); c != nil {
		c.corrupt(part{d, w.name})
	}
	return nil
}
