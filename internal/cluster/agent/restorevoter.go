package agent

import (
	"context"
	"log/slog"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/raft"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/store/datadir"
)

// StoppedVoter implements recovery.Voter, for a rollback or undo in the data directory of a voter.
type StoppedVoter struct {
	member *member.Membership
	raft   raft.Options
}

// OpenStoppedVoter returns this node's voter of the group cfg.Group; ok is false if it has none. It returns fsapi.Invalid
// for a witness or learner. There is nothing to close.
func OpenStoppedVoter(cfg config.Config) (v *StoppedVoter, ok bool, err error) {
	dir, log := datadir.Layout{Path: cfg.Data.Dir}, slog.New(slog.DiscardHandler)
	if !osfs.MayExist(dir.FS(), dir.Voter()) {
		return nil, false, nil
	}
	l, err := New(cfg, log, NewHost(cfg, log, nil).Part(cfg.Group))
	if err != nil || l == nil || l.replica == nil {
		return nil, false, err
	}
	if l.replica.witness || l.replica.isLearner() {
		return nil, false, fsapi.Errorf(fsapi.Invalid, "node %s cannot lead, and nothing was changed: run the command on the last leader", l.member.Name())
	}
	return &StoppedVoter{member: l.member, raft: l.replica.options()}, true, nil
}

// Name implements recovery.Voter.
func (v *StoppedVoter) Name() string { return v.member.Name() }

// Export implements recovery.Voter.
func (v *StoppedVoter) Export(base func(kv.StoreReader) error, apply func(kv.Batch) error) (kv.Position, error) {
	return raft.Export(v.raft, base, apply)
}

// Lead implements recovery.Voter.
func (v *StoppedVoter) Lead(ctx context.Context, m *meta.Store, storeKey []byte) error {
	t, err := member.OpenTable(ctx, m, storeKey, v.raft.Clock)
	if err != nil {
		return err
	}
	return t.SetLeader(ctx, v.member.NodeID)
}

// RetiredLog implements recovery.RetiredLog for a directory that forgetMetadata has filled.
type RetiredLog struct{ Dir datadir.Layout }

// Export implements recovery.RetiredLog.
func (l RetiredLog) Export(base func(kv.StoreReader) error, apply func(kv.Batch) error) (kv.Position, error) {
	return raft.Export(raft.Options{FS: l.Dir.FS(), Dir: l.Dir.Raft(), Clock: clock.Real, Log: slog.New(slog.DiscardHandler)}, base, apply)
}

// Keyring implements recovery.RetiredLog.
func (RetiredLog) Keyring(ctx context.Context, m *meta.Store) ([]byte, error) {
	return (&loggedKeyring{records: m}).load(ctx)
}
