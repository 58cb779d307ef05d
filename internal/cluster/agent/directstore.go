package agent

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/erasure"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// termStore is the blob store of a trusted node for one leader's term. Its keys come from that leader and stay in
// memory. They are never wiped, because a batch in progress would go on encrypting with all-zero keys. Safe for
// concurrent use.
type termStore struct {
	*blob.Store // valid once open has succeeded, as is keys
	keys        *keyring.Keyring
	unfollow    func() // ends the resizing of the cache; set with keys
	index       followerIndex
	accessed    accessLog

	x          *directIO
	term       uint64
	leader     *member.Link
	drives     *nodeDrives
	suspects   chan struct{} // one token for each report to the leader that is under way
	fetchLock  chan struct{} // a mutex for fetching keys; a channel, so that waiters can be cancelled
	generation atomic.Uint64 // the generation of keys; 0 before the first fetch
}

// anyGeneration is the lowest keyring generation, so any keys satisfy it.
const anyGeneration = 1

func newTermStore(x *directIO, term uint64) *termStore {
	return &termStore{
		x: x, term: term, index: followerIndex{x: x}, drives: newNodeDrives(x),
		suspects:  make(chan struct{}, maxSuspects),
		fetchLock: make(chan struct{}, 1),
		leader: member.NewLink(member.LinkOptions{
			Identity: x.member.Identity, Service: peer.MemberService,
			Target: func() ([]string, member.NodeID) { return []string{x.roster.leader().Address}, 0 },
		}),
	}
}

// open fetches the keys from the leader, unless the store already has that generation or a later one. The first
// fetch also opens the blob store.
func (s *termStore) open(ctx context.Context, generation uint64) error {
	generation = max(generation, anyGeneration)
	if s.generation.Load() >= generation {
		return nil
	}
	select {
	case s.fetchLock <- struct{}{}:
	case <-ctx.Done():
		return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for the keys")
	}
	defer func() { <-s.fetchLock }()
	if s.generation.Load() >= generation {
		return nil
	}
	keys, err := s.fetchKeys(ctx)
	if err != nil {
		return err
	}
	if s.keys != nil {
		s.keys.Adopt(keys)
	} else if err := s.openBlob(keys); err != nil {
		return err
	}
	s.generation.Store(keys.Generation())
	return nil
}

func (s *termStore) fetchKeys(ctx context.Context) (*keyring.Keyring, error) {
	if _, err := s.leader.Control(ctx); err != nil && !errors.Is(err, fsapi.Unauthorized) { // it is starting, or its term has ended
		return nil, fsapi.Errorf(fsapi.NoDevice, "cannot ask the leader for the keys: %s", err.Error())
	}
	a, err := peer.Call[peer.Keys](ctx, s.leader, peer.OpKeys, api.Empty{})
	if err != nil {
		return nil, err
	}
	defer clear(a.Plain)
	return keyring.Import(a.Plain, a.Generation)
}

func (s *termStore) openBlob(keys *keyring.Keyring) (err error) {
	n := s.x.node
	cacheBytes := func() int64 { return n.Config.MemorySizes().Chunks / 2 }
	sizes := n.Config.MemorySizes()
	s.Store, err = blob.New(blob.Options{
		Index: &s.index, Keys: keys, Drives: s.drives, Node: nodeLabel(s.x.member.NodeID), PendingReadBytes: s.drives.pending, ReportToLeader: s.suspect,
		Speeds: &s.x.speeds, BlockFrames: keys.BlockFrames,
		CacheBytes: cacheBytes(), PrefetchBytes: sizes.Prefetch / 2, Workers: sizes.Workers, Clock: n.Clock, Log: n.Log,
		ShardBufferBytes: n.Config.Buffer(blob.DefaultShardBufferBytes, 16<<20), ErasureBytes: n.Config.Buffer(erasure.DefaultMemory, 4<<20),
	})
	if err != nil {
		return err
	}
	s.keys, s.unfollow = keys, n.Config.Share.Follow(func() { s.ResizeCache(cacheBytes()) })
	return nil
}

// close closes the store's links and its blob store. Later calls fail.
func (s *termStore) close() {
	s.leader.Close()
	s.drives.links.close()
	s.fetchLock <- struct{}{}
	defer func() { <-s.fetchLock }()
	if s.keys == nil {
		return
	}
	s.unfollow()
	if err := s.Close(); err != nil {
		s.x.node.Log.Warn("cannot close the direct path to the drives", "err", err)
	}
}
