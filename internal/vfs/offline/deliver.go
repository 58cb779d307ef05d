package offline

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/remote"
)

const (
	// retryInterval is the pause after a failed delivery, for example to a server that is full.
	retryInterval = time.Minute
	// reconnectPoll is the pause after an interrupted one.
	reconnectPoll = 500 * time.Millisecond
	// maxInterruptions in a row count as a failure if the mount has stayed connected, so that calls stop waiting.
	maxInterruptions = 20
	// byeTimeout bounds the end of the replay's session, which has nothing that the spool lacks.
	byeTimeout = 2 * time.Second
)

// runDelivery sends the spool whenever the server is connected, until ctx ends.
func (s *spool) runDelivery(ctx context.Context) {
	defer s.stopDelaying()
	for ctx.Err() == nil {
		var again <-chan time.Time
		if s.Pending() {
			s.deliverAll(ctx)
			again = time.After(retryInterval)
		}
		select {
		case <-s.sendSoon:
		case <-again:
		case <-ctx.Done():
		}
	}
}

// deliverAll tries each entry once, through any number of outages.
func (s *spool) deliverAll(ctx context.Context) {
	var second *remote.FS
	defer func() {
		if second != nil {
			bye, cancel := context.WithTimeout(context.WithoutCancel(ctx), byeTimeout)
			defer cancel()
			_ = second.Close(bye) // see byeTimeout
		}
	}()
	for interruptions := 0; s.awaitConnection(ctx); {
		connections := s.session.Presence.Connections()
		var err error
		if second == nil {
			second, err = s.session.OpenReplaySession(ctx)
		}
		if err == nil {
			err = s.attempt(ctx, second)
		}
		if err == nil || clock.Sleep(ctx, clock.Real, reconnectPoll) != nil {
			return
		}
		interruptions++
		if !s.session.Presence.Connected() || s.session.Presence.Connections() != connections {
			interruptions = 0
			s.restartDelay()
		}
		if interruptions == maxInterruptions {
			s.failAll(err)
			return
		}
	}
}

// awaitConnection returns false if ctx ends first.
func (s *spool) awaitConnection(ctx context.Context) bool {
	for ctx.Err() == nil && !s.session.Presence.Connected() {
		select {
		case <-s.sendSoon:
		case <-time.After(reconnectPoll):
		case <-ctx.Done():
		}
	}
	return ctx.Err() == nil
}

// attempt replays the batches, oldest first. It fails only if it was interrupted.
func (s *spool) attempt(ctx context.Context, second *remote.FS) error {
	for tried := map[*batch]bool{}; ; {
		b, snapshot := s.nextBatch(tried)
		if b == nil {
			return nil
		}
		tried[b] = true
		r := &replay{
			ctx: ctx, session: second, host: s.host, batch: snapshot, onBegin: s.begin, onUpdate: s.noteUpdate, onProgress: s.noteProgress,
			onEnd: func(d *delivery, err error) { s.end(b, d, err) },
		}
		if err := r.run(); err != nil {
			return err
		}
	}
}

// nextBatch returns the oldest batch that was not tried, and a copy of it. If there is none, calls stop waiting.
func (s *spool) nextBatch(tried map[*batch]bool) (b, snapshot *batch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, b := range s.batches {
		if !tried[b] {
			for _, e := range b.Entries { // no replay reads them now
				e.Deleted = e.Deleted || e.unlinked
			}
			return b, &batch{At: b.At, Entries: slices.Clone(b.Entries)}
		}
	}
	s.stopDelayingLocked()
	return nil, nil
}

func (s *spool) stopDelaying() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopDelayingLocked()
}

func (s *spool) stopDelayingLocked() {
	s.delaying = false
	s.progress.Notify()
}

func (s *spool) restartDelay() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.deadline = time.Time{}
}

func (s *spool) noteProgress() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.soft {
		s.deadline = time.Now().Add(hardDelay)
	}
}

func (s *spool) failAll(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, b := range s.batches {
		for _, e := range b.Entries {
			s.failLocked(e, err)
		}
	}
	s.stopDelayingLocked()
}

func (s *spool) failLocked(e *entry, err error) {
	if e.err == nil {
		s.log.Error("an unsent file is not saved yet", "path", e.path(), "err", err)
	}
	e.err, e.tried = fsapi.Wrap(fsapi.KindOf(err), err, "send "+e.path()), true
	s.progress.Notify()
}

// begin sets entry.Begun.
func (s *spool) begin(e *entry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e.Begun = true
	s.version++
}

// noteUpdate sets entry.Update, and with save writes it to the journal at once.
func (s *spool) noteUpdate(e *entry, r updateRecord, save bool) {
	s.mu.Lock()
	e.Update = &r
	s.version++
	s.mu.Unlock()
	if save {
		_, _ = s.save(storeInterval) // if the journal lacks it after a crash, a half-updated file gets a conflict copy
	}
}

// end records the outcome of a delivery, and lets go of its entry unless it has failed for now.
func (s *spool) end(b *batch, d *delivery, err error) {
	refused := isRefusal(err)
	if refused {
		err = s.giveUp(d, err)
	}
	if err == nil && d.dropped != "" && s.dir != "" {
		err = s.dir.reportLoss(d.batch, d.dropped)
	}
	lost := refused || d.dropped != ""
	if err == nil {
		s.recordLoss(d, lost)
		s.onDelivered(d)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		s.failLocked(d.entry, err)
		return
	}
	if d.dropped != "" {
		s.log.Error("an unsent change could not be applied", "path", d.path(), "report", d.dropped)
	}
	if lost {
		s.lost = addNamed(s.lost, d.path())
	}
	if d.conflict != "" {
		s.log.Warn("a file was changed on the server, or a lock was lost, while this computer was away: both versions are kept", "copy", d.conflict)
		s.conflicts = append(s.conflicts, d.conflict)
	}
	s.removeLocked(b, d.entry)
}

// giveUp handles an entry that the server refuses for good. It fails if the entry must stay in the spool.
func (s *spool) giveUp(d *delivery, refusal error) error {
	d.lacksWrites = d.changesContent()
	if len(d.Ranges) == 0 {
		d.dropped += fmt.Sprintf("The server refused to create or change %q: %v.\n", d.path(), refusal)
		return nil
	}
	if s.dir == "" {
		return refusal
	}
	s.log.Error("the server refuses an unsent file", "path", d.path(), "kept_in", s.dir.join(refusedName), "err", refusal)
	return s.dir.setAside(d.batch, d.entry)
}

// recordLoss puts what has not reached its file into the session's record of losses.
func (s *spool) recordLoss(d *delivery, lost bool) {
	losses := &s.session.Losses
	err := fsapi.Errorf(fsapi.Lost, "%s lacks changes that were not synced: strake status says what became of them", d.path())
	if d.adopted && d.lacksWrites && (d.existing == nil || d.Removed) { // a program may still read the deleted file
		losses.FailHandles(d.Ino, err)
	}
	if lost || d.conflict != "" {
		losses.Record(remote.Loss{Ino: d.Ino, Err: err, Content: d.lacksWrites, Lasting: lost || d.keepsName, Kept: !lost})
		for _, name := range d.Names {
			losses.Record(remote.Loss{Ino: name.Dir, Err: err, Kept: !lost})
		}
	}
}
