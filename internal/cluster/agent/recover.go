package agent

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/strakefs/strake/internal/backend/kv/raft"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/telemetry"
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
	l, err := New(cfg, log)
	if err != nil {
		return out, err
	}
	if l == nil || l.replica == nil {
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
	r, err := raft.Examine(l.replica.options())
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
	if err := l.replica.book.Alone(l.member.Number); err != nil {
		return out, err
	}
	out.Alone = true
	return out, raft.Recover(l.replica.options())
}
