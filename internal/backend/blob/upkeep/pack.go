package upkeep

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// packFrames bounds the journal frames read at once.
const packFrames = 8192

// PackReport is the result of Pack.
type PackReport struct {
	Frames int   // moved into segments
	Bytes  int64 // of these frames in the journal
	// Waiting is a lower bound on the frames left in the journal because packing them now would reduce their
	// redundancy. WaitCause is the reason for one of them.
	Waiting   int
	WaitCause error
	Bad       []SkippedItem
}

// Pack moves the frames of small writes from the journal, which is part of the metadata, into segments, with stronger
// compression. Frames written concurrently may remain. Frames that fail verification remain and are reported.
func (jp *journalPacker) Pack(ctx context.Context) (PackReport, error) { return jp.pack(ctx, false) }

// PackLocal drops the overwritten frames of the journal, and packs those whose copies are local (blob.DriveSet.IsLocal).
// The others stay: the metadata copies protect them better than a segment with pending copies would. Errors are left to
// Run, which encounters and logs them too.
func (u *Upkeep) PackLocal(ctx context.Context) {
	ctx = drive.Background(ctx)
	if _, err := u.Sweep(ctx); err == nil {
		_, _ = u.pack(ctx, true)
	}
}

func (jp *journalPacker) pack(ctx context.Context, onlyLocal bool) (PackReport, error) {
	var r PackReport
	unlock, err := jp.mu.lock(ctx)
	if err != nil {
		return r, err
	}
	defer unlock()
	vols, err := jp.o.Meta.Volumes(ctx)
	if err != nil {
		return r, err
	}
	for _, v := range vols {
		if err := jp.packVolume(ctx, v.ID, onlyLocal, &r); err != nil {
			return r, err
		}
	}
	if !onlyLocal {
		jp.stalled.Store(r.Waiting > 0)
	}
	return r, nil
}

// setJournalCopies changes the wanted copies of all frames in a volume's journal. It waits for a running Pack, whose
// frames are then in segments.
func (jp *journalPacker) setJournalCopies(ctx context.Context, vol fsapi.VolumeID, want []fsapi.CopySpec) error {
	unlock, err := jp.mu.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	return jp.o.Meta.SetJournalCopies(ctx, vol, want)
}

// setFrameCopies replaces the wanted copies of one frame with the result of fn. inJournal is false if the frame was
// already packed.
func (jp *journalPacker) setFrameCopies(ctx context.Context, vol fsapi.VolumeID, loc fsapi.Location, fn func(have []fsapi.CopySpec) []fsapi.CopySpec) (inJournal bool, err error) {
	unlock, err := jp.mu.lock(ctx)
	if err != nil {
		return false, err
	}
	defer unlock()
	return jp.o.Meta.ChangeFrameCopies(ctx, vol, loc, fn)
}

func (jp *journalPacker) packVolume(ctx context.Context, vol fsapi.VolumeID, onlyLocal bool, r *PackReport) error {
	class, err := jp.classOf(ctx, vol)
	if err != nil {
		return err
	}
	ackRemote, err := jp.o.Meta.AcksRemote(ctx, vol)
	if err != nil {
		return err
	}
	if onlyLocal && (ackRemote || !jp.o.Drives.IsLocal(class.Copies)) { // not worth reading its frames
		return nil
	}
	if ackRemote {
		jp.stalled.Store(true) // writing the remote copies may take long
	}
	blocked := map[string]error{}
	for {
		bad := r.Bad
		p := packBatch{packer: jp, vol: vol, class: class, r: r, onlyLocal: onlyLocal, ackRemote: ackRemote, blocked: blocked, rewriters: map[string]*rewriter{}}
		n, more, err := p.packOldest(ctx)
		// If nothing moved, the rest is corrupt or changing, so retry later. If everything was listed, newer frames
		// would not fill a segment, and finding them means scanning over fresh tombstones.
		if err != nil || n == 0 || !more {
			return err
		}
		r.Bad = bad // the next batch lists the bad frames again
	}
}

// packBatch packs one batch of a volume's frames, grouped by their wanted copies.
type packBatch struct {
	packer    *journalPacker
	vol       fsapi.VolumeID
	class     blob.Class // applies to every frame, except for Copies
	r         *PackReport
	rewriters map[string]*rewriter // by the text of the copies

	onlyLocal bool             // see PackLocal
	ackRemote bool             // the journal is replicated to a bucket: see redundancy.go
	blocked   map[string]error // why frames stay in the journal, by the text of the copies
}

// rewriterFor returns the rewriter for want, whose text is key, or nil if such frames must stay in the journal.
func (p *packBatch) rewriterFor(key string, want []fsapi.CopySpec) *rewriter {
	if p.blocked[key] != nil {
		return nil
	}
	w := p.rewriters[key]
	if w == nil {
		for _, tier := range pinnedTiers(want) {
			if p.ackRemote && !p.packer.copies.tierWritable(tier) {
				p.blocked[key] = postponedError{fsapi.Errorf(fsapi.Busy, "data that needs the copies %s cannot get them now: %s", key, p.packer.copies.describeTier(tier))}
				return nil
			}
		}
		class := p.class
		class.Copies = want
		w = p.packer.copies.newRewriter(p.vol, class)
		w.ackRemote = p.ackRemote
		p.rewriters[key] = w
	}
	return w
}

// packOldest packs up to a batch of the volume's oldest frames. It returns how many moved and whether more remain.
func (p *packBatch) packOldest(ctx context.Context) (moved int, more bool, err error) {
	u := p.packer
	defer func() {
		for _, w := range p.rewriters {
			w.abort()
		}
	}()
	frames, err := u.o.Meta.JournalFrames(ctx, p.vol, packFrames, u.o.BatchBytes)
	if err != nil {
		return 0, false, err
	}
	var size int64
	for i := range frames {
		size += int64(len(frames[i].Data))
		if p.onlyLocal && !u.o.Drives.IsLocal(frames[i].Want) {
			continue
		}
		if err := p.packFrame(ctx, &frames[i]); err != nil {
			return 0, false, err
		}
		frames[i].Data = nil // the rewriter has its plaintext
	}
	for key, w := range p.rewriters {
		if err := p.notePostponed(key, len(w.oldLocations), w.flush(ctx)); err != nil {
			return 0, false, err
		}
		moved += w.moved
	}
	p.r.Frames += moved
	u.counters.framesPacked.Add(uint64(moved))
	return moved, len(frames) >= packFrames || size >= u.o.BatchBytes, nil
}

// packFrame verifies a frame and passes it to its rewriter.
func (p *packBatch) packFrame(ctx context.Context, f *meta.JournalChunk) error {
	data, err := p.packer.o.Store.OpenFrame(p.vol, f.Chunk, f.Loc.Segment, f.Data)
	if errors.Is(err, fsapi.Corrupt) {
		p.packer.reportSkipped(&p.r.Bad, SkippedItem{Segment: f.Loc.Segment, Err: err})
		return nil
	}
	if err != nil {
		return err
	}
	key := policy.Copies(f.Want).String()
	w := p.rewriterFor(key, f.Want)
	if w == nil {
		return p.notePostponed(key, 1, p.blocked[key])
	}
	p.r.Bytes += int64(len(f.Data))
	err = w.add(ctx, f.Chunk, f.Loc, f.Ino, f.Off, data)
	return p.notePostponed(key, len(w.oldLocations), err)
}

// notePostponed counts n frames as waiting if err is a postponedError. It returns any other error.
func (p *packBatch) notePostponed(copies string, n int, err error) error {
	if !isPostponed(err) {
		return err
	}
	if p.blocked[copies] == nil {
		p.packer.o.Log.Warn("data stays in the journal for now", "copies", copies, "err", err)
	}
	p.blocked[copies] = err
	p.r.Waiting += n
	p.r.WaitCause = err
	return nil
}

// busyJournalFactor is the multiple of JournalMaxBytes to which the journal may grow under active writers, which have
// priority over packing.
const busyJournalFactor = 4

// packIfLarge packs a journal above JournalMaxBytes once it stops growing fast or reaches busyJournalFactor.
func (jp *journalPacker) packIfLarge(ctx context.Context) error {
	n, err := jp.o.Meta.JournalBytes(ctx)
	if err != nil {
		return err
	}
	busy := n-jp.lastSize > jp.o.JournalMaxBytes/64
	jp.lastSize = n
	if n < jp.o.JournalMaxBytes || busy && n < busyJournalFactor*jp.o.JournalMaxBytes {
		return nil
	}
	err = jp.packWithBackoff(ctx)
	jp.lastSize = 0
	return err
}

// packWithBackoff calls Pack, at most once per postponedRetry while the journal is stalled.
func (jp *journalPacker) packWithBackoff(ctx context.Context) error {
	if jp.stalled.Load() && isRecent(jp.o.Clock.Now(), jp.lastPack, postponedRetry) {
		return nil
	}
	_, err := jp.Pack(ctx)
	jp.lastPack = jp.o.Clock.Now()
	return err
}

// fullJournalFactor is the multiple of JournalMaxBytes at which a stalled journal blocks writers.
const fullJournalFactor = 16

// updateFull updates jp.full from the journal's size.
func (jp *journalPacker) updateFull(ctx context.Context) error {
	full := false
	if jp.stalled.Load() {
		n, err := jp.o.Meta.JournalBytes(ctx)
		if err != nil {
			return err
		}
		full = n >= fullJournalFactor*jp.o.JournalMaxBytes
	}
	jp.full.Store(full)
	return nil
}

// TrimJournal tries to bring the journal below limit bytes and reports whether it is below. It first drops overwritten
// and deleted frames, so that a file rewritten in place leaves no dead segments, and packs only if more than half the
// limit remains. Errors are left to Run, which encounters and logs them too.
func (u *Upkeep) TrimJournal(ctx context.Context, limit int64) bool {
	_, err := u.sweepAndPack(ctx, limit)
	return err == nil && u.journalBelow(ctx, limit)
}

// sweepAndPack implements TrimJournal.
func (u *Upkeep) sweepAndPack(ctx context.Context, limit int64) (PackReport, error) {
	if u.journalBelow(ctx, limit) {
		return PackReport{}, nil
	}
	if _, err := u.Sweep(ctx); err == nil && u.journalBelow(ctx, limit/2) {
		return PackReport{}, nil
	}
	return u.Pack(ctx)
}

func (jp *journalPacker) journalBelow(ctx context.Context, limit int64) bool {
	n, err := jp.o.Meta.JournalBytes(ctx)
	return err == nil && n < limit
}
