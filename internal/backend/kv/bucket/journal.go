package bucket

import (
	"context"
	"errors"
	"sync"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/object/twin"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Up to maxInFlight consecutive journal objects are uploaded concurrently. If one collides with a new writer's fence,
// those after it are void. The new writer therefore continues epochGap numbers after its fence, beyond any that its
// predecessor may have used.
const (
	maxInFlight = 2 // part of the stored format too: see provesStored
	epochGap    = 8 // part of the stored format: see FORMAT.md
)

// journal tracks the writer's uploads of journal objects. A batch is durable only when its object and all earlier ones
// exist (B3 in doc.go).
type journal struct {
	epoch uint64 // does not change

	mu        sync.Mutex
	next      uint64            // all objects before this number are durable; guarded by mu
	inFlight  []*conditionalPut // numbered consecutively from next; guarded by mu
	changed   chans.Broadcast   // notified when an upload ends
	journaled kv.Position       // the last durable batch; guarded by mu
	fences    []uint64          // numbers of the fences at or after the manifest's replayFrom; guarded by mu

	sinceCheckpoint struct {
		sync.Mutex
		bytes, objects int64
	}
}

func (j *journal) size() int64 {
	j.sinceCheckpoint.Lock()
	defer j.sinceCheckpoint.Unlock()
	return j.sinceCheckpoint.bytes
}

// countObject accounts for an object of n bytes and reports whether a checkpoint is due.
func (j *journal) countObject(n int64, o *Options) bool {
	j.sinceCheckpoint.Lock()
	defer j.sinceCheckpoint.Unlock()
	j.sinceCheckpoint.bytes += n
	j.sinceCheckpoint.objects++
	return j.sinceCheckpoint.bytes >= o.CheckpointBytes || j.sinceCheckpoint.objects >= o.CheckpointObjects
}

// pruneFences forgets the fences before from.
func (j *journal) pruneFences(from uint64) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for len(j.fences) > 0 && j.fences[0] < from {
		j.fences = j.fences[1:]
	}
}

// uploadThrough blocks until all batches up to seq are durable. Concurrent callers share the uploads.
func (s *store) uploadThrough(ctx context.Context, seq kv.Seq) error {
	j := &s.journal
	j.mu.Lock()
	defer j.mu.Unlock()
	for j.journaled.Seq < seq {
		if err := s.failure(); err != nil {
			return err
		}
		put, err := s.nextUpload(seq)
		if err != nil {
			return err
		}
		if put == nil { // wait for another caller's upload
			changed := j.changed.Next()
			j.mu.Unlock()
			select {
			case <-changed:
			case <-ctx.Done():
				j.mu.Lock()
				return s.errInterrupted(ctx)
			}
			j.mu.Lock()
			continue
		}
		put.sent = true
		j.mu.Unlock()
		won, err := s.remote.createBoth(ctx, put.key, put.body)
		j.mu.Lock()
		if err := s.finishUpload(put, won, err); err != nil {
			return err
		}
	}
	return nil
}

// nextUpload returns the next object to upload or retry. It returns nil if all batches up to seq, or maxInFlight
// objects, are in flight. REQUIRES: journal.mu held.
func (s *store) nextUpload(seq kv.Seq) (*conditionalPut, error) {
	j := &s.journal
	last := j.journaled.Seq
	for _, put := range j.inFlight {
		if !put.sent {
			return put, nil
		}
		last = put.payload.last.Seq
	}
	if last >= seq || len(j.inFlight) >= maxInFlight {
		return nil, nil
	}
	p, ok := s.queue.pop()
	if !ok {
		return nil, fsapi.Errorf(fsapi.Corrupt, "kv: batch %d is neither in the journal nor queued", seq)
	}
	put := j.newPut(s.remote, kindBatches, j.next+uint64(len(j.inFlight)), p.data)
	put.payload = p
	j.inFlight = append(j.inFlight, put)
	return put, nil
}

// newPut seals a journal object for a put-if-absent. REQUIRES: mu held, once the store has started.
func (j *journal) newPut(r *bucketClient, k objectKind, number uint64, plain []byte) *conditionalPut {
	h := header{kind: k, epoch: j.epoch, number: number, salt: r.newSalt()}
	if number == j.next {
		copy(h.salt[:], saltInOrder)
	}
	return &conditionalPut{key: journalKey(number), body: seal(r.key, h, plain)}
}

// finishUpload records an upload's result and advances the durable prefix. After a transient error the object stays
// queued for a retry. It returns fsapi.Fenced if another writer took the number. REQUIRES: journal.mu held.
func (s *store) finishUpload(put *conditionalPut, won bool, err error) error {
	j := &s.journal
	defer j.wakeWaiters()
	put.sent, put.stored = won, won
	switch {
	case err == nil && !won:
		return s.fail(s.errFenced(put.key))
	case err != nil && isPermanent(err):
		return s.fail(err)
	case err != nil:
		return fsapi.Wrap(fsapi.KindOf(err), err, "kv: write the journal")
	}
	s.recordOwnership()
	for len(j.inFlight) > 0 && j.inFlight[0].stored {
		first := j.inFlight[0]
		j.inFlight = j.inFlight[1:]
		j.next++
		s.full.err.Store(nil)
		j.journaled = first.payload.last
		s.queue.release(int64(len(first.payload.data)))
		if j.countObject(int64(len(first.body)), &s.opts) {
			chans.Wake(s.checkpointDue)
		}
	}
	return nil
}

// wakeWaiters REQUIRES: mu held.
func (j *journal) wakeWaiters() {
	j.changed.Notify()
}

// recordOwnership records that this writer has just proved that it is not fenced.
func (s *store) recordOwnership() { s.lastOwnershipProof.Store(s.opts.Clock.Now().UnixNano()) }

func (s *store) errFenced(key string) error {
	return fsapi.Errorf(fsapi.Fenced, "kv: %s: another writer has taken over (it made %s): this process refuses every further write; start it again to take over in turn", s.remote.Info().URL, key)
}

// journalRecord is a decoded journal object.
type journalRecord struct {
	number uint64
	kind   objectKind
	epoch  uint64
	plain  []byte // encoded batches, or the writer's name in a fence
	size   int64  // of the object
	salt   salt
	faults [2]error // of its copies when it was read
}

// isFence reports whether the object starts an epoch.
func (r *journalRecord) isFence() bool { return r.kind == kindFence || r.kind == kindLegacyFence }

// nextNumber returns the number of the following journal object.
func (r *journalRecord) nextNumber() uint64 {
	if r.kind == kindFence {
		return r.number + epochGap
	}
	return r.number + 1
}

func (c *bucketClient) journalFormat(n uint64) twin.Format[journalRecord] {
	f := sealedFormat(c.key, 64<<10, func(h header, plain []byte) (rec journalRecord, err error) {
		if h.number != n || h.kind != kindBatches && h.kind != kindFence && h.kind != kindLegacyFence {
			return rec, fsapi.Errorf(fsapi.Corrupt, "it is object %d of kind %d", h.number, h.kind)
		}
		return journalRecord{number: n, kind: h.kind, epoch: h.epoch, plain: plain, salt: h.salt}, nil
	})
	f.Newer = func(a, b journalRecord) bool { return a.epoch > b.epoch } // a fence, and the batches that it has kept out
	return f
}

// readJournal reads and verifies journal object n. ok is false if neither copy exists.
func (c *bucketClient) readJournal(ctx context.Context, n uint64) (rec journalRecord, ok bool, err error) {
	rec, p, err := c.readJournalPair(ctx, n)
	return rec, p != nil, err
}

// readJournalPair is readJournal with a pair, or nil, in place of ok.
func (c *bucketClient) readJournalPair(ctx context.Context, n uint64) (journalRecord, *twin.Pair, error) {
	rec, p, err := twin.Read(ctx, c.Store, journalKey(n), c.journalFormat(n))
	switch {
	case errors.Is(err, fsapi.NotExist):
		return rec, nil, nil
	case err != nil:
		return rec, nil, err
	}
	rec.size, rec.faults = int64(len(p.Body)), p.Faults
	return rec, p, nil
}

// repairJournal is readJournal for a new writer, which builds only on objects that have both copies (B7).
func (c *bucketClient) repairJournal(ctx context.Context, n uint64) (journalRecord, bool, error) {
	for range maxLostPuts {
		rec, p, err := c.readJournalPair(ctx, n)
		if p == nil {
			return rec, false, err
		}
		if err := p.Write(ctx, p.Body); !errors.Is(err, fsapi.Precondition) {
			return rec, true, err
		}
	}
	return journalRecord{}, false, c.errContended(journalKey(n))
}
