package meta

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file keeps the defragmentation queue: one FragmentMark for each region of a file that may need it. A survey is a
// one-time scan that adds missing marks.

const (
	// RegionBytes is the size of the aligned part of a file that one FragmentMark stands for.
	RegionBytes = 64 << 20
	// SmallExtentBytes is the length in bytes below which an extent counts as a fragment.
	SmallExtentBytes = 64 << 10

	// Marks are stored as settings, because an older release refuses to drop a data key while the metadata has a table
	// that it does not know.
	markPrefix  = "defrag/"
	markKeyLen  = 1 + len(markPrefix) + 4 + 8 + 8
	markVersion = 1

	markInterval   = 10 * time.Second // minimum time between writes of one mark
	maxCachedMarks = 4096
)

// Region identifies the RegionBytes of a file that start at Off.
type Region struct {
	Volume fsapi.VolumeID
	Ino    fsapi.Ino
	Off    int64
}

// FragmentMark queues a region for defragmentation: it may have small extents or partly dead chunks. The transaction
// that fragments a region writes the mark, so that upkeep need not search (bounded cost, D20). A mark is only a hint.
type FragmentMark struct {
	Region
	FirstChange    time.Time // oldest change that upkeep has not examined
	LastChange     time.Time // latest change, up to ten seconds early
	PostponedUntil time.Time // upkeep has postponed the region until then; zero if it has not
}

func (r Region) key() []byte {
	return be64(be64(be32(namedKey(tabSetting, markPrefix), uint32(r.Volume)), uint64(r.Ino)), uint64(r.Off))
}

func regionOf(vol fsapi.VolumeID, ino fsapi.Ino, off int64) Region {
	return Region{vol, ino, off - off%RegionBytes}
}

func isMarkKey(k []byte) bool {
	return len(k) == markKeyLen && k[0] == tabSetting && string(k[1:1+len(markPrefix)]) == markPrefix
}

func putMark(w kv.Tx, m *FragmentMark) {
	w.Put(m.key(), putOptionalTime(putTime(putTime([]byte{markVersion}, 0, m.FirstChange), 0, m.LastChange), m.PostponedUntil))
}

// decodeMark treats an undecodable value as a very old mark. REQUIRES isMarkKey(k).
func decodeMark(k, v []byte) FragmentMark {
	at := len(markPrefix) // keyVolume and keyIno skip one byte
	r := Region{keyVolume(k[at:]), keyIno(k[at:]), int64(keyU64(k, at+inoKeyLen))}
	d := decoder{b: v}
	version := d.byte()
	m := FragmentMark{Region: r, FirstChange: d.time(0), LastChange: d.time(0), PostponedUntil: d.optionalTime()}
	if version != markVersion || !d.done() {
		return FragmentMark{Region: r, FirstChange: timeOf(0), LastChange: timeOf(0)}
	}
	return m
}

// markCache remembers the marks that were just written, so that a busy file does not write its
// mark with every fsync. Safe for concurrent use.
type markCache struct {
	mu sync.Mutex
	at map[Region]time.Time // guarded by mu
}

func (c *markCache) has(r Region, now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	at, ok := c.at[r]
	return ok && now.Sub(at) < markInterval
}

func (c *markCache) add(list []FragmentMark) {
	if len(list) == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.at == nil || len(c.at) >= maxCachedMarks {
		c.at = map[Region]time.Time{}
	}
	for i := range list {
		c.at[list[i].Region] = list[i].LastChange
	}
}

func (c *markCache) forget(r Region) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.at, r)
}

// markFragmented writes the mark of the region that contains off. It never conflicts.
func (tx *Tx) markFragmented(ino fsapi.Ino, off int64) error {
	r := regionOf(tx.vol, ino, off)
	if r == tx.lastMarked {
		return nil
	}
	tx.lastMarked = r
	now := tx.s.now()
	if tx.s.fragmentMarks.has(r, now) {
		return nil
	}
	m, key := FragmentMark{Region: r, FirstChange: now, LastChange: now}, r.key()
	v, ok, err := tx.peek.Get(key)
	if err != nil {
		return err
	}
	if ok {
		if old := decodeMark(key, v); old.PostponedUntil.IsZero() {
			m.FirstChange = old.FirstChange
		}
	}
	putMark(tx.w, &m)
	tx.fragmentMarks = append(tx.fragmentMarks, m)
	return nil
}

func isPartial(e *fsapi.Extent) bool {
	return e.Kind == fsapi.ExtentData && e.Len < int64(e.ChunkLen)
}

func isSmall(e *fsapi.Extent) bool { return e.Kind == fsapi.ExtentData && e.Len < SmallExtentBytes }

// splitsChunk reports whether cutting [off, end) out of some extents may leave a part of a chunk.
func splitsChunk(existing []fsapi.Extent, off, end int64) bool {
	return slices.ContainsFunc(existing, func(e fsapi.Extent) bool {
		return isPartial(&e) || e.Kind == fsapi.ExtentData && (e.Off < off || e.End() > end)
	})
}

// markReplaced marks the regions that replacing olds with ext in [off, end) fragments. A file written in one piece is
// not marked, even though its last chunk is small.
func (tx *Tx) markReplaced(ino fsapi.Ino, existing []fsapi.Extent, off, end int64, ext []fsapi.Extent) error {
	if splitsChunk(existing, off, end) {
		if err := tx.markFragmented(ino, max(off-1, 0)); err != nil {
			return err
		}
		if err := tx.markFragmented(ino, end); err != nil {
			return err
		}
	}
	for i := range ext {
		e := &ext[i]
		if isPartial(e) || isSmall(e) && e.Off > 0 && (i == 0 || isSmall(&ext[i-1])) {
			if err := tx.markFragmented(ino, e.Off); err != nil {
				return err
			}
		}
	}
	return nil
}

// FragmentMarks lists up to limit marks that follow a region, in order. The zero Region starts.
func (s *Store) FragmentMarks(ctx context.Context, from Region, limit int) (list []FragmentMark, err error) {
	err = s.engine.View(ctx, func(r kv.Reader) error {
		return r.Scan(append(from.key(), 0), prefixEnd(nil, namedKey(tabSetting, markPrefix)), func(k, v []byte) (bool, error) {
			if isMarkKey(k) {
				list = append(list, decodeMark(k, v))
			}
			return len(list) < limit, nil
		})
	})
	return list, err
}

// FinishFragmentMark deletes the mark of an examined region or, with keep, postpones it until next. A mark that was rewritten
// since it was listed stays due.
func (s *Store) FinishFragmentMark(ctx context.Context, was FragmentMark, keep bool, next time.Time) error {
	defer s.fragmentMarks.forget(was.Region)
	return s.update(ctx, kv.UpdateOptions{}, func(w kv.Tx) error {
		key := was.key()
		v, ok, err := w.Get(key)
		if err != nil || !ok {
			return err
		}
		m := decodeMark(key, v)
		m.FirstChange = s.now()
		switch {
		case !m.LastChange.Equal(was.LastChange):
		case keep:
			m.PostponedUntil = next
		default:
			w.Delete(key)
			return nil
		}
		putMark(w, &m)
		return nil
	})
}

// surveySetting names the setting with the resume key of a volume's survey. An empty value means that the survey is complete.
func surveySetting(vol fsapi.VolumeID) string { return fmt.Sprint("defrag.survey.", uint32(vol)) }

// SurveyFragments marks the fragmented regions among the next limit extents of a volume, and reports whether more
// remain. It covers data written without marks, by an older release or by replication. After the last extent it does
// nothing. Calls must not overlap.
func (s *Store) SurveyFragments(ctx context.Context, vol fsapi.VolumeID, limit int) (more bool, err error) {
	key, prefix := namedKey(tabSetting, surveySetting(vol)), volKey(nil, tabExtent, vol)
	var found []Region
	var next []byte
	ended := false
	err = s.engine.View(ctx, func(r kv.Reader) error {
		from, ok, err := r.Get(key)
		if ended = ok && len(from) == 0; err != nil || ended {
			return err
		}
		if !bytes.HasPrefix(from, prefix) {
			from = prefix
		}
		found, next, err = surveyPage(r, bytes.Clone(from), prefixEnd(nil, prefix), limit)
		return err
	})
	if err != nil || ended {
		return false, err
	}
	return next != nil, s.update(ctx, kv.UpdateOptions{}, func(w kv.Tx) error {
		now := s.now()
		for _, r := range found {
			_, ok, err := w.Peek(r.key())
			if err != nil {
				return err
			}
			if !ok {
				putMark(w, &FragmentMark{Region: r, FirstChange: now, LastChange: now})
			}
		}
		w.Put(key, next)
		return nil
	})
}

// surveyPage finds the regions that have a partial chunk or two adjacent small extents.
func surveyPage(r kv.Reader, from, to []byte, limit int) (found []Region, next []byte, err error) {
	var smallIno fsapi.Ino
	var smallEnd int64
	err = r.Scan(from, to, func(k, v []byte) (bool, error) {
		if limit--; limit < 0 {
			next = bytes.Clone(k)
			return false, nil
		}
		e, damage := decodeExtent(k, v)
		if damage != nil {
			return true, nil // fsck reports it
		}
		ino := keyIno(k)
		if isPartial(&e) || isSmall(&e) && ino == smallIno && e.Off == smallEnd {
			if at := regionOf(keyVolume(k), ino, e.Off); len(found) == 0 || found[len(found)-1] != at {
				found = append(found, at)
			}
		}
		if isSmall(&e) {
			smallIno, smallEnd = ino, e.End()
		}
		return true, nil
	})
	return found, next, err
}

// RestartFragmentSurvey makes SurveyFragments begin again.
func (s *Store) RestartFragmentSurvey(ctx context.Context, vol fsapi.VolumeID) error {
	return s.DeleteSetting(ctx, surveySetting(vol))
}
