package local

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Missing is the part of a deletion that had left the trash before its restore.
type Missing struct {
	Count int64
	Paths []string // at most maxReportedPaths
	Cause meta.EvictionCause
}

const (
	maxReportedPaths = 100
	// maxEvictionRecords bounds the records of a volume (see meta.Evicted), which count towards no quota.
	maxEvictionRecords = 50_000
)

var evictionCauses = map[meta.EvictionCause]string{
	meta.EvictedByRequest: "because the file was deleted from it under another name",
	meta.EvictedForSpace:  "to make room for a write",
	meta.EvictedByQuota:   "because later deletions exceeded a quota",
	meta.EvictedByAge:     "at the end of their time",
}

// explain adds what is missing to the error of a restore that brought nothing back.
func (m *Missing) explain(err error) error {
	if m.Count == 0 {
		return err
	}
	names := slices.Clone(m.Paths[:min(len(m.Paths), 5)])
	if rest := m.Count - int64(len(names)); rest > 0 && len(names) > 0 {
		names = append(names, fmt.Sprintf("and %d more", rest))
	}
	text := fmt.Sprintf("%d had already left the trash %s (%s): look in a snapshot, with strake versions", m.Count, evictionCauses[m.Cause], strings.Join(names, ", "))
	if fsapi.KindOf(err) == fsapi.NotExist {
		return fsapi.Errorf(fsapi.NotExist, "nothing was restored: %s", text)
	}
	return fsapi.Wrap(fsapi.KindOf(err), err, text)
}

// deletionSpan describes removals that a restore has asked for.
type deletionSpan struct {
	dir          fsapi.Ino // they were within it; 0: anywhere
	since, until int64     // of those that are known, in Unix nanoseconds; since 0: none are
	gap          time.Duration
	accepts      func(*meta.Removal) bool // nil: all
}

// noGap is the deletionSpan.gap that reaches all earlier removals.
const noGap = time.Duration(1<<63 - 1)

// extend reports whether a record continues the span, which then reaches back to it. Records must come newest first.
func (s *deletionSpan) extend(r *meta.Evicted) bool {
	oldest := r.Oldest.UnixNano()
	if oldest > s.until || s.since != 0 && s.since-r.Newest.UnixNano() > int64(s.gap) || s.accepts != nil && !s.accepts(&r.Removal) {
		return false
	}
	if s.since == 0 || oldest < s.since {
		s.since = oldest
	}
	return true
}

// findMissing returns what has left the trash of the spans. filter is as for TrashQuery.
func findMissing(ctx context.Context, fs *FS, spans []deletionSpan, filter func(*TrashEntry) bool) (m Missing, err error) {
	byDir := map[fsapi.Ino][]*deletionSpan{}
	for i := range spans {
		byDir[spans[i].dir] = append(byDir[spans[i].dir], &spans[i])
	}
	records, err := readEvictions(ctx, fs, func(r *meta.Evicted) bool {
		return byDir[0] != nil || slices.ContainsFunc(r.Dirs, func(dir fsapi.Ino) bool { return byDir[dir] != nil })
	})
	named := map[fsapi.Ino]bool{}
	for i := range records {
		r, wanted := &records[i], false
		for _, dir := range slices.Concat(r.Dirs, []fsapi.Ino{0}) {
			for _, s := range byDir[dir] {
				wanted = s.extend(r) || wanted
			}
		}
		if wanted {
			m.add(r, filter, named)
		}
	}
	slices.Sort(m.Paths)
	return m, err
}

// findEvictedPath returns what has left the trash of the last deletion at a path that it no longer has.
func findEvictedPath(ctx context.Context, fs *FS, q *Undelete) (m Missing, err error) {
	want := strings.Join(splitPath(q.Path), "/")
	isWanted := func(r *meta.Evicted, n meta.EvictedName) bool {
		return r.Dir+n.Name == want || q.Ino != 0 && n.Ino == q.Ino
	}
	records, err := readEvictions(ctx, fs, func(r *meta.Evicted) bool {
		r.Names = slices.DeleteFunc(r.Names, func(n meta.EvictedName) bool { return !isWanted(r, n) })
		return len(r.Names) > 0 && (q.DeletedBefore.IsZero() || r.Oldest.Before(q.DeletedBefore))
	})
	if len(records) > 0 {
		r := &records[0]
		r.Count, r.Names = 1, r.Names[:1]
		m.add(r, q.Filter, map[fsapi.Ino]bool{})
	}
	return m, err
}

func readEvictions(ctx context.Context, fs *FS, pick func(*meta.Evicted) bool) (list []meta.Evicted, err error) {
	err = fs.view(ctx, func(tx *meta.Tx) (err error) {
		list, err = meta.Evictions(tx, pick)
		return err
	})
	return list, err
}

// add counts a record, as far as filter accepts its entries. named has the inodes that were accepted before. The contents
// of such a directory are counted without their names, since the rights to them can no longer be checked.
func (m *Missing) add(r *meta.Evicted, filter func(*TrashEntry) bool, named map[fsapi.Ino]bool) {
	accepted := int64(0)
	for _, n := range r.Names {
		e := TrashEntry{
			Ino: n.Ino, Path: r.Dir + n.Name, Parent: r.Dirs[0], Name: n.Name, Deleted: r.Oldest, Removal: r.Removal,
			Attr: fsapi.Attr{Ino: n.Ino, Type: n.Type, Uid: n.Uid},
		}
		if filter != nil && !filter(&e) {
			continue
		}
		if accepted++; n.Type == fsapi.TypeDirectory {
			named[n.Ino] = true
		}
		if len(m.Paths) < maxReportedPaths {
			m.Paths = append(m.Paths, cleanPath(e.Path))
		}
	}
	if accepted == int64(len(r.Names)) || slices.ContainsFunc(r.Dirs, func(dir fsapi.Ino) bool { return named[dir] }) {
		accepted = r.Count
	}
	if m.Count == 0 {
		m.Cause = r.Cause
	}
	m.Count += accepted
}

// expireEvictions deletes the records of evictions that are old, or too many.
func (r *reclaimer) expireEvictions() error {
	if r.evictionRecords.Load() > maxEvictionRecords/4 {
		r.evictionRecords.Store(0)
		if err := meta.LimitEvictions(r.ctx, r.o.Meta, r.vol, maxEvictionRecords); err != nil {
			return err
		}
	}
	return meta.ExpireEvictions(r.ctx, r.o.Meta, r.vol)
}
