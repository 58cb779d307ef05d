package meta

import (
	"bytes"
	"math"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A file's extents never overlap. Each is keyed by its end offset, so that a forward scan finds the one that covers an offset, and
// each data extent holds one reference on its chunk. tx.r reads with conflict detection ("tracked"), tx.peek without.

func putLoc(b []byte, l fsapi.Location) []byte {
	return putUint(putUint(append(b, l.Segment[:]...), uint64(l.Offset)), uint64(l.Length))
}

func (d *decoder) loc() (l fsapi.Location) {
	copy(l.Segment[:], d.take(len(l.Segment)))
	l.Offset, l.Length = d.u32(), d.u32()
	return l
}

// appendExtent writes an extent's value; its end is in the key.
func appendExtent(b []byte, e *fsapi.Extent) []byte {
	b = putUint(append(b, byte(e.Kind)), uint64(e.Len))
	switch e.Kind {
	case fsapi.ExtentData:
		b = putUint(putUint(append(b, e.Chunk[:]...), uint64(e.ChunkOff)), uint64(e.ChunkLen))
		b = putLoc(b, e.Loc)
	case fsapi.ExtentInline:
		b = putUint(putUint(append(b, e.Chunk[:]...), uint64(e.ChunkOff)), uint64(e.ChunkLen))
		b = append(b, e.Inline...)
	}
	return b
}

const extentKeyLen = inoKeyLen + 8

// decodeExtent reads an extent; Inline aliases v.
func decodeExtent(key, v []byte) (fsapi.Extent, error) {
	var e fsapi.Extent
	if len(key) != extentKeyLen {
		return e, corrupt(key, "bad key")
	}
	end := keyU64(key, inoKeyLen)
	d := decoder{b: v}
	e.Kind = fsapi.ExtentKind(d.byte())
	e.Len = d.size()
	switch e.Kind {
	case fsapi.ExtentData, fsapi.ExtentInline:
		copy(e.Chunk[:], d.take(len(e.Chunk)))
		e.ChunkOff, e.ChunkLen = d.u32(), d.u32()
		if int64(e.ChunkOff)+e.Len > int64(e.ChunkLen) {
			return e, corrupt(key, "extent beyond its chunk")
		}
		if e.Kind == fsapi.ExtentInline {
			e.Inline = d.rest()
		} else {
			e.Loc = d.loc()
		}
	case fsapi.ExtentUnwritten:
	default:
		return e, corrupt(key, "unknown kind of extent")
	}
	if !d.done() || e.Len == 0 || end > fsapi.MaxFileSize || e.Len > int64(end) {
		return e, corrupt(key, "bad extent")
	}
	e.Off = int64(end) - e.Len
	return e, nil
}

// sliceExtent returns the part [off, end) of e. The range must be within e.
func sliceExtent(e fsapi.Extent, off, end int64) fsapi.Extent {
	if e.Kind != fsapi.ExtentUnwritten {
		e.ChunkOff += uint32(off - e.Off)
	}
	e.Off, e.Len = off, end-off
	return e
}

// scanExtents calls fn for the extents that overlap [off, end), ascending. Inline is valid only during the call. Every
// change of extents also writes the inode, so a transaction that tracks the inode may pass tx.peek.
func (tx *Tx) scanExtents(r kv.Reader, ino fsapi.Ino, off, end int64, fn func(e *fsapi.Extent) (bool, error)) error {
	tx.key = extentKey(tx.key, tx.vol, ino, off+1)
	tx.end = inoKey(tx.end, tabExtent, tx.vol, ino)
	tx.end = prefixEnd(nil, tx.end)
	return r.Scan(tx.key, tx.end, func(k, v []byte) (bool, error) {
		e, err := decodeExtent(k, v)
		if err != nil || e.Off >= end {
			return false, err
		}
		more, err := fn(&e)
		// Stop at the extent that reaches end. Advancing would step over every older version of its key in the memtable.
		return more && e.End() < end, err
	})
}

func checkRange(off, end int64) error {
	if off < 0 || end < off || end > fsapi.MaxFileSize {
		return fsapi.Errorf(fsapi.FileTooBig, "range %d to %d is not within 0 to %d", off, end, int64(fsapi.MaxFileSize))
	}
	return nil
}

// Extents returns up to limit extents that overlap [off, end), ascending and untrimmed. The caller owns the result.
func (tx *Tx) Extents(ino fsapi.Ino, off, end int64, limit int) ([]fsapi.Extent, error) {
	if limit <= 0 || off < 0 || end <= off {
		return nil, nil
	}
	var list []fsapi.Extent
	err := tx.scanExtents(tx.r, ino, off, end, func(e *fsapi.Extent) (bool, error) {
		list = append(list, *e)
		list[len(list)-1].Inline = bytes.Clone(e.Inline)
		return len(list) < limit, nil
	})
	return list, err
}

// collectExtents returns up to limit (0 for no limit) extents that overlap [off, end), and whether those are all. The
// next call overwrites the list.
func (tx *Tx) collectExtents(ino fsapi.Ino, off, end int64, limit int) (list []fsapi.Extent, all bool, err error) {
	return collectExtentsFrom(tx, tx.peek, ino, off, end, limit)
}

func collectExtentsFrom(tx *Tx, r kv.Reader, ino fsapi.Ino, off, end int64, limit int) (list []fsapi.Extent, all bool, err error) {
	list, all = tx.extentBuf[:0], true
	err = tx.scanExtents(r, ino, off, end, func(e *fsapi.Extent) (bool, error) {
		if limit > 0 && len(list) == limit {
			all = false
			return false, nil
		}
		list = append(list, *e)
		list[len(list)-1].Inline = bytes.Clone(e.Inline)
		return true, nil
	})
	tx.extentBuf = list
	return list, all, err
}

// extentsAfter collects up to limit extents that end above off.
func (tx *Tx) extentsAfter(ino fsapi.Ino, off int64, limit int) ([]fsapi.Extent, bool, error) {
	return tx.collectExtents(ino, off, math.MaxInt64, limit)
}

// cutExtents removes [off, end) from olds, keeps the parts outside it, adjusts reference counts and returns the bytes removed.
func (tx *Tx) cutExtents(ino fsapi.Ino, existing []fsapi.Extent, off, end int64) (removed int64) {
	for i := range existing {
		e := &existing[i]
		refs := int64(-1)
		removed += min(e.End(), end) - max(e.Off, off)
		if e.Off < off {
			left := sliceExtent(*e, e.Off, off)
			tx.putExtent(ino, &left)
			refs++
		}
		if e.End() > end {
			right := sliceExtent(*e, end, e.End())
			tx.putExtent(ino, &right)
			refs++
		} else {
			tx.key = extentKey(tx.key, tx.vol, ino, e.End())
			tx.w.Delete(tx.key)
		}
		tx.addChunkRefs(e, refs)
	}
	return removed
}

func (tx *Tx) putExtent(ino fsapi.Ino, e *fsapi.Extent) {
	tx.extentEnds.raise(ino, e.End())
	tx.key = extentKey(tx.key, tx.vol, ino, e.End())
	tx.val = appendExtent(tx.val[:0], e)
	tx.w.Put(tx.key, tx.val)
}

// SetExtents replaces the range [off, end) of a file with ext, which must be ascending, disjoint and within the range;
// gaps become holes. It splits extents at the edges, so that extents never overlap, and updates reference counts,
// usage, in.Used and in.Change. The caller updates in.Size and the times.
//
// It returns fsapi.Quota, or Conflict if a chunk has no record: it was swept after deduplication found it, and must be stored
// again. One transaction can replace about 200,000 extents (kv.MaxBatchBytes); split larger ranges at extent boundaries.
func (tx *Tx) SetExtents(in *Inode, off, end int64, ext []fsapi.Extent) error {
	return SetExtentRanges(tx, in, []ExtentRange{{off, end, ext}})
}

// ExtentRange is the range [Off, End) of a file and the extents that replace it.
type ExtentRange struct {
	Off, End int64
	Extents  []fsapi.Extent
}

// SetExtentRanges is SetExtents for several ranges, and stores the inode once. If they ascend, the engine finds all
// extents that they replace in one pass. After an error the transaction must fail.
func SetExtentRanges(tx *Tx, in *Inode, ranges []ExtentRange) error {
	if len(ranges) == 0 {
		return nil
	}
	if err := tx.checkWritable(); err != nil {
		return err
	}
	copies, grown := copyCheck{tx: tx, in: in}, int64(0)
	for i, r := range ranges {
		added, err := checkExtents(in, r.Off, r.End, r.Extents)
		if err == nil && i == 0 {
			err = tx.CheckMutable(in)
		}
		if err != nil {
			return err
		}
		existing, err := tx.overlappingExtents(in, in.Used+grown, r.Off, r.End)
		if err != nil {
			return err
		}
		grown += added
		for i := range existing {
			grown -= min(existing[i].End(), r.End) - max(existing[i].Off, r.Off)
		}
		if err := tx.acct.checkGrowthQuota(in, grown); err != nil {
			return err
		}
		tx.cutExtents(in.Ino, existing, r.Off, r.End)
		if err := tx.markReplaced(in.Ino, existing, r.Off, r.End, r.Extents); err != nil {
			return err
		}
		if err := tx.addExtents(&copies, r.Extents); err != nil {
			return err
		}
	}
	return tx.addUsed(in, grown)
}

// addExtents adds extents to the file copies.in, and checks that their chunks have enough copies.
func (tx *Tx) addExtents(copies *copyCheck, ext []fsapi.Extent) error {
	for i := range ext {
		c, err := tx.addExtent(copies.in.Ino, ext[i])
		if err == nil {
			err = copies.checkChunk(&c)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// overlappingExtents returns the extents that overlap [off, end), of a file whose extents have used bytes. It avoids the
// scan for an append.
func (tx *Tx) overlappingExtents(in *Inode, used, off, end int64) ([]fsapi.Extent, error) {
	if used == 0 {
		return nil, nil
	}
	if above, err := tx.isBeyondExtents(in, off); above || err != nil {
		return nil, err
	}
	existing, _, err := tx.collectExtents(in.Ino, off, end, 0)
	return existing, err
}

// checkExtents validates the arguments of SetExtents and returns the total length of ext.
func checkExtents(in *Inode, off, end int64, ext []fsapi.Extent) (covered int64, err error) {
	if in.Type != fsapi.TypeRegular {
		return 0, fsapi.Errorf(fsapi.Invalid, "inode %d is not a regular file and has no extents", in.Ino)
	}
	if err := checkRange(off, end); err != nil {
		return 0, err
	}
	at := off
	for i := range ext {
		e := &ext[i]
		switch {
		case e.Len <= 0 || e.Off < at || e.End() > end:
			return 0, fsapi.Errorf(fsapi.Invalid, "extent %d to %d is out of order or not within %d to %d", e.Off, e.End(), off, end)
		case e.Kind == fsapi.ExtentInline && (len(e.Inline) == 0 || int64(e.ChunkOff)+e.Len > int64(e.ChunkLen)):
			return 0, fsapi.Errorf(fsapi.Invalid, "inline extent at %d is longer than its bytes", e.Off)
		case e.Kind < fsapi.ExtentData || e.Kind > fsapi.ExtentUnwritten:
			return 0, fsapi.Errorf(fsapi.Invalid, "%d is not a kind of extent", e.Kind)
		}
		at = e.End()
		covered += e.Len
	}
	return covered, nil
}

// addExtent writes a new extent with its chunk's current location, references the chunk and returns it.
func (tx *Tx) addExtent(ino fsapi.Ino, e fsapi.Extent) (c fsapi.Chunk, err error) {
	if e.Kind == fsapi.ExtentData {
		var ok bool
		switch c, ok, err = tx.readChunk(&e.Chunk); {
		case err != nil:
			return c, err
		case !ok:
			return c, fsapi.Errorf(fsapi.Conflict, "chunk %s is not recorded; store it again", e.Chunk)
		case int64(e.ChunkOff)+e.Len > int64(c.Len):
			return c, fsapi.Errorf(fsapi.Invalid, "extent at %d reaches beyond chunk %s of %d bytes", e.Off, e.Chunk, c.Len)
		}
		e.ChunkLen, e.Loc = c.Len, c.Loc
		tx.addChunkRefs(&e, 1)
	}
	tx.putExtent(ino, &e)
	return c, nil
}

// addUsed adds bytes to in.Used and to the usage counters, and stores in.
func (tx *Tx) addUsed(in *Inode, bytes int64) error {
	in.Used += bytes
	in.Change++
	tx.putInode(in)
	tx.acct.chargeVolume(bytes, 0)
	if in.Flags&Trashed != 0 {
		tx.observer.trashed, tx.observer.trashBytes = true, tx.observer.trashBytes+bytes
	}
	if in.Nlink == 0 {
		return nil
	}
	return tx.acct.chargeDir(in.Parent, bytes, 0)
}

// TruncateExtents removes up to limit extents beyond size, from the end of the file. It returns the offset above which
// none remain, which equals size when it is done. It updates Used, Change and usage; the caller updates in.Size.
func (tx *Tx) TruncateExtents(in *Inode, size int64, limit int) (int64, error) {
	return ContinueTruncation(tx, in, size, fsapi.MaxFileSize, limit)
}

// ContinueTruncation is TruncateExtents for the extents that end at or before ceiling, the result of the previous step.
// Above that, every step would pass over the engine's tombstones of all earlier ones.
func ContinueTruncation(tx *Tx, in *Inode, size, ceiling int64, limit int) (int64, error) {
	if err := tx.checkWritable(); err != nil {
		return 0, err
	}
	if err := checkRange(size, size); err != nil {
		return 0, err
	}
	if err := tx.CheckMutable(in); err != nil {
		return 0, err
	}
	existing, last, err := tx.lastExtents(in.Ino, size, ceiling, min(max(limit, 1), 1<<30))
	if err != nil || len(existing) == 0 {
		return size, err
	}
	truncatedTo := size
	if !last {
		truncatedTo = max(existing[0].Off, size)
	}
	removed := tx.cutExtents(in.Ino, existing, truncatedTo, math.MaxInt64)
	if last && size > 0 && splitsChunk(existing, size, math.MaxInt64) {
		if err := tx.markFragmented(in.Ino, size-1); err != nil {
			return 0, err
		}
	}
	return truncatedTo, tx.addUsed(in, -removed)
}

// lastExtents returns the last n or fewer extents that end in (size, ceiling], and whether those are all. The engine scans
// only forwards, so it bisects for an offset with at most 2n extents above it.
func (tx *Tx) lastExtents(ino fsapi.Ino, size, ceiling int64, n int) (list []fsapi.Extent, all bool, err error) {
	// Some extent ends above floor, unless it is size; none above ceiling.
	floor, at := size, size
	var width int64 // while not 0, the search widens downwards from the previous step, which costs no more in a large file
	if ceiling < fsapi.MaxFileSize {
		width = int64(n)
	}
	for ; ; at = floor + (ceiling-floor)/2 {
		if width > 0 {
			at = max(size, ceiling-width)
		}
		list, all, err := collectExtentsFrom(tx, boundedReader{tx.peek, append(extentKey(nil, tx.vol, ino, ceiling), 0)}, ino, at, math.MaxInt64, 2*n)
		switch {
		case err != nil:
			return nil, false, err
		case !all:
			floor, width = list[len(list)-1].End(), 0
		case width > 0 && at > size && len(list) <= n/2:
			width *= 2
		case len(list) == 0 && at > floor:
			ceiling = at
		case len(list) > n:
			return list[len(list)-n:], false, nil
		default:
			return list, at == size, nil
		}
	}
}

// shiftMax bounds the extents one transaction moves.
const shiftMax = 1 << 17

// ShiftExtents moves all extents at or after off by delta bytes (FALLOC_FL_COLLAPSE_RANGE, INSERT_RANGE), splitting one that
// straddles off. It returns fsapi.Invalid if a collapsed range is not a hole, and TooBig for more than 131,072 extents.
func (tx *Tx) ShiftExtents(in *Inode, off, delta int64) error {
	if err := tx.checkWritable(); err != nil {
		return err
	}
	if err := checkRange(min(off, off+delta), max(off, off+delta)); err != nil {
		return err
	}
	if err := tx.CheckMutable(in); err != nil {
		return err
	}
	if delta < 0 {
		existing, _, err := tx.collectExtents(in.Ino, off+delta, off, 1)
		if err != nil {
			return err
		}
		if len(existing) > 0 {
			return fsapi.Errorf(fsapi.Invalid, "inode %d: %d to %d is not a hole", in.Ino, off+delta, off)
		}
	}
	existing, all, err := tx.extentsAfter(in.Ino, off, shiftMax)
	switch {
	case err != nil || len(existing) == 0:
		return err
	case !all:
		return fsapi.Errorf(fsapi.TooBig, "inode %d has more than %d extents after %d to move", in.Ino, shiftMax, off)
	case existing[len(existing)-1].End() > fsapi.MaxFileSize-delta:
		return fsapi.Errorf(fsapi.FileTooBig, "inode %d would reach beyond %d", in.Ino, int64(fsapi.MaxFileSize))
	}
	return tx.moveExtents(in, existing, off, delta)
}

func (tx *Tx) moveExtents(in *Inode, existing []fsapi.Extent, off, delta int64) error {
	for i := range existing {
		tx.key = extentKey(tx.key, tx.vol, in.Ino, existing[i].End())
		tx.w.Delete(tx.key)
	}
	if e := &existing[0]; e.Off < off {
		left := sliceExtent(*e, e.Off, off)
		tx.putExtent(in.Ino, &left)
		*e = sliceExtent(*e, off, e.End())
		tx.addChunkRefs(e, 1)
	}
	for i := range existing {
		existing[i].Off += delta
		tx.putExtent(in.Ino, &existing[i])
	}
	return tx.addUsed(in, 0)
}

// NextData implements SEEK_DATA within [off, end), and returns end if there is no data. Unwritten extents are holes.
func (tx *Tx) NextData(ino fsapi.Ino, off, end int64) (int64, error) {
	found := end
	err := tx.scanExtents(tx.r, ino, off, end, func(e *fsapi.Extent) (bool, error) {
		if e.Kind == fsapi.ExtentUnwritten {
			return true, nil
		}
		found = min(max(e.Off, off), end)
		return false, nil
	})
	return found, err
}

// NextHole implements SEEK_HOLE within [off, end), and returns end if there is no hole. Unwritten extents are holes.
func (tx *Tx) NextHole(ino fsapi.Ino, off, end int64) (int64, error) {
	at := off
	err := tx.scanExtents(tx.r, ino, off, end, func(e *fsapi.Extent) (bool, error) {
		if e.Kind == fsapi.ExtentUnwritten || e.Off > at {
			return false, nil
		}
		at = e.End()
		return true, nil
	})
	return min(at, end), err
}
