package ditto

import (
	"path"
	"strings"

	"github.com/strakefs/strake/internal/core/osfs"
)

// Disk is the Store of a file system. Names are paths, and files get mode 0600.
type Disk struct{ FS osfs.FS }

// TempName returns the temporary file of a Disk for both copies of name. It differs from that of osfs.ReplaceFile, in which a
// caller may be preparing the next version.
func TempName(name string) string { return strings.TrimSuffix(name, Suffix) + Suffix + ".tmp" }

// Read implements Store.
func (d Disk) Read(name string) ([]byte, error) { return osfs.ReadFile(d.FS, name) }

// Write implements Store.
func (d Disk) Write(name string, data []byte) error {
	temp := TempName(name)
	err := osfs.WriteSynced(d.FS, temp, data, 0o600)
	if err == nil {
		err = osfs.Rename(d.FS, temp, name)
	}
	if err != nil {
		_ = d.FS.Remove(temp) // or the next Write or Remove does
		return err
	}
	return d.FS.SyncDir(path.Dir(name))
}

// Remove implements Store.
func (d Disk) Remove(name string) error {
	_ = d.FS.Remove(TempName(name)) // only a crash leaves one
	if err := d.FS.Remove(name); err != nil {
		return err
	}
	return d.FS.SyncDir(path.Dir(name))
}
