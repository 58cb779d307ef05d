package remote

import (
	"encoding/json"
	"errors"
	"path"
	"sync"

	"github.com/strakefs/strake/internal/core/ditto"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// fence keeps deposed leaders from changing a drive: it persists the highest term seen and rejects older ones (promise
// D7). Safe for concurrent use.
type fence struct {
	fs    osfs.FS
	files []string // the files that may store the term; the highest term counts
	name  string   // of the drive, for messages

	mu   sync.RWMutex // shared by mutations, exclusive to raise the term
	term Term         // guarded by mu

	checking sync.Mutex // held by check, after mu
	damage   ditto.Log
}

// fenceRecord is a fence's file, as JSON.
type fenceRecord struct {
	Format int `json:"form"` // 1
	Term
}

const fenceFormat = 1

// openFence loads the highest term that a drive has seen. The term is stored in privateDir on the drive, or in
// fallbackDir if that is not writable: either disk may be full or broken while the other works.
func openFence(fsys osfs.FS, fallbackDir, privateDir string, id fsapi.DriveID, name string) (*fence, error) {
	f := &fence{fs: fsys, files: []string{path.Join(privateDir, "term"), path.Join(fallbackDir, id.String())}, name: name}
	for _, file := range f.files {
		t, err := f.readTerm(file)
		if err != nil {
			return nil, err
		}
		if t.Number > f.term.Number {
			f.term = t
		}
	}
	return f, nil
}

func (f *fence) twice(file string) ditto.File { return ditto.JSON(ditto.Disk{FS: f.fs}, file) }

// check returns the damaged copies of the term, and with repair rewrites them. REQUIRES a mutation, which keeps raiseTerm out.
func (f *fence) check(repair bool) (found []ditto.Finding) {
	f.checking.Lock()
	defer f.checking.Unlock()
	for _, file := range f.files {
		found = append(found, f.twice(file).Load().Check(repair)...)
	}
	return found
}

func (f *fence) readTerm(file string) (t Term, err error) {
	s := f.twice(file).Load()
	if ditto.Missing(s.Err) {
		return t, nil
	}
	if s.Err != nil && !errors.Is(s.Err, fsapi.Corrupt) {
		return t, fsapi.Wrap(fsapi.IO, s.Err, "read the term of drive "+f.name)
	}
	f.damage.Note(s.Check(false))
	var r fenceRecord
	if err := json.Unmarshal(s.Data, &r); err != nil || r.Format != fenceFormat || r.Number == 0 {
		return t, fsapi.Errorf(fsapi.Corrupt, "%s, which fences former leaders from drive %s, is damaged or from a newer release. If it is damaged and only one leader runs, remove it and its copy", file, f.name)
	}
	return r.Term, nil
}

// beginMutation begins a mutation under term t, which it persists first if it is new. It returns fsapi.Fenced if another leader
// has the same or a higher term. Call leave when the mutation ends.
func (f *fence) beginMutation(t Term) (leave func(), err error) {
	if t.Number == 0 || t.Leader == "" {
		return nil, fsapi.Errorf(fsapi.Invalid, "a change of drive %s without a term", f.name)
	}
	for {
		f.mu.RLock()
		current := f.term
		if current == t {
			return f.mu.RUnlock, nil
		}
		f.mu.RUnlock()
		if t.Number <= current.Number {
			return nil, fsapi.Errorf(fsapi.Fenced, "drive %s: another leader has taken over with term %d, and this one has term %d: it is fenced. Make sure that only one leader runs", f.name, current.Number, t.Number)
		}
		if err := f.raiseTerm(t); err != nil {
			return nil, err
		}
	}
}

// raiseTerm waits for mutations in flight, and persists a higher term.
func (f *fence) raiseTerm(t Term) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if t.Number <= f.term.Number {
		return nil // lost a race; beginMutation checks again
	}
	b, err := json.Marshal(fenceRecord{fenceFormat, t})
	if err != nil {
		return err
	}
	var errs []error
	for i, file := range f.files {
		err := error(nil)
		if i > 0 { // never create the drive's own directory: if it is missing, so is the drive
			err = osfs.MkdirSynced(f.fs, path.Dir(file), 0o700)
		}
		if err == nil {
			err = f.twice(file).Write(b)
		}
		if err == nil {
			f.term = t
			return nil
		}
		errs = append(errs, err)
	}
	return fsapi.Wrap(fsapi.IO, errors.Join(errs...), "save the term of drive "+f.name)
}

func (f *fence) highestTerm() fsapi.Fence {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.term.Number
}
