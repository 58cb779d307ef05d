package offline

import (
	"bytes"
	"crypto/sha256"
	"slices"

	"github.com/strakefs/strake/internal/vfs"
)

// updateRecord describes a file before its update. The version that an interrupted update leaves is unknown, so a later
// attempt tells it from another client's edit by the content. It is stored with gob.
type updateRecord struct {
	Before       vfs.FileVersion
	Old          map[span][sha256.Size]byte // of the pieces to overwrite; never modified
	Started      bool                       // the file may have changed; until then Old may be of another version
	MadeWritable bool                       // see delivery.openForUpdate
}

// updatePlan is what remains to be done to the server's file.
type updatePlan struct {
	record   updateRecord
	kept     int64  // bytes of the old file that stay or are overwritten
	shortens bool   // the file must first be truncated to kept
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
	return p, nil
}

// planResumption plans the rest of an update that an earlier attempt has begun. It returns nil if the file is
// not as that attempt may have left it.
func (d *delivery) planResumption() (*updatePlan, error) {
	a, before := d.existing, d.Update.Before
	if a.ContentVersion() == before.Content && a.Size == before.Size {
		return d.planUpdate()
	}
	if !d.Update.Started {
		return nil, nil
	}
	p := &updatePlan{record: *d.Update, kept: d.keptOf(before.Size)}
	endsInWrite := slices.ContainsFunc(d.Ranges, func(s span) bool { return s.Off < a.Size && a.Size <= s.End })
	hasGrownAsPlanned := a.Size > p.kept && (endsInWrite || a.Size == d.Size)
	if a.Size != p.kept && !hasGrownAsPlanned || d.Lineage.WentBack(a) {
		return nil, nil
	}
	hasOurs, hasForeign := a.Size != before.Size, false
	missing, err := d.compare(p.kept, a.Size, func(piece span, theirs []byte, isNew bool) {
		isOld := p.record.Old[piece] == sha256.Sum256(theirs)
		hasOurs = hasOurs || isNew && !isOld
		hasForeign = hasForeign || !isNew && !isOld
	})
	if err != nil && !isRefusal(err) {
		return nil, err
	}
	if err != nil || hasForeign || !hasOurs { // without a trace of the update, the new version is another client's
		return nil, nil
	}
	p.missing = missing
	return p, nil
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
