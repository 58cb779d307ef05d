package checkpoint

import (
	"errors"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Status reports how current the metadata copies are.
type Status struct {
	Epoch                uint64
	Seq                  kv.Seq // every drive has all batches up to here
	HasBase              bool   // the log starts at a verified checkpoint
	CheckpointSeq        kv.Seq // the batch of that checkpoint
	CheckpointBytes      int64  // bytes of that checkpoint
	BytesSinceCheckpoint int64  // bytes of groups after it
	MaxHistoryBytes      int64  // Options.MaxHistoryBytes, raised to fit that checkpoint
	WritingCheckpoint    bool   // a checkpoint is being written
	Err                  error  // the last error of shipping; nil if healthy
	Drives               []DriveStatus

	log      []storedGroup                   // the checkpoint and its groups
	keyrings map[fsapi.DriveID]string        // as written last; "" if unknown
	twice    map[fsapi.DriveID][]storedGroup // the blobs of log that have a second copy there
}

// DriveStatus reports how current one drive's copy is.
type DriveStatus struct {
	ID     fsapi.DriveID
	Name   string
	Seq    kv.Seq // it has all batches up to here
	Behind bool   // it has failed, or is not known to have a log of this epoch and the keyring
	Err    error  // of the last attempt
	// Lacks is the stamp of the oldest batch that the drive lacks; 0 if there is none, or that is not known.
	Lacks clock.Stamp
	// Lag is the age of the oldest batch that the drive lacks, if it is written to but does not keep up; otherwise 0.
	Lag time.Duration
	// HistoryBytes is the size of its superseded blobs, and HistoryLimit their current limit (0: none), which pinned ones may exceed.
	HistoryBytes, HistoryLimit int64
	// HistoryFrom is the earliest time that it can restore; zero if that is not known.
	HistoryFrom time.Time
	// HistoryCut is set if HistoryLimit has deleted history before Options.HistoryAge, or cannot hold one checkpoint.
	HistoryCut bool

	lagSince, busySince time.Time // as in driveState
}

// published returns the last published status, which must not be changed.
func (s *Shipper) published() Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.status
}

// Status returns the last published status. It does no I/O.
func (s *Shipper) Status() Status {
	st := s.published()
	st.Drives = slices.Clone(st.Drives)
	slow := 2 * s.o.StragglerTimeout
	for i := range st.Drives {
		d := &st.Drives[i]
		if lag := time.Since(d.lagSince); !d.lagSince.IsZero() && !d.busySince.IsZero() && lag > s.o.GroupAge+slow && time.Since(d.busySince) > slow {
			d.Lag = lag
		}
	}
	return st
}

var errNoRoomForBase = fsapi.Errorf(fsapi.NoSpace, "there is no space for a checkpoint of the metadata")

// publishStatus is publish with a new Status.Err. REQUIRES logMu.
func (s *Shipper) publishStatus(err error) {
	s.lastErr = err
	s.publish()
}

// publish follows every change of the log or of a drive. It updates the result of Status, and wakes those in
// awaitChange. REQUIRES logMu.
func (s *Shipper) publish() {
	s.trimCache()
	st := Status{Epoch: s.epoch, CheckpointBytes: s.baseBytes, BytesSinceCheckpoint: s.groupBytes, MaxHistoryBytes: s.budget.maxHistoryBytes(s.baseBytes), Err: s.lastErr}
	if st.Err == nil && s.onlyInMemory() && !s.drives.contains(func(p *driveState) bool { return p.err == nil }) {
		st.Err = s.drives.noGroupError()
	}
	if s.base != nil {
		st.HasBase, st.CheckpointSeq, st.Seq = true, s.base.last, s.lastShipped()
		st.log = append([]storedGroup{{blobID: *s.base, size: s.baseBytes}}, s.groups...)
	}
	st.keyrings, st.twice = map[fsapi.DriveID]string{}, map[fsapi.DriveID][]storedGroup{}
	for _, p := range s.drives.sorted() {
		s.updateProgress(p)
		s.updateLacks(p)
		st.keyrings[p.d.Info().ID] = p.keyring
		in := p.d.Info()
		if isBucket(p.d) && p.listed {
			st.twice[in.ID] = slices.DeleteFunc(slices.Clone(st.log), func(o storedGroup) bool { return p.blobs[o.blobID].copies != bothCopies })
		}
		d := DriveStatus{
			ID: in.ID, Name: in.Name, Seq: p.seq, Behind: p.err != nil || !p.hasUpTo(s.epoch, 0) || s.o.Keyring != nil && p.keyring == "", Err: p.err,
			HistoryBytes: p.history.bytes, HistoryLimit: s.budget.historyLimit(p, s.baseBytes), Lacks: p.lacks, lagSince: p.lagSince, busySince: p.busySince,
		}
		if d.Err == nil && p.full && s.base == nil { // it has nothing to copy, so its passes succeed
			d.Err = errNoRoomForBase
		}
		if p.history.from != 0 {
			d.HistoryFrom = p.history.from.Time()
		}
		d.HistoryCut = s.o.HistoryAge > 0 && !p.unusedByPolicy && (p.history.cut || d.HistoryLimit > 0 && d.HistoryLimit < s.baseBytes)
		st.Drives = append(st.Drives, d)
		st.Seq = min(st.Seq, p.seq)
	}
	if len(st.Drives) == 0 {
		st.Seq = 0
	}
	close(s.changed)
	s.changed = make(chan struct{})
	s.mu.Lock()
	defer s.mu.Unlock()
	st.WritingCheckpoint = s.status.WritingCheckpoint
	s.status = st
}

// noGroupError returns the error for a group that no drive stored.
func (all driveStates) noGroupError() error {
	var errs []error
	for _, p := range all.sorted() {
		errs = append(errs, p.err)
	}
	if err := errors.Join(errs...); err != nil {
		return fsapi.Wrap(fsapi.IO, err, "no drive takes the metadata")
	}
	return fsapi.Errorf(fsapi.NoSpace, "no drive is there to take the metadata")
}

// laggingError returns an error that names the drives that lack batch seq of an epoch or have failed, or nil.
func (all driveStates) laggingError(epoch uint64, seq kv.Seq) error {
	var errs []error
	for _, p := range all.sorted() {
		if name := p.d.Info().Name; p.err != nil {
			errs = append(errs, fsapi.Wrap(fsapi.KindOf(p.err), p.err, "metadata on drive "+name))
		} else if !p.hasUpTo(epoch, seq) {
			errs = append(errs, fsapi.Errorf(fsapi.Busy, "metadata on drive %s: it is still catching up", name))
		}
	}
	return errors.Join(errs...)
}
