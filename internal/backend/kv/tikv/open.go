package tikv

import (
	"bytes"
	"context"
	"crypto/rand"
	"hash/maphash"

	client "github.com/tikv/client-go/v2/kv"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Engine is a kv.Engine whose state is in TiKV.
type Engine struct {
	kv.Engine
	s *store
}

var _ kv.Engine = (*Engine)(nil)

func newStore(o Options) *store {
	o.setDefaults()
	s := &store{
		opts: o, keyspace: o.Client.keyspace, seed: maphash.MakeSeed(), cache: newReadCache(o.CacheBytes),
		pins: timestampPins{count: map[uint64]int{}}, longValues: map[string]longRef{}, layers: []*layer{{}},
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

// Open takes over the store in the cluster, or creates it. Any previous writer is fenced from its next write on.
func Open(ctx context.Context, o Options) (*Engine, error) {
	s := newStore(o)
	inner, err := s.start(ctx)
	if err != nil {
		s.cancel()
		return nil, err
	}
	if s.opts.FenceCheckInterval > 0 {
		s.background.Go(s.runFenceChecks)
	}
	return &Engine{Engine: inner, s: s}, nil
}

// openAttempts limits the attempts of a takeover, so that the operator gets an error.
const openAttempts = 3

func (s *store) start(ctx context.Context) (kv.Engine, error) {
	// 1. Fence the previous writer.
	policy := s.opts.retryPolicy()
	policy.Attempts = openAttempts
	var ts uint64
	rand.Read(s.head.writer[:])
	unavailable := func(err error) bool { return fsapi.FailureOf(err) == fsapi.FailureUnavailable }
	err := policy.Do(ctx, unavailable, func(int) (err error) {
		ts, err = s.takeOver(ctx)
		return err
	})
	if err != nil {
		return nil, err
	}
	s.cache.advanceTo(ts)
	s.view.Store(&view{ts: ts, overlays: []*changeMap{nil}})
	// 2. Load the index of long values, whose pieces an overwrite must delete.
	if err := s.loadLongRefs(); err != nil {
		return nil, err
	}
	return kv.NewEngine(s, kv.Config{
		Last: s.committed, TailBytes: s.opts.TailBytes, RetainUnsynced: true, SlowSync: true, Clock: s.opts.Clock,
	})
}

// decodeState decodes the head and the position. Both are zero for an empty store.
func (k keyspace) decodeState(found map[string]client.ValueEntry) (h head, p kv.Position, err error) {
	if b := found[string(k.table(tabHead))].Value; len(b) > 0 {
		if h, err = decodeHead(b); err != nil {
			return h, p, err
		}
	}
	if b := found[string(k.key(tabKey, kv.StateKey()))].Value; len(b) > 0 {
		p, err = kv.DecodePosition(b[1:])
	}
	return h, p, err
}

// takeOver makes this process the writer (T1 in doc.go), and returns a timestamp at which it is. It is idempotent, so it can be
// retried after an unknown outcome.
func (s *store) takeOver(ctx context.Context) (uint64, error) {
	for {
		ts, err := s.tryTakeOver(ctx)
		if err == nil {
			return ts, nil
		}
		if !isConflict(err) {
			return 0, s.wrapError(err, "take the store over")
		}
		// Conflict with the previous writer's commit or with another takeover: retry.
	}
}

func (s *store) tryTakeOver(ctx context.Context) (uint64, error) {
	t, err := s.opts.Client.begin()
	if err != nil {
		return 0, err
	}
	found, err := s.batchGet(ctx, t, s.keysToRead(nil))
	if err != nil {
		return 0, err
	}
	h, p, err := s.keyspace.decodeState(found)
	if err != nil {
		return 0, err
	}
	s.committed = p
	if h.writer == s.head.writer {
		s.head = h
		return t.StartTS(), nil
	}
	next := head{epoch: h.epoch + 1, writer: s.head.writer, since: s.opts.Clock.Now(), writerName: s.opts.WriterName}
	if err := t.Set(s.keyspace.table(tabHead), next.encode()); err != nil {
		return 0, err
	}
	// Rewrite the position unchanged, so that the previous writer's in-flight transaction conflicts.
	position := s.keyspace.key(tabKey, kv.StateKey())
	value := found[string(position)].Value
	if len(value) == 0 {
		value = kv.AppendPosition([]byte{tagInline}, p)
	}
	if err := t.Set(position, value); err != nil {
		return 0, err
	}
	ts, err := commitTxn(ctx, t)
	if err == nil {
		s.head = next
	}
	return ts, err
}

// loadLongRefs loads the index of values that are stored in pieces. There are few.
func (s *store) loadLongRefs() error {
	from := s.keyspace.table(tabLong)
	it, err := s.opts.Client.kv.GetSnapshot(s.view.Load().ts).Iter(from, s.keyspace.table(tabLong+1))
	for ; err == nil && it.Valid(); err = it.Next() {
		ref, err := decodeLongRef(it.Value())
		if err != nil {
			return err
		}
		s.longValues[string(bytes.TrimPrefix(it.Key(), from))] = ref
	}
	return s.wrapError(err, "scan")
}
