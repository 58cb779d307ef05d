package intent

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

const volumePrefix = "volume-"

// File is all that a regular file has in memory and not in the metadata.
type File struct {
	Ino   fsapi.Ino `json:"ino"`
	Btime int64     `json:"btime"` // Unix nanoseconds; another history may give the number to another file
	// Path has the names from the root down. An unknown directory is "#INODE", and comes first. It is empty in the trash.
	Path [][]byte `json:"path,omitempty"`
	Mode uint32   `json:"mode"`
	Uid  uint32   `json:"uid"`
	Gid  uint32   `json:"gid"`
	// Start is the number of the server's start that has logged it.
	Start uint64 `json:"start,omitempty"`
	// Unclosed means that no close has followed the last write.
	Unclosed bool `json:"unclosed,omitempty"`

	Base  Version `json:"base"`  // in the metadata
	Dirty Version `json:"dirty"` // in memory
	Atime Time    `json:"atime"`
	Mtime Time    `json:"mtime"`
	// TruncateAt is the offset from which the content of Base is gone. It may exceed any size.
	TruncateAt int64 `json:"truncate_at"`
	// Writes ascend, do not overlap, and end within Dirty.Size.
	Writes []Write `json:"writes,omitempty"`
	// Append, unless it is zero, is a session's last append among them, which its client may send again.
	Append Append `json:"append,omitzero"`
}

// Version is a state of a file.
type Version struct {
	Change  uint64               `json:"change"`
	Content fsapi.ContentVersion `json:"content"`
	Size    int64                `json:"size"`
}

// Time is Unix seconds and nanoseconds. The JSON of a time.Time does not cover all that a program can set.
type Time [2]int64

// TimeOf converts t.
func TimeOf(t time.Time) Time { return Time{t.Unix(), int64(t.Nanosecond())} }

// Time converts t back.
func (t Time) Time() time.Time { return time.Unix(t[0], t[1]) }

// Write is a range of a file with its bytes.
type Write struct {
	Off  int64  `json:"off"`
	Len  int64  `json:"len"`
	Data []byte `json:"-"` // Len bytes
}

// Append is the part of fsapi.AppliedWrites that places a repeated append.
type Append struct {
	Session fsapi.SessionID `json:"session"`
	Seq     uint64          `json:"seq"`
	Off     int64           `json:"off"`
}

// IsComplete reports whether f describes the whole content, without that of Base.
func (f *File) IsComplete() bool {
	covered := int64(0)
	for _, w := range f.Writes {
		if w.Off == covered {
			covered += w.Len
		}
	}
	return covered >= min(f.Base.Size, f.TruncateAt)
}

// Volume is the log of one volume's files. Not safe for concurrent use.
type Volume struct {
	dir  *Dir
	name string
}

// Volume returns the log of a volume. It does no I/O.
func (d *Dir) Volume(id fsapi.VolumeID) *Volume {
	return &Volume{d, fmt.Sprint(volumePrefix, uint64(id))}
}

// Replace makes the files that fill adds the whole log, atomically and durably. add keeps nothing of its argument. After an
// error, also one of fill, the previous log may remain.
func (v *Volume) Replace(fill func(add func(*File) error) error) error {
	return v.dir.replace(v.name, func(w io.Writer) error {
		return fill(func(f *File) error { return encodeFile(w, f) })
	})
}

// Append is Replace that keeps the files of the present log, which must exist. fill must add only other files.
func (v *Volume) Append(fill func(add func(*File) error) error) error {
	return v.Replace(func(add func(*File) error) error {
		if err := v.dir.read(v.name, func(r io.Reader) error { return decodeFiles(r, add) }); err != nil {
			return err
		}
		return fill(add)
	})
}

// Clear durably deletes what Replace has written.
func (v *Volume) Clear() error { return v.dir.remove(v.name) }

// Replay calls apply for each file in the volume's earlier logs, the newest log first, and then keep. If all
// that succeeds, it deletes those logs. A file that fails does not stop the others.
func (v *Volume) Replay(apply func(*File) error, keep func() error) error {
	if osfs.Exists(v.dir.FS, v.dir.path(v.name)) { // this process has closed the volume before
		if err := v.dir.setAside([]string{v.name}); err != nil {
			return err
		}
	}
	names, err := v.found()
	if err != nil || len(names) == 0 {
		return err
	}
	var replayed []string
	var failures []error
	for _, name := range slices.Backward(names) {
		if err := v.dir.read(name, func(r io.Reader) error { return decodeFiles(r, apply) }); err != nil {
			failures = append(failures, err)
			continue
		}
		replayed = append(replayed, name)
	}
	if err = keep(); err == nil {
		err = v.dir.remove(replayed...)
	}
	return errors.Join(append(failures, err)...)
}

// Discard deletes all logs of a volume that no longer exists.
func (v *Volume) Discard() error {
	names, err := v.found()
	if err != nil {
		return err
	}
	return v.dir.remove(append(names, v.name)...)
}

func (v *Volume) found() ([]string, error) { return v.dir.list(foundPrefix + v.name + ".") }

func encodeFile(w io.Writer, f *File) error {
	header, err := json.Marshal(f)
	if err != nil {
		return err
	}
	if err := writeRecord(w, header); err != nil {
		return err
	}
	for _, write := range f.Writes {
		if _, err := w.Write(write.Data); err != nil {
			return err
		}
	}
	return nil
}

// decodeFiles passes apply each file that it can read whole. It returns the first error of apply, unless the log is damaged.
func decodeFiles(r io.Reader, apply func(*File) error) (first error) {
	for {
		header, err := readRecord(r)
		if err == io.EOF { //nolint:errorlint // damage may wrap it
			return first
		}
		if err != nil {
			return err
		}
		f, err := decodeFile(header, r)
		if err != nil {
			return err
		}
		if err := apply(f); first == nil {
			first = err
		}
	}
}

func decodeFile(header []byte, data io.Reader) (f *File, err error) {
	f = new(File)
	if json.Unmarshal(header, f) != nil || f.TruncateAt < 0 || f.Dirty.Size < 0 || f.Dirty.Size > fsapi.MaxFileSize {
		return nil, fsapi.Errorf(fsapi.Corrupt, "it has an invalid record")
	}
	end := int64(0)
	for i := range f.Writes {
		w := &f.Writes[i]
		if w.Off < end || w.Len <= 0 || w.Len > f.Dirty.Size-w.Off {
			return nil, fsapi.Errorf(fsapi.Corrupt, "it has an invalid write to inode %d", f.Ino)
		}
		if w.Data, err = readBytes(data, w.Len); err != nil {
			return nil, err
		}
		end = w.Off + w.Len
	}
	return f, nil
}
