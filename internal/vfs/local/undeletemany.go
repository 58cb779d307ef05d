package local

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"path"
	"strings"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// This file restores several trees in one call. Each is restored as if alone (undelete.go). After a crash, those that were
// not begun are still a deletion in the trash, with the same id.

// UndeleteFailure is a tree that could not be restored.
type UndeleteFailure struct {
	Path string
	Err  error
}

// restoreDeletions restores q.IDs.
func (tr *trashRestorer) restoreDeletions(ctx context.Context, fs *FS, c *fsapi.Cred, q *Undelete) (Undeleted, error) {
	var trees []*TrashedTree
	since := map[*DeletionID]*TrashedTree{}
	err := scanDeletions(ctx, fs, q.IDs, &trashScan{}, func(id *DeletionID, t *TrashedTree) bool {
		ok := q.Filter == nil || q.Filter(&t.TrashEntry)
		if ok {
			trees, since[id] = append(trees, t), t
		}
		return ok
	})
	if err != nil {
		return Undeleted{}, err
	}
	var spans []deletionSpan
	for i := range q.IDs {
		id := &q.IDs[i]
		s := deletionSpan{dir: id.dir, since: id.first, until: cmp.Or(id.last, math.MaxInt64), gap: maxSelectionGap}
		if oldest := since[id]; oldest != nil {
			s.since = oldest.since
		}
		switch id.kind {
		case byNumber:
			s.until, s.gap, s.accepts = math.MaxInt64, noGap, func(r *meta.Removal) bool { return r.Deletion == id.value }
		case byCaller:
			s.accepts = func(r *meta.Removal) bool { return r.Deletion == 0 && callerOf(r) == id.value }
		case byInode:
			s.dir = fsapi.Ino(id.value)
		}
		spans = append(spans, s)
	}
	for _, t := range trees {
		if t.Attr.Type == fsapi.TypeDirectory {
			accepts := func(r *meta.Removal) bool { return r.Deletion == t.Deletion }
			spans = append(spans, deletionSpan{t.Ino, t.since, t.Deleted.UnixNano(), maxDeletionGap, accepts})
		}
	}
	return tr.restoreTrees(ctx, fs, c, q, trees, spans, errNoDeletion())
}

// restoreOwnContents is restoreContents for a caller with q.Filter. It restores only trees that the filter accepts.
func (tr *trashRestorer) restoreOwnContents(ctx context.Context, fs *FS, c *fsapi.Cred, q *Undelete, none error) (Undeleted, error) {
	dir, err := vfs.Walk(ctx, fs, fsapi.Root, q.Path, true)
	if err != nil || dir.Type != fsapi.TypeDirectory || q.To != "" {
		return Undeleted{}, none
	}
	span := deletionSpan{dir: dir.Ino, until: math.MaxInt64 - 1, gap: maxDeletionGap}
	if !q.DeletedBefore.IsZero() {
		span.until = q.DeletedBefore.UnixNano() - 1
	}
	var trees []*TrashedTree
	s := trashScan{until: span.until, within: dir.Ino}
	s.satisfied = func(at int64) bool { return exceedsGap(span.since, at) }
	s.grown = func(t *TrashedTree, _ *TrashEntry) { span.since = t.since }
	s.start = func(t *TrashedTree) bool {
		ok := !t.Replaced && !s.satisfied(t.since) && q.Filter(&t.TrashEntry)
		if ok {
			trees, span.since = append(trees, t), t.since
		}
		return ok
	}
	if err := s.run(ctx, fs); err != nil {
		return Undeleted{}, err
	}
	r, err := tr.restoreTrees(ctx, fs, c, q, trees, []deletionSpan{span}, none)
	r.Path = cleanPath(q.Path)
	return r, err
}

// restoreTrees restores each tree that it can. If that is none, it returns the first error, or else none.
func (tr *trashRestorer) restoreTrees(ctx context.Context, fs *FS, c *fsapi.Cred, q *Undelete, trees []*TrashedTree, spans []deletionSpan, none error) (sum Undeleted, err error) {
	if sum.Missing, err = findMissing(ctx, fs, spans, q.Filter); err != nil {
		return sum, err
	}
	ctx = context.WithoutCancel(ctx)
	for _, t := range trees {
		q.notBefore = t.since
		r, _, err := tr.restoreEntry(ctx, fs, c, q, &t.TrashEntry)
		if err != nil {
			if sum.Skipped += 1 + t.Entries; len(sum.Failed) < maxReportedPaths {
				sum.Failed = append(sum.Failed, UndeleteFailure{cleanPath(t.Path), err})
			}
			continue
		}
		if sum.Entries == 0 {
			sum.Path = r.Path
		}
		for !strings.HasPrefix(r.Path+"/", strings.TrimSuffix(sum.Path, "/")+"/") {
			sum.Path = path.Dir(sum.Path)
		}
		sum.Entries, sum.Skipped = sum.Entries+r.Entries, sum.Skipped+r.Skipped
	}
	if sum.Entries > 0 {
		return sum, nil
	}
	if len(sum.Failed) > 0 {
		none = sum.Failed[0].Err
	}
	return Undeleted{}, sum.Missing.explain(none)
}

// maxKeptBoth is how many names Undelete.KeepBoth tries.
const maxKeptBoth = 1000

// extension returns the end of a name for e that another name must keep, so that the same program opens the file.
func extension(e *TrashEntry, name string) string {
	ext := path.Ext(name)
	if e.Attr.Type == fsapi.TypeDirectory || ext == name || len(ext) > fsapi.MaxName/2 {
		return ""
	}
	return ext
}

// restoredName returns the n-th name, from 1, for an entry whose own is taken: "letter (restored 2).txt".
func restoredName(e *TrashEntry, n int) string {
	ext := extension(e, e.Name)
	stem, suffix := strings.TrimSuffix(e.Name, ext), " (restored)"+ext
	if n > 1 {
		suffix = fmt.Sprintf(" (restored %d)%s", n, ext)
	}
	if room := fsapi.MaxName - len(suffix); len(stem) > room {
		stem = strings.ToValidUTF8(stem[:room], "")
	}
	return stem + suffix
}
