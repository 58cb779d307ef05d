// Package ditto keeps a small file twice in one place, as NAME and NAME.copy, like the ditto blocks of ZFS (D27).
//
// NAME is written first and removed last, so a program that knows only NAME sees every change. A read prefers
// NAME, unless it is damaged or the copy is provably newer.
//
// It owns: the choice between the two, their repair, and the checksum of JSON files. It must not know what the files mean.
// Callers serialize the writes and repairs of one file; reads need no lock.
package ditto

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Suffix ends the name of the second copy.
const Suffix = ".copy"

// Store holds whole files. Write and Remove are atomic and durable.
type Store interface {
	Read(name string) ([]byte, error)
	Write(name string, data []byte) error
	Remove(name string) error
}

// File describes a file that is kept twice.
type File struct {
	Store Store
	Name  string
	// Valid returns fsapi.Corrupt for damaged content. Any other error, as for a newer format, fails the read.
	Valid func(data []byte) error
	// Newer reports whether the second copy supersedes the first. It is asked only if both are valid and differ. If nil, it never does.
	Newer func(second, first []byte) bool

	sealed bool // see JSON
}

// ParsedBy returns a File.Valid that accepts what parse does.
func ParsedBy[T any](parse func([]byte) (T, error)) func([]byte) error {
	return func(data []byte) error {
		_, err := parse(data)
		return err
	}
}

// Missing reports whether an error of a Store says that a file does not exist.
func Missing(err error) bool {
	kind := fsapi.KindOf(err)
	return kind == fsapi.NotExist || kind == fsapi.Other && errors.Is(err, fs.ErrNotExist)
}

func (f File) read(name string) ([]byte, error) {
	data, err := f.Store.Read(name)
	if err == nil {
		err = f.Valid(data)
	}
	if err != nil {
		return nil, err
	}
	return data, nil
}

// State is the result of reading a File.
type State struct {
	Data []byte
	// Err is set if neither copy can be used. It is Missing only if both are.
	Err error
	// Source names the copy that has Data, or the first after an error.
	Source string

	file  File
	bad   string // the copy to rewrite; "" if none
	cause error
}

var errOutdated = errors.New("it is outdated or was changed")

// SecondOutdated reports whether the second copy is valid, but superseded by the first.
func (s State) SecondOutdated() bool { return s.bad != s.file.Name && errors.Is(s.cause, errOutdated) }

// Load reads both copies. An outage of the first is an error, since the second may lag behind it.
func (f File) Load() State { return f.load(true) }

// LoadFirst reads the second copy only if the first is damaged. So it does not notice an older version of the first.
func (f File) LoadFirst() State { return f.load(false) }

// load chooses the copy to use, and notes which one needs repair. fsapi.IsDamage is true for a missing or corrupt
// copy, and false for an outage.
func (f File) load(both bool) State {
	s := State{file: f, Source: f.Name}
	if s.Data, s.Err = f.read(f.Name); s.Err == nil && !both || s.Err != nil && !fsapi.IsDamage(s.Err) {
		return s
	}
	name := f.Name + Suffix
	second, err := f.read(name)
	switch {
	case s.Err != nil && err != nil:
		// Neither is usable. Report an outage rather than corruption, and corruption rather than absence.
		if !Missing(err) && (Missing(s.Err) || !fsapi.IsDamage(err)) {
			s.Err = err
		}
	case s.Err != nil:
		s = State{file: f, Data: second, Source: name, bad: f.Name, cause: s.Err}
	case fsapi.IsDamage(err):
		s.bad, s.cause = name, err
	case err != nil || bytes.Equal(s.Data, second):
	case f.Newer != nil && f.Newer(second, s.Data):
		s = State{file: f, Data: second, Source: name, bad: f.Name, cause: errOutdated}
	default:
		s.bad, s.cause = name, errOutdated
	}
	return s
}

// Write replaces both copies.
func (f File) Write(data []byte) error {
	data = f.Encode(data)
	if err := f.Store.Write(f.Name, data); err != nil {
		return err
	}
	return f.WriteSecond(data)
}

// WriteSecond completes a change for a caller that has replaced the first copy itself. If the second cannot be written, as on
// a full disk, it is removed until the next repair: it may hold a revoked secret. An outage of a drive is returned instead,
// for the caller to try again: the write may have succeeded, and a late deletion could undo the repair.
func (f File) WriteSecond(data []byte) error {
	err := f.Store.Write(f.Name+Suffix, data)
	outage := fsapi.KindOf(err) != fsapi.Other && fsapi.FailureOf(err) == fsapi.FailureUnavailable // any unknown errno is unavailable
	if outage || err != nil && f.remove(f.Name+Suffix) != nil {
		return err
	}
	return nil
}

// Remove removes both copies, and ignores missing ones.
func (f File) Remove() error {
	if err := f.remove(f.Name + Suffix); err != nil {
		return err
	}
	return f.remove(f.Name)
}

func (f File) remove(name string) error {
	if err := f.Store.Remove(name); !Missing(err) {
		return err
	}
	return nil
}

// Finding is a damaged copy. Nodes exchange it as JSON.
type Finding struct {
	Name     string `json:"name"`
	Cause    string `json:"cause"`
	Repaired bool   `json:"repaired,omitempty"`
	// Lagging is set if only the second copy is missing or outdated, as it also is after a crash or an upgrade.
	Lagging bool `json:"-"`
}

// String describes the finding for people.
func (f Finding) String() string { return f.Name + ": " + f.Cause }

// Check returns the damage, if any, and with repair rewrites the bad copy from the good one. A file that does not exist
// or is unavailable has none.
func (s State) Check(repair bool) []Finding {
	if fsapi.IsDamage(s.Err) && !Missing(s.Err) {
		return []Finding{{Name: s.Source, Cause: fmt.Sprintf("neither it nor its copy is intact (%v)", s.Err)}}
	}
	if s.bad == "" {
		return nil
	}
	f := Finding{Name: s.bad, Cause: fmt.Sprintf("it is damaged (%v)", s.cause)}
	switch second := s.bad != s.file.Name; {
	case Missing(s.cause):
		f.Cause, f.Lagging = "it is missing", second
	case errors.Is(s.cause, errOutdated):
		f.Cause, f.Lagging = s.cause.Error(), second
	}
	if repair {
		err := s.repair()
		if f.Repaired = err == nil; err != nil {
			f.Cause += fmt.Sprintf(", and cannot be rewritten (%v)", err)
		}
	}
	return []Finding{f}
}

func (s State) repair() error {
	if s.file.sealed && serialOf(s.Data) == 0 {
		// The good copy has no checksum yet. Write adds one to both.
		return s.file.Write(s.Data)
	}
	return s.file.Store.Write(s.bad, s.Data)
}

// Log remembers the damage that was met outside a scrub, as at a start, so that the next scrub or fsck reports it. The zero
// Log is empty. Safe for concurrent use.
type Log struct {
	mu    sync.Mutex
	found []Finding
}

// Note remembers the findings that are not Lagging, one for each name.
func (l *Log) Note(found []Finding) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, f := range found {
		if !f.Lagging && !hasName(l.found, f.Name) {
			l.found = append(l.found, f)
		}
	}
}

// Report empties the log. It returns current, followed by the logged findings that current lacks, which it marks
// as repaired.
func (l *Log) Report(current []Finding) []Finding {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, f := range l.found {
		if f.Repaired = true; !hasName(current, f.Name) {
			current = append(current, f)
		}
	}
	l.found = nil
	return current
}

func hasName(list []Finding, name string) bool {
	return slices.ContainsFunc(list, func(f Finding) bool { return f.Name == name })
}
