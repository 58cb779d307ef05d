package upkeep

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/units"
)

// A scrub that cannot read a part goes on with the other drives, and fails at its end (D28). The job that retries it checks only
// what was left, so that a long outage neither rereads the other drives nor downloads anything twice (D26).

// scrubGap is a drive's part of one segment, or its parts from that segment on.
type scrubGap struct {
	Drive   fsapi.DriveID `json:"drive,omitzero"` // 0: every drive
	Segment []byte        `json:"segment"`
	Onward  bool          `json:"onward,omitempty"`
}

const (
	// maxGapsPerDrive is how many parts may fail before a run gives up on their drive. A few refused objects must not keep
	// the rest from being checked.
	maxGapsPerDrive = 8
	// maxGaps keeps the cursor within the size of a job's record.
	maxGaps = 150
)

// unchecked is what one scrub job could not read.
type unchecked struct {
	Gaps     []scrubGap `json:"gaps,omitempty"`
	Metadata bool       `json:"metadata,omitempty"` // a copy of it, or a small object
	Parts    int        `json:"parts,omitempty"`
	Bytes    int64      `json:"bytes,omitempty"`
	Cause    string     `json:"cause,omitempty"` // the first
}

func (u *unchecked) includes(segment fsapi.SegmentID, on fsapi.DriveID) bool {
	return slices.ContainsFunc(u.Gaps, func(g scrubGap) bool {
		order := bytes.Compare(segment[:], g.Segment)
		return cmp.Or(g.Drive, on) == on && (order == 0 || g.Onward && order > 0)
	})
}

// scrubCursor is the position of a scrub or verify job. It is stored as the segment's ID, followed by JSON once something was left
// unchecked. Earlier releases then start from the beginning. wants, hasGivenUp and skip are safe for concurrent use.
type scrubCursor struct {
	after fsapi.SegmentID
	Only  *unchecked `json:"only,omitempty"` // what an earlier job has left; nil: check everything

	mu   sync.Mutex
	Left unchecked `json:"left,omitzero"` // guarded by mu
}

func parseScrubCursor(b []byte) *scrubCursor {
	c := &scrubCursor{}
	if n := copy(c.after[:], b); n < len(c.after) || n < len(b) && json.Unmarshal(b[n:], c) != nil {
		return &scrubCursor{}
	}
	return c
}

func (c *scrubCursor) encode() []byte {
	if c.Only == nil && c.Left.Cause == "" {
		return c.after[:]
	}
	rest, _ := json.Marshal(c) // plain data
	return slices.Concat(c.after[:], rest)
}

// wants reports whether this job is to check a part.
func (c *scrubCursor) wants(segment fsapi.SegmentID, on fsapi.DriveID) bool {
	return c.Only == nil || c.Only.includes(segment, on)
}

// failedBefore reports whether the previous job has failed to read this very part.
func (c *scrubCursor) failedBefore(p segmentPart) bool {
	return c.Only != nil && slices.ContainsFunc(c.Only.Gaps, func(g scrubGap) bool {
		return g.Drive == p.drive() && !g.Onward && bytes.Equal(g.Segment, p.segment.ID[:])
	})
}

// hasGivenUp reports whether a part is already left to the next job.
func (c *scrubCursor) hasGivenUp(p segmentPart) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.Left.includes(p.segment.ID, p.drive())
}

// skip leaves a part to the next job. With onward, that also gets the rest of the drive.
func (c *scrubCursor) skip(p segmentPart, onward bool, cause error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	u := &c.Left
	u.Parts, u.Bytes = u.Parts+1, u.Bytes+p.size()
	if u.setCause(cause); u.includes(p.segment.ID, p.drive()) {
		return
	}
	own := slices.DeleteFunc(slices.Clone(u.Gaps), func(g scrubGap) bool { return g.Drive != p.drive() })
	gap := scrubGap{p.drive(), slices.Clone(p.segment.ID[:]), onward || len(own) >= maxGapsPerDrive}
	if len(u.Gaps) >= maxGaps {
		gap.Drive, gap.Onward = 0, true
	}
	u.Gaps = append(u.Gaps, gap)
}

func (u *unchecked) setCause(err error) {
	if u.Cause == "" {
		u.Cause = fmt.Sprintf("%.500v", err)
	}
}

// err says how much was left unchecked, or returns nil if nothing was.
func (u *unchecked) err() error {
	what := fmt.Sprintf("%s in %d replicas or shards", units.FormatSize(u.Bytes), u.Parts)
	switch {
	case u.Cause == "":
		return nil
	case u.Parts == 0:
		what = "a copy of the metadata"
	case u.Metadata:
		what += " and a copy of the metadata"
	}
	return fsapi.Codef(fsapi.IO, fsapi.CodeOutage, "it left %s unchecked: %s", what, u.Cause)
}
