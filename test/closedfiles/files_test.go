//go:build linux

package closedfiles

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"time"
)

// The owner of the sources, who also runs some of the programs.
const userID, groupID = 1234, 2345

// file is a regular file or a symbolic link that a program writes.
type file struct {
	path  string // relative to the job's directories
	mode  fs.FileMode
	mtime time.Time
	data  []byte // or the target of a link
	old   []byte // what the destination holds before; nil if it does not exist
}

// fileName matches the base name of a file, which is unique in its job.
var fileName = regexp.MustCompile(`file-\d\d`)

func (f *file) name() string { return filepath.Base(f.path) }

func pick[T any](rng *rand.Rand, from ...T) T { return from[rng.IntN(len(from))] }

func randomBytes(rng *rand.Rand, size int) []byte {
	b := make([]byte, 0, size+8)
	for len(b) < size {
		b = binary.LittleEndian.AppendUint64(b, rng.Uint64())
	}
	return b[:size]
}

// drawTree returns files for a program that copies. Some go into the existing destination, where one replaces a file. The
// others go into new directories, where a mount defers its changes. With large, one file is too large for the server's journal.
func drawTree(rng *rand.Rand, large bool) (files []*file) {
	dirs := []string{"", "", pick(rng, "early", "late"), "photos", "photos", "photos/2019"}
	for i := range 12 {
		files = append(files, &file{
			path:  filepath.Join(dirs[i%len(dirs)], fmt.Sprintf("file-%02d", i)),
			mode:  pick[fs.FileMode](rng, 0o644, 0o600, 0o750, 0o444),
			mtime: time.Unix(1_500_000_000+rng.Int64N(1e8), 0),
			data:  randomBytes(rng, pick(rng, 0, 100, 3000, 20_000, 20_000, 70_000, 300_000)),
		})
	}
	if large {
		pick(rng, files[:9]...).data = randomBytes(rng, 2<<20+rng.IntN(2<<20))
	}
	files[0].mode, files[0].old = 0o640, randomBytes(rng, pick(rng, 500, 100_000))
	files[9].mode, files[9].data = fs.ModeSymlink|0o777, []byte("elsewhere")
	return files
}

// drawDocuments returns files for an editor.
func drawDocuments(rng *rand.Rand) (files []*file) {
	for i := range 4 {
		var text []byte
		for range pick(rng, 3, 300, 2000) {
			text = fmt.Appendf(text, "%x\n", randomBytes(rng, 32))
		}
		files = append(files, &file{
			path: fmt.Sprintf("file-%02d", i), mode: pick[fs.FileMode](rng, 0o644, 0o600),
			old: append([]byte("old\n"), text...), data: append([]byte("new\n"), text...),
		})
	}
	return files
}

// makeDirs is os.MkdirAll for directories of the user.
func makeDirs(dir string) error {
	if _, err := os.Stat(dir); err == nil {
		return nil
	}
	if err := makeDirs(filepath.Dir(dir)); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return os.Chown(dir, userID, groupID)
}

// create writes the file below dir, with the given content.
func (f *file) create(dir string, data []byte) error {
	path := filepath.Join(dir, f.path)
	if err := makeDirs(filepath.Dir(path)); err != nil {
		return err
	}
	if f.mode.IsRegular() {
		if err := os.WriteFile(path, data, f.mode); err != nil {
			return err
		}
		if err := os.Chtimes(path, f.mtime, f.mtime); err != nil {
			return err
		}
	} else if err := os.Symlink(string(data), path); err != nil {
		return err
	}
	return os.Lchown(path, userID, groupID)
}

// checkContent returns an error unless the file or link at path holds want.
func checkContent(path string, want []byte) error {
	target, err := os.Readlink(path)
	got := []byte(target)
	if err != nil {
		got, err = os.ReadFile(path)
	}
	if err != nil {
		return err
	}
	if !bytes.Equal(got, want) {
		return fmt.Errorf("wrong content: %d bytes, of which %d are zero; want %d", len(got), bytes.Count(got, []byte{0}), len(want))
	}
	return nil
}
