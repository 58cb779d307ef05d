package offline

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/vfs"
)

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
	switch text {
	case p.text:
	case "":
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
