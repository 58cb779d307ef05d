package offline

import (
	"bytes"
	"encoding/gob"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// Dir is the directory in which a computer keeps the state of its mount. docs/internals/formats.md describes it.
type Dir string

func (d Dir) join(name string) string { return filepath.Join(string(d), name) }

const (
	settingsName = "settings.json"
	cacheName    = "cache"
	spoolName    = "unsent"
	keyName      = "key"
	lockName     = "lock"
	refusedName  = "refused"
)

// Settings select the folders that are cached for offline use.
type Settings struct {
	Folders []string `json:"folders"` // clean paths from the root of the volume, with a leading slash
	Limit   int64    `json:"limit"`   // maximum total size of the cached files, in bytes
}

// DefaultLimit is Settings.Limit until it is changed.
const DefaultLimit = 10 << 30

// Settings returns the saved settings, or the defaults.
func (d Dir) Settings() (Settings, error) {
	s := Settings{Limit: DefaultLimit}
	b, err := os.ReadFile(d.join(settingsName))
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	}
	if err == nil {
		err = json.Unmarshal(b, &s)
	}
	return s, fsapi.Wrap(fsapi.IO, err, "read "+d.join(settingsName))
}

// SaveSettings replaces the settings. A running FS applies them at FS.Refresh.
func (d Dir) SaveSettings(s Settings) error {
	b, err := json.Marshal(s)
	if err == nil {
		err = osfs.MkdirSynced(osfs.OS{}, string(d), 0o700)
	}
	if err == nil {
		err = osfs.ReplaceFile(osfs.OS{}, d.join(settingsName), b, 0o600)
	}
	return fsapi.Wrap(fsapi.IO, err, "save the offline folders")
}

// Status returns the state of the spool of a Dir that is not mounted. Unlike FS.Status, it lists no folders.
func (d Dir) Status() (api.OfflineStatus, error) {
	batches, err := (&journal{dir: d}).load(false)
	st := d.lossStatus()
	countUnsent(&st, batches)
	if _, statErr := os.Stat(d.join(dirtyName)); statErr == nil {
		st.Lost = append(st.Lost, d.join(dirtyName))
	}
	return st, err
}

// UnsentInodes returns the files for which a Dir that is not mounted has written data. Status reports why it cannot be read.
func (d Dir) UnsentInodes() (list []fsapi.Ino) {
	batches, _ := (&journal{dir: d}).load(false)
	for _, b := range batches {
		for _, e := range b.Entries {
			if len(e.Ranges) > 0 {
				list = append(list, e.Ino)
			}
		}
	}
	return list
}

// Remove deletes a Dir that is not mounted, except for the data that never reached the server. It returns the
// directory in which those files remain under their own names, or "" if there are none.
func (d Dir) Remove() (left string, err error) {
	for _, name := range []string{cacheName, settingsName, lockName, cleanName, dirtyName} {
		err = errors.Join(err, os.RemoveAll(d.join(name)))
	}
	for _, report := range d.lossReports() {
		err = errors.Join(err, os.Remove(report))
	}
	err = errors.Join(err, d.extract())
	if d.removeEmptySpool() {
		_ = os.Remove(d.join(keyName))
	}
	removeEmptyDirs(d.join(refusedName))
	_ = os.Remove(string(d)) // it fails unless it is empty
	for _, dir := range []string{string(d), d.join(refusedName)} {
		if osfs.MayExist(osfs.OS{}, dir) {
			left = dir
		}
	}
	return left, fsapi.Wrap(fsapi.IO, err, "clear "+string(d))
}

// extract sets the unsent files aside, and then deletes the journal.
func (d Dir) extract() error {
	j := journal{dir: d}
	batches, err := j.load(true)
	if err != nil {
		return err
	}
	for _, b := range batches {
		for _, e := range b.Entries {
			isNewFile := e.Made != nil && e.Made.Type == fsapi.TypeRegular && !e.Removed
			if len(e.Ranges) == 0 && !isNewFile {
				continue
			}
			if err := d.setAside(b, e); err != nil {
				return err
			}
		}
	}
	return j.clear()
}

// removeEmptySpool reports whether nothing is left that needs the key.
func (d Dir) removeEmptySpool() bool {
	err := os.Remove(d.join(spoolName))
	return err == nil || errors.Is(err, fs.ErrNotExist)
}

// removeIfUnused deletes the Dir of a hard mount that leaves no changes or reports. The caller has its lock. What cannot
// be deleted only takes space.
func (d Dir) removeIfUnused() {
	if s := d.lossStatus(); len(s.Lost)+len(s.Refused) > 0 || !d.removeEmptySpool() {
		return
	}
	for _, name := range []string{keyName, cleanName, refusedName, lockName, ""} {
		_ = os.Remove(d.join(name))
	}
}

// saveRecord and loadRecord use gob, since JSON would change names that are not UTF-8.
func saveRecord[T any](name string, v *T) error {
	var b bytes.Buffer
	if err := gob.NewEncoder(&b).Encode(v); err != nil {
		return err
	}
	return osfs.ReplaceFile(osfs.OS{}, name, b.Bytes(), 0o600)
}

func loadRecord[T any](name string, v *T) error {
	b, err := os.ReadFile(name)
	if err != nil {
		return err
	}
	return gob.NewDecoder(bytes.NewReader(b)).Decode(v)
}
