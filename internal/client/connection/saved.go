package connection

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/textfile"
)

// Saved is the stored result of pairing: the server's identity and addresses, this computer's access key, and the
// settings of its mount.
type Saved struct {
	Server api.ServerIdentity `json:"server"`
	CA     string             `json:"ca,omitempty"` // additional CA certificates in PEM, for pairing.ClientTLS
	URLs   []string           `json:"urls"`         // never empty; the one that answered last comes first
	// Given holds the addresses that the user has typed, newest first. They are kept apart from URLs so that the
	// server's own addresses cannot displace them: the server does not know, for example, a forwarded port.
	Given  []string         `json:"given,omitempty"`
	Device api.PairedDevice `json:"device"`
	Secret string           `json:"secret"`

	Dir     string      `json:"dir,omitempty"` // mount point; empty if there is no mount
	MadeDir bool        `json:"made_dir,omitempty"`
	DirPerm fs.FileMode `json:"dir_perm,omitempty"` // original permissions of Dir; 0 if unknown
	Volume  string      `json:"volume,omitempty"`

	AcceptedRewind time.Time `json:"accepted_rewind,omitzero"` // api.Rewind.At of the one that the user has accepted
}

// File is the path of a saved connection.
type File string

// DefaultFile returns the path of the current user's saved connection.
func DefaultFile() (File, error) {
	dir, err := os.UserConfigDir()
	return File(filepath.Join(dir, "strake", "connection.json")), fsapi.Wrap(fsapi.NotExist, err, "find your configuration directory")
}

// Load reads the file. It returns fsapi.NotExist if this computer is not paired, and fsapi.Corrupt if the file is
// damaged.
func (f File) Load() (*Saved, error) {
	b, err := textfile.Read(string(f))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fsapi.Errorf(fsapi.NotExist, "this computer is not connected to a server: "+
			"get a code from the console or 'strake pair', and run 'strake connect CODE'")
	}
	if err != nil {
		return nil, fsapi.Wrap(fsapi.IO, err, "read the saved connection")
	}
	s := new(Saved)
	if json.Unmarshal(b, s) != nil || len(s.URLs) == 0 || s.Device.ID == "" {
		return nil, fsapi.Errorf(fsapi.Corrupt, "%s is damaged: run 'strake disconnect --force', and connect again", f)
	}
	return s, nil
}

// Save replaces the file atomically and durably, with mode 0600. Several processes may call it at once.
func (f File) Save(s *Saved) error {
	b, err := json.MarshalIndent(s, "", "  ") // the secret is what the file is for
	if err == nil {
		err = replace(string(f), append(b, '\n'))
	}
	return fsapi.Wrap(fsapi.IO, err, "save the connection")
}

// Update applies change to the file under a lock, so that concurrent updates are not lost. It skips the write if
// nothing changed. It returns fsapi.NotExist if the file is gone or now belongs to another device.
func (f File) Update(deviceID string, change func(*Saved)) error {
	defer lockDir(filepath.Dir(string(f)))()
	s, err := f.Load()
	if err != nil {
		return err
	}
	if s.Device.ID != deviceID {
		return fsapi.Errorf(fsapi.NotExist, "this computer was connected anew meanwhile")
	}
	before, _ := json.Marshal(s) // only compared; on an error Save fails, too
	change(s)
	if after, err := json.Marshal(s); err == nil && bytes.Equal(before, after) {
		return nil
	}
	return f.Save(s)
}

// Writable returns an error if Save would fail for lack of rights.
func (f File) Writable() error {
	tmp, err := createBeside(string(f))
	if err == nil {
		err = errors.Join(tmp.Close(), os.Remove(tmp.Name()))
	}
	return fsapi.Wrap(fsapi.IO, err, "save the connection")
}

// Remove removes the file, which need not exist.
func (f File) Remove() error {
	defer lockDir(filepath.Dir(string(f)))() // a concurrent Update could otherwise recreate the file
	return fsapi.Wrap(fsapi.IO, remove(string(f)), "forget the connection")
}

func createBeside(name string) (*os.File, error) {
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		return nil, err
	}
	return os.CreateTemp(filepath.Dir(name), ".strake-*")
}

// replace atomically replaces a file with one of mode 0600 that holds data.
func replace(name string, data []byte) error {
	tmp, err := createBeside(name)
	if err != nil {
		return err
	}
	_, err = tmp.Write(data)
	if err = errors.Join(err, tmp.Sync(), tmp.Close()); err == nil {
		err = os.Rename(tmp.Name(), name)
	}
	if err != nil {
		return errors.Join(err, remove(tmp.Name()))
	}
	if dir, err := os.Open(filepath.Dir(name)); err == nil {
		_ = dir.Sync() // not every system can sync a directory
		_ = dir.Close()
	}
	return nil
}

func remove(name string) error {
	if err := os.Remove(name); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
