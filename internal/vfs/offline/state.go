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
	s := spool{dir: d}
	err := s.load()
	st := s.status()
	if _, statErr := os.Stat(d.join(dirtyName)); statErr == nil {
		st.Lost = append(st.Lost, d.join(dirtyName))
	}
	return st, err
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
	s := spool{dir: d}
	err = errors.Join(err, s.load())
	for _, b := range s.batches {
		for _, e := range b.index.Entries {
			err = errors.Join(err, s.setAside(b, e))
		}
	}
	_ = os.Remove(d.join(spoolName)) // these fail unless they are empty
	_ = os.Remove(d.join(refusedName))
	_ = os.Remove(string(d))
	for _, dir := range []string{string(d), d.join(refusedName)} {
		if osfs.MayExist(osfs.OS{}, dir) {
			left = dir
		}
	}
	return left, fsapi.Wrap(fsapi.IO, err, "clear "+string(d))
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
