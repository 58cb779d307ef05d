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
	// KnockName is the blob that a starting server replaces to ask whether the server that has
	// the drive still runs: see Process.Answered.
	KnockName = drive.ClaimPrefix + "knock"

	form     = 1    // of everything that is stored
	maxBytes = 4096 // of a mark or a knock
)

// Mark is what a drive says of how far it has come. The zero Mark is that of a drive without one.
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

	damaged bool // nothing is known of the generation
	foreign bool // another store wrote it
}

// For is the mark as a store sees it. A store that loses a drive may write one last mark after the
// new owner has claimed it, and its generations say nothing about the metadata of the new one.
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

// writeMark writes one copy of a mark.
func writeMark(ctx context.Context, d drive.Drive, name string, m Mark) error {
	m.Form = form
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

// Age compares a mark with the record. known says that the metadata knows the incarnation that
// has claimed the drive.
func (r Record) Age(m Mark, known bool) Age {
	switch {
	case !m.damaged && m.Generation < r.Done:
		return Older
	case !known || !m.foreign && m.Generation > r.Next:
		return Newer
	case m.damaged:
		return Older // it may be
	}
	return Current
}
