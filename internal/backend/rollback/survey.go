package rollback

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/shell"
)

// DriveState describes a drive as a starting server finds it, before any drive is claimed.
type DriveState struct {
	ID          fsapi.DriveID
	Name, Where string
	Drive       drive.Drive // opened read-only; nil if unreachable, and then its state is unknown
	Mark        Mark
	Age         Age
	Host        string // of the server that claimed it last
	InUse       bool   // that server still runs
	Remote      bool   // it is on another node, where 'strake meta restore' cannot read it
}

// Reason is why a server must not write.
type Reason int

// The reasons.
const (
	InUse      Reason = iota + 1 // another copy of the store runs, and has the drives
	Diverged                     // the drives have a history that does not continue this metadata
	Incomplete                   // they have changes that no copy of the metadata describes
	Waiting                      // the metadata may be outdated, and drives that could show it are unreachable
	Failed                       // they have newer metadata, which could not be restored
)

// Hold describes why a server is held read-only.
type Hold struct {
	Reason Reason
	Drives []DriveState    // the drives concerned; at least one
	AsOf   time.Time       // of the metadata that is served
	Err    error           // with Failed
	Older  []fsapi.DriveID // drives that were rolled back, and cannot be reconciled during the hold
}

// Plan describes how a server starts. The zero Plan is a normal start.
type Plan struct {
	// RollForward, if not 0, is the stamp of newer metadata on the drives, which must replace the local
	// metadata. Hold then applies only if that fails.
	RollForward clock.Stamp
	Hold        *Hold
	// Uncertain means that the metadata was copied from a server that did not stop cleanly. There is no sign of
	// a loss, but that server's last small writes would have left no trace.
	Uncertain bool
}

// Survey is the evidence for a Plan.
type Survey struct {
	Ledger *Ledger
	Dir    string      // Process.Dir of this server
	AsOf   clock.Stamp // of the metadata: Run.AsOf, or else its last batch before this start
	Drives []DriveState
	// Newest returns the stamp of the newest metadata on the drives, or 0 if they have none.
	Newest func(ctx context.Context, drives []drive.Drive) (clock.Stamp, error)
	// Unknown reports whether d has a segment that is newer than after and unknown to the metadata.
	Unknown func(ctx context.Context, d drive.Drive, after time.Time) (bool, error)
	// LostDurable reports whether d proves that the local metadata once had later changes on its disk. It may be nil.
	LostDurable func(ctx context.Context, d drive.Drive) bool
}

// uploadTime bounds the time from the start of a segment's upload to the batch that records it.
const uploadTime = 4 * time.Hour

// Plan decides how the server starts. It changes nothing.
func (s *Survey) Plan(ctx context.Context) Plan {
	if used := s.where(func(d DriveState) bool { return d.InUse }); len(used) > 0 {
		// Two servers that write to one drive would delete each other's data.
		return s.hold(InUse, used, nil)
	}
	newer := s.where(func(d DriveState) bool { return d.Age == Newer })
	if len(newer) > 0 && !s.continued(newer) {
		// Each history has changes that the other lacks, so only the owner can choose.
		return s.hold(Diverged, newer, nil)
	}

	reachable := s.where(func(d DriveState) bool { return d.Drive != nil })
	copied := s.copiedWhileRunning(ctx, reachable)
	if p, decided := s.planRollForward(ctx, reachable, newer, copied); decided {
		return p
	}
	if len(newer) > 0 {
		// The drives were written later, but have no later metadata that says what was written.
		return s.hold(Incomplete, newer, nil)
	}
	if awaited := s.awaitedDrives(copied); len(awaited) > 0 {
		return s.hold(Waiting, awaited, nil)
	}
	if copied {
		return s.planForCopy(ctx, reachable)
	}
	return Plan{}
}

// copiedWhileRunning reports whether the metadata is a copy of that of a running server. It may then lack changes that
// no generation covers yet, so the drives' marks do not prove that it is current.
func (s *Survey) copiedWhileRunning(ctx context.Context, reachable []DriveState) bool {
	switch run := s.Ledger.Run(); {
	case run.ID == "":
		// No run is recorded, so none was interrupted.
		return false
	case run.Clean:
		// The last run stopped in order, and its last generation covers all that it did.
		return false
	case run.Restored, run.Dir != s.Dir:
		// This is not the directory that the interrupted run wrote to.
		return true
	}
	// A disk image has the same directory. Unlike a crash, it can lack changes that were durable.
	return s.lostDurable(ctx, reachable)
}

// planRollForward looks for later metadata on the drives, if there is a reason to expect any. decided is false if the
// local metadata stays.
func (s *Survey) planRollForward(ctx context.Context, reachable, newer []DriveState, copied bool) (p Plan, decided bool) {
	mayBeOutdated := len(newer) > 0 || copied
	noRunRecorded := s.Ledger.Run().ID == ""
	if len(reachable) == 0 {
		return Plan{}, false
	}
	if !mayBeOutdated && !noRunRecorded {
		return Plan{}, false
	}
	concerned := reachable
	if len(newer) > 0 {
		concerned = newer
	}

	newest, err := s.Newest(ctx, Drives(reachable))
	switch {
	case err != nil && mayBeOutdated:
		// What cannot be read may be the later metadata.
		return s.hold(Failed, concerned, err), true
	case err != nil:
		// Nothing suggests later metadata, so an unreadable copy does not stop the start.
		return Plan{}, false
	case newest <= s.AsOf:
		return Plan{}, false
	}
	p = s.hold(Failed, concerned, nil) // in case rolling forward fails
	p.RollForward = newest
	return p, true
}

// awaitedDrives returns the unreachable drives that may have later metadata: any of them if the local metadata is a
// copy, and otherwise the one on which the last run saw a conflict.
func (s *Survey) awaitedDrives(copied bool) []DriveState {
	conflict := s.Ledger.Run().Conflict
	return s.where(func(d DriveState) bool {
		unreachable := d.Drive == nil
		return unreachable && (copied || d.ID == conflict)
	})
}

// planForCopy decides for copied metadata that no drive's metadata is later than. Only a segment that it does not know
// can still show that the server went on after the copy was made.
func (s *Survey) planForCopy(ctx context.Context, reachable []DriveState) Plan {
	for _, d := range reachable {
		if d.Age == Older {
			// Its unknown segments are ones that were deleted later.
			continue
		}
		unknown, err := s.Unknown(ctx, d.Drive, s.AsOf.Time().Add(-uploadTime))
		if err != nil {
			return s.hold(Failed, []DriveState{d}, err)
		}
		if unknown {
			return s.hold(Incomplete, []DriveState{d}, nil)
		}
	}
	return Plan{Uncertain: true}
}

func (s *Survey) lostDurable(ctx context.Context, reachable []DriveState) bool {
	return s.LostDurable != nil && slices.ContainsFunc(reachable, func(d DriveState) bool { return s.LostDurable(ctx, d.Drive) })
}

// continued reports whether the history on the newer drives descends from the local metadata, so that rolling
// forward loses nothing. That is so if the last local run used one of them and saw no conflict, and none has
// been claimed by force since.
func (s *Survey) continued(newer []DriveState) bool {
	run := s.Ledger.Run()
	sawConflict := run.Conflict != 0
	usedByLastRun := slices.ContainsFunc(newer, func(d DriveState) bool { return s.Ledger.Record(d.ID).Run == run.ID })
	takenOver := slices.ContainsFunc(newer, func(d DriveState) bool { return s.Ledger.Record(d.ID).Lineage != d.Mark.Lineage })
	return usedByLastRun && !sawConflict && !takenOver
}

func (s *Survey) where(is func(DriveState) bool) []DriveState {
	return slices.DeleteFunc(slices.Clone(s.Drives), func(d DriveState) bool { return !is(d) })
}

func (s *Survey) hold(r Reason, drives []DriveState, err error) Plan {
	h := &Hold{Reason: r, Drives: drives, AsOf: s.AsOf.Time(), Err: err}
	for _, d := range s.where(func(d DriveState) bool { return d.Age == Older }) {
		h.Older = append(h.Older, d.ID)
	}
	return Plan{Hold: h}
}

// Drives returns the reachable drives in seen.
func Drives(seen []DriveState) (list []drive.Drive) {
	for _, d := range seen {
		if d.Drive != nil {
			list = append(list, d.Drive)
		}
	}
	return list
}

// Cause explains why the server is read-only, without a final full stop.
func (h *Hold) Cause() string {
	names := make([]string, len(h.Drives))
	for i, d := range h.Drives {
		names[i] = d.Name
	}
	drives, asOf := "drive "+names[0], h.AsOf.UTC().Format(time.RFC3339)
	if len(names) > 1 {
		drives = "drives " + strings.Join(names, ", ")
	}
	switch h.Reason {
	case InUse:
		return fmt.Sprintf("another copy of this store is running on host %s and uses %s", h.Drives[0].Host, drives)
	case Diverged:
		return fmt.Sprintf("another copy of this store (host %s) has written to %s, and its history differs from the metadata here", h.Drives[0].Host, drives)
	case Incomplete:
		return fmt.Sprintf("the newest metadata that survives is from %s, but the store was changed later, as %s shows", asOf, "drive "+names[0])
	case Waiting:
		return fmt.Sprintf("the metadata here is a copy of %s, and %s, which may have newer metadata, cannot be read", asOf, drives)
	}
	return fmt.Sprintf("the metadata here is from %s, and could not be brought up to date from %s: %v", asOf, drives, h.Err)
}

// Advice returns the administrator's next steps, in full sentences.
func (h *Hold) Advice() string {
	accept := shell.Inline("strake drive set %s --take-over", h.Drives[0].Name)
	const found = " Content that this metadata does not know then goes to lost+found."
	switch h.Reason {
	case InUse:
		return "Stop this server. To replace the other one instead, stop that one and restart this one."
	case Diverged:
		restore := "strake meta restore"
		for _, d := range h.Drives {
			if d.Remote {
				return "To keep the metadata here, run " + accept + "." + found
			}
			restore += " --drive " + shell.QuoteInline(d.Where)
		}
		return "To continue with the history on the drive, stop this server and run '" + restore + "'. To keep the metadata here, run " + accept + "." + found
	case Incomplete:
		return "To continue from that moment, run " + accept + "." + found
	case Waiting:
		move := shell.Inline("strake drive set %s --path NEW", h.Drives[0].Name)
		return "Bring the drive back: the server then continues by itself. If it has moved, run " + move + ". If it is gone for good, run " + accept + "."
	}
	return "Remove the cause and restart the server. To discard the newer metadata, run " + accept + "." + found
}
