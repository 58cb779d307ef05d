package transfer

import (
	"context"
	"crypto/rand"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// An edit is a file that somebody created or changed in the destination, so that the source cannot give it back. A run
// that replaces one names it. If no trash keeps it, the run can rename it to a backup in the same directory, which has
// the same file system, quota and permissions.

// A backup's name ends in backupMark, the date, a hyphen, and backupIDLen random characters.
const (
	backupMark  = ".strake-replaced-"
	backupDate  = "20060102"
	backupIDLen = 6
)

func backupPath(p string) string {
	const maxName = 255
	dir, name := path.Split(p)
	suffix := backupMark + time.Now().Format(backupDate) + "-" + rand.Text()[:backupIDLen]
	if len(name)+len(suffix) > maxName {
		name = strings.ToValidUTF8(name[:maxName-len(suffix)], "")
	}
	return dir + name + suffix
}

func isBackup(name string) bool {
	i := strings.LastIndex(name, backupMark)
	return i >= 0 && len(name)-i == len(backupMark)+len(backupDate)+1+backupIDLen
}

// isNewer reports whether old was modified after e, beyond what the destination rounds or clamps.
func (r *Run) isNewer(e, old *Entry) bool {
	return old.Mtime.After(e.Mtime) && !r.can.closestTime(e.Mtime, old.Mtime)
}

// isEdit reports whether old, which e would replace, is an edit. imported is as for Journal.imported.
func (r *Run) isEdit(e, old *Entry, imported bool) bool {
	if r.o.Journal != nil {
		return !imported
	}
	return r.isNewer(e, old) || !r.o.LastRun.IsZero() && old.Ctime.After(r.o.LastRun)
}

// skipsNewer reports whether Options.Update leaves old alone.
func (r *Run) skipsNewer(e, old *Entry) bool {
	if !r.o.Update || old == nil || old.Type != fsapi.TypeRegular || e.Type != fsapi.TypeRegular || !r.isNewer(e, old) {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.edits.Skipped = append(r.edits.Skipped, old.Path)
	return true
}

// Edits lists what Copy did with the files that were created or changed in the destination. Each list is sorted.
type Edits struct {
	Replaced []string
	Backups  []string // the new paths of those among Replaced that no trash would have kept
	Skipped  []string // newer than their source, with Options.Update
}

// Edits returns the result of Copy.
func (r *Run) Edits() Edits {
	r.mu.Lock()
	defer r.mu.Unlock()
	sorted := func(list []string) []string { return slices.Sorted(slices.Values(list)) }
	return Edits{sorted(r.edits.Replaced), sorted(r.edits.Backups), sorted(r.edits.Skipped)}
}

// replaceEdit must be called before the edit at the path to is replaced. It returns the path to which that must be
// renamed first, or "".
func (r *Run) replaceEdit(ctx context.Context, to string) (backup string) {
	if r.o.Backup && !r.o.Dest.HasTrash(ctx, to) {
		backup = backupPath(to)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.edits.Replaced = append(r.edits.Replaced, to); backup != "" {
		r.edits.Backups = append(r.edits.Backups, backup)
	}
	return backup
}

// replaceEdits calls replaceEdit for the names whose content is about to change.
func (r *Run) replaceEdits(ctx context.Context, names []destName) {
	for i := range names {
		if n := &names[i]; n.edit && n.match != contentSame {
			n.backup = r.replaceEdit(ctx, n.to())
		}
	}
}

// vacateStep frees the path p. If a rename fails, the steps after it are abandoned, so the edit stays.
func vacateStep(p, backup string) Step {
	if backup == "" {
		return Step{Op: OpRemove, Path: p}
	}
	return Step{Op: OpRename, Path: p, Name: backup}
}
