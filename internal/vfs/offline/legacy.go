package offline

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// legacyIndex is that of a batch before release 0.26.0: a directory with a plain index and, for each written file, a
// sparse file with the bytes at their offsets.
type legacyIndex struct {
	Version int
	At      time.Time
	Entries []*entry
}

// loadLegacy returns such batches, except those that the journal has replaced.
func (j *journal) loadLegacy(replaced []string, withData bool) (batches []*batch, err error) {
	dirs, err := os.ReadDir(j.dir.join(spoolName))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fsapi.Wrap(fsapi.IO, err, "read the unsent files")
	}
	for _, d := range dirs {
		if _, err := time.Parse(stampLayout, d.Name()); err != nil {
			continue
		}
		j.legacy = append(j.legacy, d.Name())
		dir := filepath.Join(j.dir.join(spoolName), d.Name())
		var x legacyIndex
		err := loadRecord(filepath.Join(dir, indexName), &x)
		if errors.Is(err, fs.ErrNotExist) || slices.Contains(replaced, d.Name()) {
			continue
		}
		for _, e := range x.Entries {
			e.Writer = j.owner
			if e.OldName != nil {
				e.Names = []vfs.HardLink{*e.OldName, {Name: e.name()}}
			}
			if err == nil && withData {
				err = e.loadSparse(filepath.Join(dir, fmt.Sprint(uint64(e.Ino))))
			}
		}
		if err != nil || x.Version != 1 {
			return nil, fsapi.Errorf(fsapi.Corrupt, "%s has unsent files, but is damaged or of a later release: upgrade, or move it elsewhere", dir)
		}
		batches = append(batches, &batch{At: x.At, Entries: x.Entries})
	}
	return batches, nil
}

func (e *entry) loadSparse(name string) error {
	if e.Truncated {
		e.writes = writes{{Size: &e.Floor}, {Size: &e.Size}}
	}
	if len(e.Ranges) == 0 {
		return nil
	}
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	for _, s := range e.Ranges {
		if s.End <= s.Off || s.End-s.Off > maxAdopted {
			return fmt.Errorf("%s has no range %v", name, s)
		}
		w := remote.Write{Off: s.Off, Data: make([]byte, s.End-s.Off)}
		if _, err := f.ReadAt(w.Data, s.Off); err != nil {
			return err
		}
		e.writes = append(e.writes, w)
	}
	return nil
}

func (j *journal) removeLegacy() error {
	for _, name := range j.legacy {
		if err := removeIndexed(filepath.Join(j.dir.join(spoolName), name)); err != nil {
			return err
		}
	}
	j.legacy = nil
	return nil
}
