package rollback

import (
	"context"
	"encoding/json"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/ditto"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const (
	markName = drive.ClaimPrefix + "generation"
	// presenceName is a Mark that only says who uses a drive. No Record is compared with it.
	presenceName = drive.ClaimPrefix + "presence"
	// KnockName is the blob used for a liveness check between servers that share only a drive. A starting
	// server overwrites it (it "knocks"), and a running owner responds by updating the mark. See
	// Process.Answered.
	KnockName = drive.ClaimPrefix + "knock"

	formatVersion = 1    // of all stored records
	maxBytes      = 4096 // of a mark or a knock
)

// Mark is the drive's side of its generation, with the identity of the server that wrote it. FORMAT.md explains
// the fields. A drive without a mark has the zero Mark.
type Mark struct {
	Form        int       `json:"form"`
	Generation  uint64    `json:"generation"`
	Lineage     string    `json:"lineage,omitempty"`
	Time        time.Time `json:"time"`
	Incarnation string    `json:"incarnation"`
	Closed      bool      `json:"closed,omitempty"`
	Process     Process   `json:"process,omitzero"`
	Store       string    `json:"store,omitempty"`
	// IdlePoll is Spec.IdlePoll of the server that wrote it.
	IdlePoll time.Duration `json:"idle_poll_ns,omitempty"`

	damaged  bool // nothing is known of the generation
	foreign  bool // another store wrote it
	presence bool // it was read from presenceName
}

// For returns m, flagged as foreign if a different store wrote it. After a takeover, the previous store may
// write one last mark, whose generation is unrelated to the new owner's metadata.
func (m Mark) For(store string) Mark {
	m.foreign = m.Store != "" && m.Store != store
	return m
}

// markOn describes the two copies of a drive's mark.
func markOn(ctx context.Context, d drive.Drive) ditto.File {
	return ditto.File{Store: drive.SmallBlobs(ctx, d, maxBytes), Name: markName, Valid: ditto.ParsedBy(parseMark), Newer: func(second, first []byte) bool {
		a, _ := parseMark(first) // both are valid
		b, _ := parseMark(second)
		return a.Store == b.Store && a.Lineage == b.Lineage && b.Generation > a.Generation
	}}
}

func parseMark(b []byte) (m Mark, err error) {
	if err = ditto.ValidJSON(b); err == nil && (json.Unmarshal(b, &m) != nil || m.Generation == 0) {
		err = fsapi.Errorf(fsapi.Corrupt, "malformed mark")
	}
	return m, err
}

// ReadMark reads the mark of a drive. A missing or damaged mark is no error.
func ReadMark(ctx context.Context, d drive.Drive) (Mark, error) { return markOf(markOn(ctx, d).Load()) }

func markOf(s ditto.State) (Mark, error) {
	switch {
	case s.Err == nil:
		return parseMark(s.Data)
	case ditto.Missing(s.Err):
		return Mark{}, nil
	case fsapi.KindOf(s.Err) == fsapi.Corrupt:
		return Mark{damaged: true}, nil
	}
	return Mark{}, s.Err
}

// WriteMark replaces the mark of a place that has no Record. A Tracker writes those of drives.
func WriteMark(ctx context.Context, d drive.Drive, m Mark) error {
	return writeMark(ctx, d, markName, m)
}

// ReadPresence is ReadMark for the mark with which a server answers knocks on a drive that has no generations.
func ReadPresence(ctx context.Context, d drive.Drive) (Mark, error) {
	f := markOn(ctx, d)
	f.Name = presenceName
	m, err := markOf(f.LoadFirst())
	m.presence = true
	return m, err
}

// WritePresence replaces the mark that ReadPresence reads. It leaves the drive's generation as it is.
func WritePresence(ctx context.Context, d drive.Drive, m Mark) error {
	return writeMark(ctx, d, presenceName, m)
}

// ReadKnock returns the content of KnockName, or "" if there is none.
func ReadKnock(ctx context.Context, d drive.Drive) (string, error) {
	text, err := drive.SmallBlobs(ctx, d, maxBytes).Read(KnockName)
	if ditto.Missing(err) {
		return "", nil
	}
	return string(text), err
}

// writeMark writes one copy of a mark.
func writeMark(ctx context.Context, d drive.Drive, name string, m Mark) error {
	m.Form = formatVersion
	b, err := json.Marshal(&m)
	if err != nil {
		return err
	}
	return d.Replace(ctx, name, ditto.Seal(b, 1)) // the generation orders the copies
}

// Age is how a drive compares with the metadata.
type Age int

// The ages.
const (
	Current Age = iota // the drive is as this metadata left it
	Older              // it is an older image of the drive
	Newer              // it was used by metadata that is newer, or by another copy of the store
)

// Age compares a drive's mark with its record. known is true if the metadata knows the incarnation that last
// claimed the drive.
func (r Record) Age(m Mark, known bool) Age {
	switch {
	case !m.damaged && m.Generation < r.Done:
		return Older
	case !known || !m.foreign && m.Generation > r.Next:
		return Newer
	case m.damaged:
		return Older // a rollback cannot be ruled out
	}
	return Current
}
