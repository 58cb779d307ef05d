package offline

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/namesake"
	"github.com/strakefs/strake/internal/core/osfs"
)

// This file has what a Dir keeps for the user: loss reports, and the files that the server has refused. The first
// quoted string in a line of a report is the path of a file.

const lossPrefix = "lost-"

// maxNamed bounds the paths in each list of a status, or in an error.
const maxNamed = 100

// newLossReport returns an unused path for a loss report.
func (d Dir) newLossReport() string {
	return d.join(lossPrefix + time.Now().UTC().Format(stampLayout) + ".txt")
}

// reportLoss appends lines to the loss report of a batch. It fails only if the report cannot be created: on a full
// disk the report stays empty, which still shows in the status and must not hold the delivery up.
func (d Dir) reportLoss(b *batch, lines string) error {
	f, err := os.OpenFile(d.join(lossPrefix+b.stamp()+".txt"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return fsapi.Wrap(fsapi.IO, err, "write a loss report")
	}
	d.fillReport(f, lines)
	return nil
}

// fillReport writes to a report as far as the disk allows, and closes it.
func (d Dir) fillReport(f *os.File, lines string) {
	_, _ = f.WriteString(lines)
	_ = f.Sync()
	_ = f.Close()
	_ = osfs.OS{}.SyncDir(string(d))
}

// lossReports returns the paths of the loss reports.
func (d Dir) lossReports() (paths []string) {
	entries, _ := os.ReadDir(string(d)) // spool.load reports a directory that cannot be read
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), lossPrefix) {
			paths = append(paths, d.join(e.Name()))
		}
	}
	return paths
}

// refusedFiles returns the paths of the files that setAside has saved. A directory that cannot be listed stands in
// for its files, so that the status does not call everything saved.
func (d Dir) refusedFiles() (paths []string) {
	_ = filepath.WalkDir(d.join(refusedName), func(path string, e fs.DirEntry, err error) error { // it returns no error
		if err != nil && !osfs.Absent(err) || err == nil && !e.IsDir() {
			paths = append(paths, path)
		}
		return nil
	})
	return paths
}

// lossStatus returns the reports and the refused files.
func (d Dir) lossStatus() api.OfflineStatus {
	s := api.OfflineStatus{Lost: d.lossReports(), Refused: d.refusedFiles()}
	for _, report := range s.Lost {
		text, _ := os.ReadFile(report) // the status still names the report
		for line := range strings.Lines(string(text)) {
			quoted, _ := strconv.QuotedPrefix(line[max(strings.IndexByte(line, '"'), 0):])
			if path, err := strconv.Unquote(quoted); err == nil {
				s.LostFiles = addNamed(s.LostFiles, path)
			}
		}
	}
	return s
}

func addNamed(paths []string, path string) []string {
	if len(paths) >= maxNamed || slices.Contains(paths, path) {
		return paths
	}
	return append(paths, path)
}

// setAside writes the data of an undeliverable entry, unencrypted, into the directory refusedName. The file keeps its
// path there if it can.
func (d Dir) setAside(b *batch, e *entry) error {
	top, name := filepath.Join(d.join(refusedName), b.stamp()), filepath.Base(e.name())
	if e.needsServer() || e.Damaged {
		name = namesake.Mark(name, partialMark)
	}
	if path := filepath.Join(e.Path...); filepath.IsLocal(path) && !e.Deleted && !e.Removed {
		if e.storePlain(filepath.Join(top, filepath.Dir(path), name), os.O_EXCL) == nil {
			return nil
		}
	}
	return e.storePlain(filepath.Join(fmt.Sprint(top, "-", uint64(e.Ino)), name), os.O_TRUNC)
}

// storePlain writes the entry's version of its file to the local disk. flag says what to do if name exists.
func (e *entry) storePlain(name string, flag int) (err error) {
	if err := osfs.MkdirSynced(osfs.OS{}, filepath.Dir(name), 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|flag, 0o600)
	if err != nil {
		return err
	}
	defer func() {
		_ = f.Close() // Sync reports a failure
		if err != nil {
			_ = os.Remove(name) // the spool still has it
		}
	}()
	for _, w := range append(writes{{Data: e.Base}}, e.writes...) {
		if w.Size != nil {
			err = f.Truncate(*w.Size)
		} else {
			_, err = f.WriteAt(w.Data, w.Off)
		}
		if err != nil {
			return err
		}
	}
	_ = os.Chtimes(name, e.Atime, e.Mtime) // the content matters
	if err := f.Sync(); err != nil {
		return err
	}
	return osfs.OS{}.SyncDir(filepath.Dir(name))
}

// removeEmptyDirs removes the directories of a tree from which the user has taken all files.
func removeEmptyDirs(dir string) {
	entries, _ := os.ReadDir(dir) // on failure they stay
	for _, e := range entries {
		if e.IsDir() {
			removeEmptyDirs(filepath.Join(dir, e.Name()))
		}
	}
	_ = os.Remove(dir)
}
