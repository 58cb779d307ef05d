package offline

import (
	"cmp"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/namesake"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/vfs"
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

// lostPages has the ranges that the kernel has dropped because this FS refused them. All their files share one loss report,
// which shrinks as they are repaired. It is safe for concurrent use.
type lostPages struct {
	used atomic.Bool // spares writes the lock until the first loss

	reporting sync.Mutex // guards the three below; taken before mu
	report    string     // its path; "": there is none
	text      string
	reported  []*lostFile

	mu    sync.Mutex // guards files, and their ranges and dismissed
	files map[fsapi.Ino]*lostFile
}

type lostFile struct {
	path      string
	err       error // its line in the report
	ranges    vfs.Spans
	dismissed bool // the user has deleted its report
}

// RecordLoss records that the kernel has dropped cached bytes of a file, because writing them failed with cause. It waits
// for neither the server nor the disk.
func (fs *FS) RecordLoss(ino fsapi.Ino, off, n int64, cause error) {
	p := &fs.pages
	p.used.Store(true)
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.files[ino]
	if f == nil {
		// Another client's removal may have left a hard link. Only this mount's own has a last version.
		e := &entry{Ino: ino, Removed: true}
		if fs.locations.describe([]*entry{e}); e.Deleted && e.Lineage.Base != (vfs.FileVersion{}) {
			return
		}
		f = &lostFile{path: e.path()}
		f.err = fsapi.Errorf(fsapi.Lost, "%q lacks changes that were refused when the kernel wrote them back (%v): write it again", f.path, cause)
		if p.files == nil {
			p.files = map[fsapi.Ino]*lostFile{}
		}
		p.files[ino] = f
	}
	if len(f.ranges) == 0 || f.dismissed {
		fs.spool.log.Error("a file lacks changes that were refused when the kernel wrote them back", "path", f.path, "err", cause)
	}
	// A new value, since the deletion of an earlier report must not dismiss this loss.
	p.files[ino] = &lostFile{path: f.path, err: f.err, ranges: f.ranges.With(vfs.Span{Start: off, End: off + n - 1})}
	fs.session.Losses.SetGap(ino, f.err)
	chans.Wake(fs.spool.saveSoon)
}

// supersedeLoss notes that [off, end) of a file has been written, truncated or deleted, so that lost pages there no longer
// matter.
func (fs *FS) supersedeLoss(ino fsapi.Ino, off, end int64) {
	p := &fs.pages
	if !p.used.Load() || off >= end {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.files[ino]
	if f == nil {
		return
	}
	if f.ranges = f.ranges.Without(vfs.Span{Start: off, End: end - 1}); len(f.ranges) == 0 {
		delete(p.files, ino)
		fs.session.Losses.SetGap(ino, nil)
		chans.Wake(fs.spool.saveSoon)
	}
}

// CheckPages returns fsapi.Lost while files lack what RecordLoss was given, unless the user has deleted the report since.
func (fs *FS) CheckPages() error {
	fs.pages.updateReport(fs.spool.dir)
	if paths := fs.pages.paths(); len(paths) > 0 {
		return fsapi.Errorf(fsapi.Lost, "changes of %s were refused when the kernel wrote them back: write these files again", someOf(paths))
	}
	return nil
}

// list returns the files that are not dismissed, ordered by path.
func (p *lostPages) list() []*lostFile {
	p.mu.Lock()
	defer p.mu.Unlock()
	files := slices.SortedFunc(maps.Values(p.files), func(a, b *lostFile) int { return cmp.Compare(a.path, b.path) })
	return slices.DeleteFunc(files, func(f *lostFile) bool { return f.dismissed })
}

func (p *lostPages) paths() (paths []string) {
	for _, f := range p.list() {
		paths = addNamed(paths, f.path)
	}
	return paths
}

// updateReport writes or deletes the report. After a failure the next call tries again.
func (p *lostPages) updateReport(d Dir) {
	if d == "" || !p.used.Load() {
		return
	}
	p.reporting.Lock()
	defer p.reporting.Unlock()
	if _, err := os.Stat(p.report); p.report != "" && osfs.Absent(err) {
		p.dismiss(p.reported)
		p.report, p.text, p.reported = "", "", nil
	}
	files := p.list()
	var lines strings.Builder
	for _, f := range files {
		fmt.Fprintln(&lines, f.err)
	}
	text := lines.String()
	switch {
	case text == p.text:
	case text == "":
		if os.Remove(p.report) != nil {
			return
		}
		p.report = ""
	default:
		path := cmp.Or(p.report, d.newLossReport())
		f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
		if err != nil {
			return
		}
		d.fillReport(f, text)
		p.report = path
	}
	p.reported, p.text = files, text
}

func (p *lostPages) dismiss(files []*lostFile) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, f := range files {
		f.dismissed = true
	}
}
