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

// Sighting is what a starting server finds at the place of a drive, before it claims any.
type Sighting struct {
	ID          fsapi.DriveID
	Name, Where string
	Drive       drive.Drive // open read-only; nil: it is away, and the rest is not known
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
	Waiting                      // the metadata may be old, and the drives that would tell are away
	Failed                       // they have newer metadata, which could not be restored
)

// Hold says why a server is read-only.
type Hold struct {
	Reason Reason
	Drives []Sighting      // that it is about; at least one
	AsOf   time.Time       // of the metadata that is served
	Err    error           // with Failed
	Older  []fsapi.DriveID // older images, which cannot be reconciled meanwhile
}

// Plan is what a starting server does. The zero Plan is a normal start.
type Plan struct {
	// RollForward, if not 0, is the stamp of the newer metadata on the drives, which is to take the
	// place of the present. If that fails, Hold applies.
	RollForward clock.Stamp
	Hold        *Hold
	// Uncertain says that the metadata is a copy from a server that did not stop cleanly. Nothing
	// shows a loss, but the last small writes of that server would have left no trace.
	Uncertain bool
}

// Survey is the evidence for a Plan.
type Survey struct {
	Ledger *Ledger
	Dir    string      // Process.Dir of this server
	AsOf   clock.Stamp // of the metadata: Run.AsOf, or else its last batch before this start
	Drives []Sighting
	// Newest is the stamp of the newest metadata on some drives; 0: they have none.
	Newest func(ctx context.Context, drives []drive.Drive) (clock.Stamp, error)
	// Unknown reports whether a drive has a segment from after a time that the metadata does not know.
	Unknown func(ctx context.Context, d drive.Drive, after time.Time) (bool, error)
}

// uploadTime is how long before a batch a segment may have been begun that a later one records.
const uploadTime = 4 * time.Hour

// Plan decides how the server starts. It changes nothing.
func (s *Survey) Plan(ctx context.Context) Plan {
	if used := s.where(func(d Sighting) bool { return d.InUse }); len(used) > 0 {
		return s.hold(InUse, used, nil)
	}
	run := s.Ledger.Run()
	newer := s.where(func(d Sighting) bool { return d.Age == Newer })
	if len(newer) > 0 && !s.continued(newer) {
		return s.hold(Diverged, newer, nil)
	}
	there := s.where(func(d Sighting) bool { return d.Drive != nil })
	copied := run.ID != "" && !run.Clean && (run.Restored || run.Dir != s.Dir)
	if len(there) > 0 && (len(newer) > 0 || copied || run.ID == "") {
		about := there
		if len(newer) > 0 {
			about = newer
		}
		switch newest, err := s.Newest(ctx, Drives(there)); {
		case err != nil && (len(newer) > 0 || copied):
			return s.hold(Failed, about, err)
		case err == nil && newest > s.AsOf:
			p := s.hold(Failed, about, nil)
			p.RollForward = newest
			return p
		}
	}
	if len(newer) > 0 {
		return s.hold(Incomplete, newer, nil)
	}
	if away := s.where(func(d Sighting) bool { return d.Drive == nil && (copied || d.ID == run.Conflict) }); len(away) > 0 {
		return s.hold(Waiting, away, nil)
	}
	if !copied {
		return Plan{}
	}
	for _, d := range there {
		if d.Age == Older { // what it has too much was deleted since
			continue
		}
		switch unknown, err := s.Unknown(ctx, d.Drive, s.AsOf.Time().Add(-uploadTime)); {
		case err != nil:
			return s.hold(Failed, []Sighting{d}, err)
		case unknown:
			return s.hold(Incomplete, []Sighting{d}, nil)
		}
	}
	return Plan{Uncertain: true}
}

// continued reports whether the history on newer drives goes on from this metadata, so that
// rolling forward loses nothing: the last run that wrote this metadata had one of them, and nobody
// took them by force since.
func (s *Survey) continued(newer []Sighting) bool {
	run := s.Ledger.Run()
	return run.Conflict == 0 &&
		slices.ContainsFunc(newer, func(d Sighting) bool { return s.Ledger.Record(d.ID).Run == run.ID }) &&
		!slices.ContainsFunc(newer, func(d Sighting) bool { return s.Ledger.Record(d.ID).Lineage != d.Mark.Lineage })
}

func (s *Survey) where(is func(Sighting) bool) []Sighting {
	return slices.DeleteFunc(slices.Clone(s.Drives), func(d Sighting) bool { return !is(d) })
}

func (s *Survey) hold(r Reason, drives []Sighting, err error) Plan {
	h := &Hold{Reason: r, Drives: drives, AsOf: s.AsOf.Time(), Err: err}
	for _, d := range s.where(func(d Sighting) bool { return d.Age == Older }) {
		h.Older = append(h.Older, d.ID)
	}
	return Plan{Hold: h}
}

// Drives are the open drives of sightings.
func Drives(seen []Sighting) (list []drive.Drive) {
	for _, d := range seen {
		if d.Drive != nil {
			list = append(list, d.Drive)
		}
	}
	return list
}

// Cause says why the server is read-only, without a full stop.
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

// Advice says what to do, in sentences.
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
