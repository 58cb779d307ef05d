package checkpoint

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file keeps each drive's copy of the log current. The log is a checkpoint of the metadata (the base) and groups:
// blobs of the batches committed since. A slow or failed drive is marked as behind, and catches up from the others.

// refreshDrives updates s.drives after drives were added, removed or reopened. REQUIRES logMu.
func (s *Shipper) refreshDrives() {
	present := map[fsapi.DriveID]bool{}
	drives, unnamed := s.selector.selectDrives(s.ctx, s.drives)
	for _, d := range drives {
		id := d.Info().ID
		present[id] = true
		if state := s.drives[id]; state == nil || state.d != d { // new, or opened again
			s.drives[id] = &driveState{d: d, behind: true}
		}
		s.drives[id].unusedByPolicy = unnamed[id]
	}
	for id := range s.drives {
		if !present[id] {
			delete(s.drives, id)
		}
	}
}

// sortedDrives returns the drives in ID order. REQUIRES logMu.
func (s *Shipper) sortedDrives() []*driveState {
	return slices.SortedFunc(maps.Values(s.drives), func(a, b *driveState) int { return cmp.Compare(a.d.Info().ID, b.d.Info().ID) })
}

// inSyncDrives returns the drives that have the whole log and no call in flight. REQUIRES logMu.
func (s *Shipper) inSyncDrives() []*driveState {
	return slices.DeleteFunc(s.sortedDrives(), func(state *driveState) bool { return state.behind || !state.isIdle() })
}

// runOnDrives calls fn for the drives concurrently, marks the failed ones as behind and returns the others. After the
// first success, the rest time out at StragglerTimeout. fn must not modify the driveState. REQUIRES logMu.
func (s *Shipper) runOnDrives(ctx context.Context, list []*driveState, fn func(context.Context, *driveState) error) (good []*driveState) {
	limited, cancel := context.WithCancel(drive.Essential(ctx))
	defer cancel()
	type result struct {
		p   *driveState
		err error
	}
	results := make(chan result, len(list))
	waiting := map[*driveState]bool{}
	for _, state := range list {
		waiting[state] = true
		state.startCall(&s.jobs, func() { results <- result{state, fn(limited, state)} })
	}
	var timeout <-chan time.Time
	for len(waiting) > 0 {
		select {
		case a := <-results:
			delete(waiting, a.p)
			a.p.running = nil // finished, except for closing its channel
			if a.err != nil {
				a.p.markFailed(a.err)
				continue
			}
			good = append(good, a.p)
			if timeout == nil {
				timeout = time.After(s.o.StragglerTimeout)
			}
		case <-timeout:
			for state := range waiting {
				state.markFailed(slowDriveError(state.d))
			}
			return good
		}
	}
	return good
}

func slowDriveError(d drive.Drive) error {
	return fsapi.Errorf(fsapi.TimedOut, "drive %s is much slower than another or does not answer: it catches up separately", d.Info().Name)
}

// startCall runs fn in a goroutine. No other call is made to the drive until it returns. REQUIRES logMu.
func (state *driveState) startCall(jobs *sync.WaitGroup, fn func()) {
	done := make(chan struct{})
	state.running = done
	jobs.Go(func() {
		defer close(done)
		fn()
	})
}

// isIdle reports whether the drive has no call in flight. REQUIRES logMu.
func (state *driveState) isIdle() bool { return state.running == nil || chans.IsClosed(state.running) }

func (state *driveState) markFailed(err error) {
	state.behind, state.err = true, err
	state.full = state.full || errors.Is(err, fsapi.NoSpace)
	state.backoff = min(max(2*state.backoff, minBackoff), maxBackoff)
	state.retryAt = time.Now().Add(state.backoff)
}

func (state *driveState) markInSync() {
	state.behind, state.err, state.backoff, state.retryAt = false, nil, 0, time.Time{}
}

// catchUp starts a catchUpJob for each lagging drive whose backoff has expired. It waits for them only if no drive is
// in sync to take a group. REQUIRES logMu.
func (s *Shipper) catchUp(ctx context.Context) {
	s.collectCatchUps()
	for again := true; again; {
		wait := len(s.inSyncDrives()) == 0
		var running []*driveState
		for _, state := range s.sortedDrives() {
			if state.behind && state.isIdle() && !time.Now().Before(state.retryAt) {
				s.launchCatchUp(state)
			}
			if state.job != nil {
				running = append(running, state)
			}
		}
		if wait {
			s.awaitCatchUps(ctx, running)
		}
		s.collectCatchUps()
		// A job may have caught up with an older state of the log.
		again = wait && len(s.inSyncDrives()) == 0 && ctx.Err() == nil && slices.ContainsFunc(running, func(state *driveState) bool { return state.isIdle() && state.err == nil })
	}
}

// awaitCatchUps waits for the drives' jobs, but at most StragglerTimeout after the first success. REQUIRES logMu.
func (s *Shipper) awaitCatchUps(ctx context.Context, list []*driveState) {
	var timeout <-chan time.Time
	results := make(chan *driveState, len(list))
	stop := make(chan struct{})
	defer close(stop)
	for _, state := range list {
		done := state.running
		s.jobs.Go(func() {
			select {
			case <-done:
				results <- state
			case <-stop:
			}
		})
	}
	for range list {
		select {
		case state := <-results:
			if timeout == nil && state.job.err == nil {
				timeout = time.After(s.o.StragglerTimeout)
			}
		case <-timeout:
			return
		case <-ctx.Done():
			return
		}
	}
}

// collectCatchUps applies the results of finished jobs. It resets the log if no drive has one of its blobs. REQUIRES logMu.
func (s *Shipper) collectCatchUps() {
	for _, state := range s.sortedDrives() {
		if state.job == nil || !state.isIdle() {
			continue
		}
		j := state.job
		state.job = nil
		if j.keyring != nil {
			state.keyring = string(j.keyring)
		}
		state.measured = j.measured
		want := s.logBlobs()
		lost := errors.Is(j.err, errLost) || errors.Is(j.err, errUnreachable)
		switch {
		case lost && !slices.Contains(want, j.lost): // it was replaced meanwhile
			state.retryAt = time.Time{}
		case errors.Is(j.err, errLost):
			s.resetLog("no drive has " + j.lost.name() + " whole")
			state.retryAt = time.Time{}
		case lost && !slices.ContainsFunc(s.sortedDrives(), func(o *driveState) bool { return !o.behind || o.job != nil }): // and no other drive will have it soon
			s.resetLog("the drives that have " + j.lost.name() + " are unreachable")
			state.retryAt = time.Time{}
		case j.err != nil:
			state.markFailed(j.err)
			if j.retryAtOnce {
				state.retryAt = time.Time{}
			}
			if !state.lagLogged {
				state.lagLogged = true
				s.o.Log.Warn("the metadata's copy on a drive is behind; retrying", "drive", state.d.Info().Name, "err", j.err)
			}
		default:
			state.history = j.history
			if j.hasBase {
				state.seq = j.seq
			}
			if state.lagLogged {
				state.lagLogged = false
				s.o.Log.Info("the metadata's copy on a drive has caught up", "drive", state.d.Info().Name)
			}
			state.markInSync()
			state.behind = !slices.Equal(want, j.want)
		}
	}
}

// logBlobs returns the blobs of the current log. REQUIRES logMu.
func (s *Shipper) logBlobs() []blobID {
	var list []blobID
	if s.base != nil {
		list = append(list, *s.base)
	}
	for _, g := range s.groups {
		list = append(list, g.blobID)
	}
	return list
}

// catchUpJob brings one drive up to the log as of the job's start. It copies missing blobs from other drives and only then, if
// there is a checkpoint, deletes expired ones. The fields down to putKeyring are inputs; the others are set while it runs.
type catchUpJob struct {
	key           []byte
	d             drive.Drive
	others        []drive.Drive
	want          []blobID
	hasBase       bool
	seq           kv.Seq // the newest batch in want
	retention     retention
	epoch         uint64
	wantBytes     int64 // bytes of want
	full          bool  // the last attempt failed with fsapi.NoSpace
	needsCapacity bool  // its capacity is not known otherwise
	lastKeyring   string
	putKeyring    func(context.Context, drive.Drive, string) ([]byte, error) // Options.putKeyring; nil: there is no keyring

	retryAtOnce bool   // Flush was called while it ran, so a failure skips the backoff
	keyring     []byte // the keyring now on the drive
	history     map[blobID]historyBlob
	measured    drive.Capacity
	lost        blobID // with errLost and errUnreachable
	err         error
}

// launchCatchUp starts the job of an idle drive. REQUIRES logMu.
func (s *Shipper) launchCatchUp(state *driveState) {
	j := &catchUpJob{
		key: s.o.StoreKey, d: state.d, want: s.logBlobs(), hasBase: s.base != nil, seq: s.lastShipped(), retention: s.retentionFor(state),
		lastKeyring: state.keyring, history: maps.Clone(state.history), epoch: s.epoch, wantBytes: s.baseBytes + s.groupBytes, full: errors.Is(state.err, fsapi.NoSpace),
	}
	if in := state.d.Info(); s.o.Capacity != nil && in.Kind == "dir" { // measuring a bucket may list it
		_, known := s.o.Capacity(in.ID)
		j.needsCapacity = !known
	}
	if s.o.Keyring != nil {
		j.putKeyring = s.o.putKeyring
	}
	for _, o := range s.sortedDrives() {
		if o != state {
			j.others = append(j.others, o.d)
		}
	}
	state.job, state.keyring = j, ""
	state.startCall(&s.jobs, func() { j.err = j.run(drive.Essential(s.ctx)) })
}

func (j *catchUpJob) run(ctx context.Context) (err error) {
	have := map[blobID]int64{}
	if err := listBlobs(ctx, j.d, func(o blobID, size int64) { have[o] = size }); err != nil {
		return err
	}
	if j.full {
		if err := j.dropHistory(ctx, have); err != nil {
			return err
		}
	}
	for _, o := range j.want {
		if _, ok := have[o]; ok {
			delete(have, o)
			continue
		}
		err := j.fetchBlob(ctx, o)
		if j.full && j.hasBase && o == *j.retention.base && errors.Is(err, fsapi.NoSpace) && j.dropOutdatedLog(ctx, have) {
			err = j.fetchBlob(ctx, o)
		}
		if err != nil {
			return err
		}
	}
	if j.needsCapacity {
		if c, err := j.d.Capacity(ctx); err == nil {
			j.measured, j.retention.maxBytes = c, capHistory(j.retention.maxBytes, c)
		}
	}
	if j.hasBase {
		if err := j.deleteExpired(ctx, have); err != nil {
			return err
		}
	}
	if j.putKeyring != nil {
		j.keyring, err = j.putKeyring(ctx, j.d, j.lastKeyring)
	}
	return err
}

// deleteExpired applies the retention to the blobs that are not in the log. unwanted maps them to their sizes.
func (j *catchUpJob) deleteExpired(ctx context.Context, unwanted map[blobID]int64) error {
	history := map[blobID]historyBlob{}
	for o, size := range unwanted {
		h, known := j.history[o]
		if !known {
			h = historyBlob{size: size}
			if !j.retention.keepsNothing() {
				r, err := openBlob(ctx, j.d, o, j.key)
				if err != nil && fsapi.KindOf(err) != fsapi.Corrupt {
					return err
				}
				if h.damaged = err != nil; !h.damaged {
					h.stamp = r.stamp
				}
			}
		}
		history[o] = h
	}
	j.history = history
	return deleteBlobs(ctx, j.d, history, j.retention.expiredBlobs(history))
}

// fetchBlob copies a blob from any other drive on which it verifies. It returns errLost if no drive has it, which
// requires a new checkpoint, and errUnreachable if an unreadable drive may have it.
func (j *catchUpJob) fetchBlob(ctx context.Context, o blobID) error {
	var unusable, failed []error
	for _, from := range j.others {
		if err := verifyBlob(ctx, from, o, j.key); err != nil {
			unusable = append(unusable, err)
			continue
		}
		err := copyBlob(ctx, from, j.d, o, j.key)
		if err == nil {
			return nil
		}
		if errors.Is(err, fsapi.NotExist) { // a larger group may have replaced it since it was verified
			if _, err := from.Stat(ctx, o.name()); errors.Is(err, fsapi.NotExist) {
				continue
			}
		}
		failed = append(failed, err)
	}
	if len(failed) > 0 {
		return errors.Join(failed...)
	}
	j.lost = o
	for _, err := range unusable {
		if !errors.Is(err, fsapi.NotExist) && !errors.Is(err, fsapi.Corrupt) {
			return fmt.Errorf("%w: %w", errUnreachable, err)
		}
	}
	return errLost
}

var (
	errLost        = errors.New("no drive has a blob of the log")
	errUnreachable = errors.New("a part of the metadata is on a drive that cannot be read now")
)

const copyBytes = 1 << 20

// copyBlob copies a blob, and verifies the copy.
func copyBlob(ctx context.Context, from, to drive.Drive, o blobID, key []byte) error {
	b, err := from.Stat(ctx, o.name())
	if err != nil {
		return err
	}
	w, err := to.Create(ctx, o.name(), b.Size)
	if err != nil {
		return err
	}
	defer w.Abort()
	buf := make([]byte, min(copyBytes, b.Size))
	for off := int64(0); off < b.Size; off += int64(len(buf)) {
		part := buf[:min(int64(len(buf)), b.Size-off)]
		if n, err := from.ReadAt(ctx, o.name(), off, part); n < len(part) {
			return err
		}
		if _, err := w.Write(part); err != nil {
			return err
		}
	}
	if err := w.Commit(ctx); err != nil {
		return err
	}
	return verifyBlob(ctx, to, o, key)
}

// putKeyring updates a drive's copy of the keyring, and returns it. was is the copy that the Shipper last
// wrote there; "": unknown. Safe for concurrent use.
func (o *Options) putKeyring(ctx context.Context, d drive.Drive, was string) ([]byte, error) {
	if was == "" && o.SalvageKeys != nil {
		if found, err := readSmall(ctx, d, nameKeyring); err == nil { // an unreadable copy must be replaced
			if err := o.SalvageKeys(ctx, found); err != nil {
				return nil, err
			}
		}
	}
	now := o.Keyring()
	if now == nil || was == string(now) {
		return now, nil
	}
	if err := d.Replace(ctx, nameKeyring, now); err != nil {
		return nil, err
	}
	return now, nil
}

// listBlobs calls fn for every checkpoint and group on a drive, with its size.
func listBlobs(ctx context.Context, d drive.Drive, fn func(blobID, int64)) error {
	return d.List(ctx, Prefix, "", func(b drive.Blob) error {
		if o, ok := parseName(b.Name); ok {
			fn(o, b.Size)
		}
		return nil
	})
}
