package offline

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// updateRecord describes a file before its update. The version that an interrupted update leaves is unknown, so a later
// attempt tells it from another client's edit by the content. It is stored with gob.
type updateRecord struct {
	Before       vfs.FileVersion
	Old          map[span][sha256.Size]byte // of the pieces to overwrite; never modified
	Untouched    []byte                     // the digest of the bytes that stay; nil: unknown
	Tail         []byte                     // the digest of the bytes that a truncation removes; nil: unknown
	TempDir      fsapi.Ino                  // may have the temporary file; 0: none
	Started      bool                       // the file may have changed; until then Old may be of another version
	MadeWritable bool                       // see delivery.openForUpdate
}

// updatePlan is what remains to be done to the server's file.
type updatePlan struct {
	record   updateRecord
	kept     int64  // bytes of the old file that stay or are overwritten
	shortens bool   // the file must be truncated to kept
	missing  []span // to write, sorted
	started  bool   // the file may have changed since the plan was made
}

// destroys reports whether the plan removes or overwrites old content.
func (p *updatePlan) destroys() bool {
	return p.shortens || len(p.missing) > 0 && p.missing[0].Off < p.kept
}

// pieces splits s into the units that are written and compared. Each has at most copyBuffer bytes, and lies on one
// side of kept.
func (s span) pieces(kept int64) (list []span) {
	for s.Off < s.End {
		end := min(s.End, s.Off+copyBuffer)
		if s.Off < kept {
			end = min(end, kept)
		}
		list, s.Off = append(list, span{s.Off, end}), end
	}
	return list
}

// keptOf returns updatePlan.kept for a file of size bytes. A truncation is not repeated for the bytes that were written
// again, so a file that a program has replaced is never empty.
func (e *entry) keptOf(size int64) int64 {
	if !e.Truncated {
		return size
	}
	for _, s := range e.Ranges {
		if s.Off <= e.Floor && e.Floor < s.End {
			return min(size, s.End)
		}
	}
	return min(size, e.Floor)
}

// planUpdate plans the update of a file that no other client has changed.
func (d *delivery) planUpdate() (*updatePlan, error) {
	a := d.existing
	p := &updatePlan{kept: d.keptOf(a.Size), missing: d.Ranges}
	p.shortens = p.kept < a.Size
	p.record = updateRecord{Before: vfs.VersionOf(a), Old: map[span][sha256.Size]byte{}, MadeWritable: d.Update != nil && d.Update.MadeWritable}
	missing, err := d.compare(p.kept, p.kept, func(piece span, theirs []byte, _ bool) { p.record.Old[piece] = sha256.Sum256(theirs) })
	if err != nil && d.isInterruption(err) { // old content that is unreadable can still be replaced
		return nil, err
	}
	// With any other version the server may have lost some of the writes, and calls the file incomplete until it gets them.
	if err == nil && a.ContentVersion() == d.Lineage.Base.Content {
		p.missing = missing
	}
	// Without these digests the update still works, but cannot be resumed.
	p.record.Untouched, _ = d.digest(d.unwritten(p.kept), p.kept)
	p.record.Tail, _ = d.digest([]span{{p.kept, a.Size}}, p.kept)
	return p, nil
}

// planResumption plans the rest of an update that an earlier attempt has begun. It returns nil if the file is
// not known to be as that attempt may have left it.
func (d *delivery) planResumption() (*updatePlan, error) {
	a, before := d.existing, d.Update.Before
	if a.ContentVersion() == before.Content && a.Size == before.Size {
		return d.planUpdate()
	}
	if !d.Update.Started || d.Lineage.WentBack(a) {
		return nil, nil
	}
	p := &updatePlan{record: *d.Update, kept: d.keptOf(before.Size)}
	isOurs, err := d.findProgress(p)
	if err != nil && d.isInterruption(err) {
		return nil, err
	}
	if err != nil || !isOurs { // content that cannot be read may be another client's
		return nil, nil
	}
	return p, nil
}

// findProgress sets p.shortens and p.missing. It reports whether the file differs from p.record only by a part of the update.
func (d *delivery) findProgress(p *updatePlan) (isOurs bool, err error) {
	size, before := d.existing.Size, p.record.Before
	if size == before.Size && size > p.kept {
		if p.shortens, err = d.hasDigest([]span{{p.kept, size}}, p.kept, p.record.Tail); err != nil {
			return false, err
		}
	}
	if p.shortens {
		size = p.kept
	}
	endsInWrite := slices.ContainsFunc(d.Ranges, func(s span) bool { return s.Off < size && size <= s.End })
	hasGrownAsPlanned := size > p.kept && (endsInWrite || size == d.Size)
	if size != p.kept && !hasGrownAsPlanned {
		return false, nil
	}
	if same, err := d.hasDigest(d.unwritten(size), p.kept, p.record.Untouched); err != nil || !same {
		return false, err
	}
	hasOurs, hasForeign := d.existing.Size != before.Size, false
	p.missing, err = d.compare(p.kept, size, func(piece span, theirs []byte, isNew bool) {
		isOld := p.record.Old[piece] == sha256.Sum256(theirs)
		hasOurs = hasOurs || isNew && !isOld
		hasForeign = hasForeign || !isNew && !isOld
	})
	return hasOurs && !hasForeign, err // without a trace of the update, the new version is another client's
}

// unwritten returns the ranges below size that the entry has not written. Some may be empty.
func (e *entry) unwritten(size int64) (list []span) {
	var off int64
	for _, s := range e.Ranges {
		list, off = append(list, span{off, min(s.Off, size)}), min(s.End, size)
	}
	return append(list, span{off, size})
}

func totalBytes(spans []span) (n int64) {
	for _, s := range spans {
		n += s.End - s.Off
	}
	return n
}

// A digest may download digestBytes, or digestFactor times the entry's written bytes if that is more.
const (
	digestBytes  = 16 << 20
	digestFactor = 4
)

// digest hashes ranges of the server's file, or returns nil if they are too large. Pieces of zeros do not count, so the
// holes that an update adds beyond kept do not change it.
func (d *delivery) digest(spans []span, kept int64) ([]byte, error) {
	sum, total := sha256.New(), totalBytes(spans)
	if total == 0 {
		return sum.Sum(nil), nil
	}
	if total > max(digestBytes, digestFactor*d.bytes()) {
		return nil, nil
	}
	f, err := d.session.Open(d.ctx, d.cred, d.Ino, vfs.OpenRead)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	buf := make([]byte, min(total, copyBuffer))
	for _, s := range spans {
		for _, piece := range s.pieces(kept) {
			n, err := f.ReadAt(d.ctx, buf[:piece.End-piece.Off], piece.Off)
			if err != nil {
				return nil, err
			}
			if bytes.Count(buf[:n], []byte{0}) < n {
				sum.Write(binary.BigEndian.AppendUint64(nil, uint64(piece.Off)))
				sum.Write(buf[:n])
			}
		}
	}
	return sum.Sum(nil), nil
}

func (d *delivery) hasDigest(spans []span, kept int64, want []byte) (bool, error) {
	if want == nil {
		return false, nil
	}
	got, err := d.digest(spans, kept)
	return bytes.Equal(got, want), err
}

// compare calls visit with the server's bytes of each written piece, as far as they lie below size. isNew means that
// they match the written ones. It returns the ranges, without the pieces at their ends that the file already has.
func (d *delivery) compare(kept, size int64, visit func(piece span, theirs []byte, isNew bool)) (missing []span, err error) {
	if len(d.Ranges) == 0 || d.Ranges[0].Off >= size {
		return d.Ranges, nil
	}
	f, err := d.session.Open(d.ctx, d.cred, d.Ino, vfs.OpenRead)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	ours, theirs := make([]byte, min(d.bytes(), copyBuffer)), make([]byte, min(d.bytes(), copyBuffer))
	for _, s := range d.Ranges {
		var lacking []span
		for _, piece := range s.pieces(kept) {
			isNew := false
			if n := min(piece.End, size) - piece.Off; n > 0 {
				got, err := f.ReadAt(d.ctx, theirs[:n], piece.Off)
				if err != nil {
					return nil, err
				}
				d.writes.read(ours[:n], piece.Off)
				isNew = bytes.Equal(ours[:n], theirs[:got])
				visit(piece, theirs[:got], isNew)
			}
			if !isNew || piece.End > size {
				lacking = append(lacking, piece)
			}
		}
		if len(lacking) > 0 {
			missing = append(missing, span{lacking[0].Off, lacking[len(lacking)-1].End})
		}
	}
	return missing, nil
}
