package agent

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/raft"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/rollback"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/telemetry"
	"github.com/strakefs/strake/internal/store/backup"
	"github.com/strakefs/strake/internal/store/drives"
)

// Remains describes what a voter has of the metadata.
type Remains struct {
	Node string `json:"node"`
	// Of several nodes, the one with the highest term has the most, and of these the one with the highest index.
	Term  uint64    `json:"term"`
	Index uint64    `json:"index"`
	Last  time.Time `json:"last,omitzero"` // of the newest change, if the log still has one
	Alone bool      `json:"alone"`         // it goes on alone from its next start on
	// Group is the metadata group that this is about, and Groups are the further ones where it is the first.
	Group  uint32    `json:"group,omitempty"`
	Groups []Remains `json:"groups,omitempty"`
}

// Recover says what this node has of the metadata, and with alone makes it the only one that keeps it:
// most of the others are lost for good. Its server must not run.
func Recover(_ context.Context, cfg config.Config, alone bool) (out Remains, err error) {
	log, err := telemetry.NewLogger(os.Stderr, cfg.Log.Level, cfg.Log.Format)
	if err != nil {
		return out, err
	}
	l, err := New(cfg, log, NewHost(cfg, log, nil).Part(cfg.Group))
	if err != nil {
		return out, err
	}
	if l == nil || l.replica == nil || l.replica.learns() {
		return out, fsapi.Errorf(fsapi.Invalid, "%s is not the data directory of a voter: there is nothing to recover", cfg.Data.Dir)
	}
	if l.replica.witness {
		return out, fsapi.Errorf(fsapi.Invalid, "node %s is a witness: it has no keys, and cannot continue alone. Start it together with one other voter, or run this command on a voter that has drives", l.member.Name())
	}
	lock, err := l.Dir.Take(l.FS)
	if err != nil {
		return out, err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	r, err := raft.SummarizeLog(l.replica.options())
	if err != nil {
		return out, err
	}
	out = Remains{Node: l.member.Name(), Group: cfg.Group, Term: r.Term, Index: r.Index}
	if r.Last.Seq != 0 {
		out.Last = r.Last.Stamp.Time()
	}
	if !alone {
		return out, nil
	}
	if err := l.replica.book.Alone(l.member.NodeID); err != nil {
		return out, err
	}
	out.Alone = true
	return out, raft.Recover(l.replica.options())
}

// lastBatch returns the position of an engine, without an epoch.
func lastBatch(e kv.Engine) (checkpoint.Position, error) {
	s, err := e.Snapshot()
	if err != nil {
		return checkpoint.Position{}, err
	}
	end := checkpoint.Position{Seq: s.Seq(), Stamp: s.Stamp()}
	return end, s.Close()
}

// recordForkPoint records where the log of a voter ended that continues alone. The lost voters may have copied
// later batches to drives, which are then preserved.
func recordForkPoint(ctx context.Context, m *meta.Store, end checkpoint.Position, now time.Time) (err error) {
	if end.Epoch, err = backup.RecordedEpoch(ctx, m); err != nil {
		return err
	}
	return drives.RecordRecovery(ctx, m, rollback.Recovery{Head: end, Time: now.UTC()})
}
