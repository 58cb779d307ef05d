// Package intent is the server's intent log: encrypted files in the data directory with changes that were acknowledged, but that an
// outage keeps in memory (D33). It is written only while the storage is late, and read only at a start. No fsync relies on it.
//
// It owns: the directory, and the encoding of its files, which docs/internals/formats.md describes. It must not know what the keys of
// the metadata mean, or when a file's writes may be replayed. It starts no goroutine.
package intent

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/sealed"
)

// Parts of file names.
const (
	foundPrefix = "found-" // an earlier process has left the file, and it is not replayed yet
	tempSuffix  = ".tmp"
)

// Dir is the directory of the log, which the first write creates. Its users may work concurrently, each on its own files.
type Dir struct {
	FS   osfs.FS
	Path string
	Key  []byte // the store key
}

// Unreplayed returns the paths of the files that a start has found and could not replay.
func (d *Dir) Unreplayed() ([]string, error) {
	names, err := d.list(foundPrefix)
	for i := range names {
		names[i] = d.path(names[i])
	}
	return names, err
}

// HasFiles reports whether the log is known to hold anything.
func (d *Dir) HasFiles() bool {
	names, _ := d.list("")
	return len(names) > 0
}

// VolumesReplayed reports whether no log of a volume awaits its replay.
func (d *Dir) VolumesReplayed() (bool, error) {
	names, err := d.list(foundPrefix + volumePrefix)
	return err == nil && len(names) == 0, err
}

func (d *Dir) path(name string) string { return filepath.Join(d.Path, name) }

// list returns the sorted names of the complete files that begin with prefix.
func (d *Dir) list(prefix string) ([]string, error) {
	names, err := d.FS.ReadDir(d.Path)
	if err != nil && !osfs.Absent(err) {
		return nil, fsapi.Wrap(fsapi.IO, err, "read "+d.Path)
	}
	return slices.DeleteFunc(names, func(name string) bool {
		return !strings.HasPrefix(name, prefix) || strings.HasSuffix(name, tempSuffix)
	}), nil
}

// replace writes a file atomically and durably. It calls fill once.
func (d *Dir) replace(name string, fill func(io.Writer) error) error {
	if err := osfs.MkdirSynced(d.FS, d.Path, 0o700); err != nil {
		return fsapi.Wrap(fsapi.IO, err, "make "+d.Path)
	}
	temp := d.path(name + tempSuffix)
	err := d.writeSynced(temp, fill)
	if err == nil {
		err = osfs.Rename(d.FS, temp, d.path(name))
	}
	if err != nil {
		_ = d.FS.Remove(temp) // or the next start does it
		return fsapi.Wrap(fsapi.IO, err, "write "+d.path(name))
	}
	return d.sync()
}

func (d *Dir) writeSynced(path string, fill func(io.Writer) error) (err error) {
	f, err := d.FS.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	w, err := sealed.NewWriter(f, d.Key, nil)
	if err != nil {
		return err
	}
	if err := fill(w); err != nil {
		return err
	}
	if err := w.Close(); err != nil {
		return err
	}
	return f.Sync()
}

// read passes the content of a file to decode.
func (d *Dir) read(name string, decode func(io.Reader) error) error {
	f, err := d.FS.OpenFile(d.path(name), os.O_RDONLY, 0)
	if err != nil {
		return fsapi.Wrap(fsapi.IO, err, "open "+d.path(name))
	}
	defer f.Close()
	r, err := sealed.Open(f)
	if err == nil {
		r.Unlock(d.Key)
		err = decode(r)
	}
	return fsapi.Wrap(fsapi.KindOf(err), err, d.path(name))
}

// setAside gives files the foundPrefix, so that no new one replaces them. Their new names end in the same tag, which
// sorts after those of earlier calls.
func (d *Dir) setAside(names []string) error {
	if len(names) == 0 {
		return nil
	}
	earlier, err := d.list(foundPrefix)
	if err != nil {
		return err
	}
	last := 0
	for _, name := range earlier {
		number, _ := strconv.Atoi(strings.TrimPrefix(filepath.Ext(name), ".")) // 0 for a name that is not ours
		last = max(last, number)
	}
	tag := fmt.Sprintf("%06d", last+1)
	for _, name := range names {
		if err := osfs.Rename(d.FS, d.path(name), d.path(foundPrefix+name+"."+tag)); err != nil {
			return fsapi.Wrap(fsapi.IO, err, "rename "+d.path(name))
		}
	}
	return d.sync()
}

// remove deletes files durably. They need not exist.
func (d *Dir) remove(names ...string) error {
	if len(names) == 0 {
		return nil
	}
	for _, name := range names {
		if err := d.FS.Remove(d.path(name)); err != nil && !osfs.Absent(err) {
			return fsapi.Wrap(fsapi.IO, err, "remove "+d.path(name))
		}
	}
	return d.sync()
}

func (d *Dir) sync() error {
	if err := d.FS.SyncDir(d.Path); err != nil && !osfs.Absent(err) {
		return fsapi.Wrap(fsapi.IO, err, "sync "+d.Path)
	}
	return nil
}

// Begin prepares the directory for a process that writes. It sets aside the logs of volumes, and deletes unfinished files.
func (d *Dir) Begin() error {
	names, err := d.FS.ReadDir(d.Path)
	if err != nil && !osfs.Absent(err) {
		return fsapi.Wrap(fsapi.IO, err, "read "+d.Path)
	}
	var unfinished, volumes []string
	for _, name := range names {
		switch {
		case strings.HasSuffix(name, tempSuffix):
			unfinished = append(unfinished, name)
		case strings.HasPrefix(name, volumePrefix):
			volumes = append(volumes, name)
		}
	}
	if err := d.remove(unfinished...); err != nil {
		return err
	}
	return d.setAside(volumes)
}

// writeRecord writes p after its length.
func writeRecord(w io.Writer, p []byte) error {
	if _, err := w.Write(binary.LittleEndian.AppendUint32(nil, uint32(len(p)))); err != nil {
		return err
	}
	_, err := w.Write(p)
	return err
}

// readRecord returns the next record, or io.EOF after the last.
func readRecord(r io.Reader) ([]byte, error) {
	var length [4]byte
	if _, err := io.ReadFull(r, length[:]); errors.Is(err, io.ErrUnexpectedEOF) {
		return nil, errTruncated
	} else if err != nil {
		return nil, err
	}
	return readBytes(r, int64(binary.LittleEndian.Uint32(length[:])))
}

// readBytes reads exactly n bytes. Its memory grows with what it reads, not with n.
func readBytes(r io.Reader, n int64) ([]byte, error) {
	p, err := io.ReadAll(io.LimitReader(r, n))
	if err == nil && int64(len(p)) != n {
		return nil, errTruncated
	}
	return p, err
}

var errTruncated = fsapi.Errorf(fsapi.Corrupt, "it ends within a record")
