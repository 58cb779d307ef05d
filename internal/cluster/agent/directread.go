package agent

import (
	"context"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/relay"
)

// reader implements relay.Options.Open. It caches the drive and segment locations that the leader sent.
func (x *directIO) reader(ctx context.Context, at *vfs.Layout) (relay.Reader, error) {
	s, err := x.store(ctx, at.KeyringGeneration)
	if err != nil {
		return nil, err
	}
	s.drives.learn(at.Drives)
	for _, g := range at.Segments {
		s.CacheLocation(&fsapi.Segment{ID: g.ID, Size: g.Size, Copies: g.Copies})
	}
	return s, nil
}

// ReadExtent implements relay.Reader.
func (s *termStore) ReadExtent(ctx context.Context, vol fsapi.VolumeID, ext *fsapi.Extent, off int64, p []byte) error {
	err := s.Store.ReadExtent(ctx, vol, ext, off, p)
	if err == nil {
		s.x.read.Add(int64(len(p)))
	} else {
		s.x.node.Log.Debug("asking the leader for data that cannot be read from the drives", "segment", ext.Loc.Segment, "err", err)
	}
	return err
}

// maxSuspects bounds the reports of bad copies in flight. A dropped report is repeated by the next read of that
// copy.
const maxSuspects = 4

// suspect implements blob.Options.ReportToLeader, without blocking. The leader verifies the copy and repairs it.
func (s *termStore) suspect(bad blob.PartRef) {
	select {
	case s.suspects <- struct{}{}:
	default:
		return
	}
	go func() {
		defer func() { <-s.suspects }()
		ctx, cancel := context.WithTimeout(context.Background(), heartbeatTimeout)
		defer cancel()
		if _, err := peer.Call[api.Empty](ctx, s.leader, peer.OpSuspect, bad); err != nil {
			s.x.node.Log.Warn("cannot tell the leader of a copy that may be bad", "segment", bad.Segment, "drive", bad.Drive, "err", err)
		}
	}()
}
