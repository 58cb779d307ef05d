package tikv

import (
	"context"
	"crypto/rand"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/clock"
)

// View is a read-only engine with the state that the store had when it was opened. It does not fence the writer.
type View struct{ *kv.Follower }

// OpenView opens a View. Until it is closed, the cluster keeps the versions that it reads.
func OpenView(ctx context.Context, o Options) (*View, error) {
	s := newStore(o)
	f, err := s.startView(ctx)
	if err != nil {
		s.cancel()
		return nil, err
	}
	if s.opts.FenceCheckInterval > 0 {
		s.background.Go(s.keepSafePoint)
	}
	return &View{f}, nil
}

func (s *store) startView(ctx context.Context) (*kv.Follower, error) {
	rand.Read(s.head.writer[:]) // it only names the safe point
	t, err := s.opts.Client.begin()
	if err != nil {
		return nil, s.wrapError(err, "begin")
	}
	found, err := s.batchGet(ctx, t, s.keysToRead(nil))
	if err != nil {
		return nil, s.wrapError(err, "read the position")
	}
	if _, s.committed, err = s.keyspace.decodeState(found); err != nil {
		return nil, err
	}
	s.cache.advanceTo(t.StartTS())
	s.view.Store(&view{ts: t.StartTS(), overlays: []*changeMap{nil}})
	return kv.Follow(s, kv.Config{Last: s.committed, TailBytes: s.opts.TailBytes, Clock: s.opts.Clock})
}

// keepSafePoint protects the view from TiKV's garbage collection until the store closes.
func (s *store) keepSafePoint() {
	for {
		_ = s.setSafePoint(s.ctx, safePointTTL) // without it a late read fails, and says why
		if clock.Sleep(s.ctx, s.opts.Clock, s.opts.FenceCheckInterval) != nil {
			_ = s.setSafePoint(context.Background(), 0) // on an error the safe point expires by itself
			return
		}
	}
}

// CatchUp does nothing, because a View never advances.
func (*View) CatchUp(context.Context) error { return nil }

// Failure returns nil, because a View polls nothing.
func (*View) Failure() error { return nil }
