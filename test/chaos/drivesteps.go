package chaos

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/drives"
)

// liveDrives returns the drives that were not wiped.
func (s *sim) liveDrives() []*simDrive {
	return slices.DeleteFunc(slices.Clone(s.drives), func(d *simDrive) bool { return d.wiped })
}

// namedDrive returns the drive that the current step names.
func (s *sim) namedDrive() (*simDrive, error) {
	for _, d := range s.liveDrives() {
		if d.slot == s.args["drive"] {
			return d, nil
		}
	}
	return nil, fmt.Errorf("the store has no drive %q", s.args["drive"])
}

// stateOf returns the drive manager's view of a drive. One without a record counts as retired.
func (s *sim) stateOf(d *simDrive) drive.State {
	rec, ok := s.store.Drives.Record(d.id)
	if !ok {
		return drive.Retired
	}
	return s.store.Drives.State(rec)
}

// wantedState returns the state that the administrator has set.
func (s *sim) wantedState(d *simDrive) drive.State {
	rec, _ := s.store.Drives.Record(d.id)
	return drives.WantedState(rec)
}

func (s *sim) hasUnhealthyDrive() bool {
	return slices.ContainsFunc(s.liveDrives(), func(d *simDrive) bool { return d.fault() != healthy || s.stateOf(d) != drive.Online })
}

// injectFault makes a drive misbehave, if every segment survives that.
func (s *sim) injectFault() error {
	d, err := s.namedDrive()
	if err != nil || d.fault() != healthy {
		return err
	}
	kind := faultKind(s.args["kind"])
	if !slices.Contains(faultKinds, kind) {
		return fmt.Errorf("unknown fault %q", kind)
	}
	if d.bucket != nil && kind == full {
		kind = offline
	}
	if kind != full {
		if ok, err := s.canLoseDrive(d); !ok {
			return err
		}
	}
	var unreliable map[string]bool
	if kind == lying || kind == flaky {
		if unreliable, err = s.storedParts(d); err != nil {
			return err
		}
	}
	s.logf("drive %s is %s", d.name, kind)
	d.setFault(kind, unreliable)
	return nil
}

func (s *sim) clearFault() error {
	d, err := s.namedDrive()
	if err != nil {
		return err
	}
	d.setFault(healthy, nil)
	return s.checkRecordedParts()
}

// limitOutages brings all drives back if the current step takes longer than any generated one should. An fsync rightly
// waits for as long as too few drives respond (D28), so no later step could end that outage.
func (s *sim) limitOutages() *time.Timer {
	live, n, rewound := s.liveDrives(), s.store, s.operator.rewound
	return time.AfterFunc(s.duration()+time.Hour, func() {
		for _, d := range live {
			if !d.responds() {
				s.logf("the step is blocked, so drive %s returns", d.name)
				d.setFault(healthy, nil)
			}
			if rewound && n == s.store && errors.Is(n.Drives.OpenError(d.id), fsapi.Busy) { // it is newer than the metadata
				err := n.DriveManager.Change(s.ctx, d.id, api.DriveSet{TakeOver: true})
				s.logf("the step is blocked, so the operator takes drive %s over: %v", d.name, err)
			}
		}
	})
}

// clearAllFaults makes all drives healthy, and sets them online.
func (s *sim) clearAllFaults() error {
	for _, d := range s.liveDrives() {
		d.setFault(healthy, nil)
		if s.store.Drives.Recorded(d.id) && s.wantedState(d) != drive.Online {
			if err := s.store.DriveManager.SetState(s.ctx, d.id, drive.Online); err != nil {
				return err
			}
		}
	}
	s.clock.fastForward(maxCallDelay)
	return s.awaitIdle()
}

// rot flips a bit in a part of the named file, or removes the part, if its segment survives that. Placement is random,
// so the named drive may hold nothing of the file. The next drive that does stands in for it.
func (s *sim) rot() error {
	d, err := s.namedDrive()
	if err != nil {
		return err
	}
	segments, err := s.segmentsOfFile(s.args["file"])
	if err != nil {
		return err
	}
	byDrive := map[*simDrive][]part{}
	for i := range segments {
		for _, p := range s.partsOf(&segments[i]) {
			byDrive[p.drive] = append(byDrive[p.drive], p.part)
		}
	}
	live := s.liveDrives()
	for _, next := range slices.Concat(live[slices.Index(live, d):], live) {
		if parts := byDrive[next]; len(parts) > 0 {
			return s.rotPart(pick(s.rng, parts...))
		}
	}
	return nil
}

func (s *sim) rotPart(victim part) error {
	if ok, err := s.canLose(func(p part) bool { return p == victim }); !ok || s.isDamaged(victim) {
		return err
	}
	data, err := s.readPart(victim)
	if err != nil || len(data) == 0 {
		return err
	}
	if flipBit(s.rng, data); s.args["kind"] == "remove" {
		data = nil
	}
	s.logf("%v rots", victim)
	s.damaged[victim] = data
	return s.writePart(victim, data)
}

// wipeDrive destroys a drive, if every segment survives that. The administrator either replaces it, or retires it and adds another.
func (s *sim) wipeDrive() error {
	old, err := s.namedDrive()
	if err != nil {
		return err
	}
	if ok, err := s.canLoseDrive(old); !ok {
		return err
	}
	old.wiped = true
	old.setFault(offline, nil)
	d, manager := s.newDrive(old.slot), s.store.DriveManager
	s.logf("drive %s is wiped, and %s takes its place", old.name, d.name)
	if s.args["kind"] == "replace" {
		d.id, err = manager.Replace(s.ctx, old.id, api.DriveReplace{Path: d.where, SameDisk: true}, 0)
		return err
	}
	if err := manager.SetState(s.ctx, old.id, drive.Retired); err != nil {
		return err
	}
	return s.addDrive(d)
}

func (s *sim) addDrive(d *simDrive) (err error) {
	req := api.DriveAdd{Name: d.name, Path: d.where, Tier: d.tier(), DriveLimits: api.DriveLimits{Deadline: callDeadline}}
	if d.line != nil { // its calls rightly take longer
		req.Deadline = lineDeadline
	}
	d.id, err = s.store.DriveManager.Add(s.ctx, req)
	return err
}

// setDriveState drains a drive, retires it, or makes it read-only or online.
func (s *sim) setDriveState() error {
	d, err := s.namedDrive()
	if err != nil {
		return err
	}
	state, err := drive.ParseState(s.args["state"])
	if err != nil {
		return err
	}
	if state == drive.Retired {
		if ok, err := s.canLoseDrive(d); !ok {
			return err
		}
	}
	closed := slices.DeleteFunc(s.liveDrives(), func(o *simDrive) bool { return o.tier() != d.tier() || s.wantedState(o) == drive.Online })
	if state != drive.Online && len(closed) > 1 {
		return nil // the tier must stay writable
	}
	return s.store.DriveManager.SetState(s.ctx, d.id, state)
}

// forgetWipedDrives removes the wiped drives on which no segment is recorded any more.
func (s *sim) forgetWipedDrives() error {
	for _, d := range s.drives {
		if !d.wiped || !s.store.Drives.Recorded(d.id) {
			continue
		}
		n, _, err := s.store.Upkeep.CountSegmentsOn(s.ctx, d.id)
		if err == nil && n == 0 {
			_, err = s.store.DriveManager.Forget(s.ctx, d.id)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
