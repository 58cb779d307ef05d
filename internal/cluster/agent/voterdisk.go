package agent

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/strakefs/strake/internal/backend/kv/raft"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/problem"
)

// A voter that cannot open its metadata still serves its drives, and reports the failure. A full or unwritable
// disk is retried. A damaged replica is unusable, since its votes and acknowledgements are unknown: the leader
// gives the node a new incarnation (voter.ID), which copies all metadata from the other voters.

const (
	openRetry      = 5 * time.Second  // between two attempts to open the metadata
	corruptTimeout = 10 * time.Second // how long an open replica must report corruption to count as lost
)

// open retries until the node's replica is open. It returns nil and no error if ctx ends. It returns an error,
// which must end the process, only if this node has the only copy of the metadata.
func (v *replica) open(ctx context.Context) (*raft.Node, error) {
	for {
		r, err := v.tryOpen()
		v.mu.Lock()
		logged := v.failure != nil
		v.raft, v.failure = r, err
		v.mu.Unlock()
		if err == nil {
			return r, nil
		}
		if v.onlyCopy() {
			return nil, err
		}
		if !logged {
			v.node.Log.Error("this node serves its drives, but cannot open its metadata", "err", problem.OneLine(err))
		}
		again := v.node.Clock.After(openRetry)
		if errors.Is(err, fsapi.Corrupt) {
			again = nil // wait for the leader to assign a new incarnation, which restarts the server
		}
		select {
		case <-ctx.Done():
			return nil, nil
		case <-again:
		}
	}
}

// onlyCopy reports whether this node's standalone store has yet to bootstrap the Raft group.
func (v *replica) onlyCopy() bool {
	return v.state.First() && !v.state.Begun() && osfs.MayExist(v.node.FS, v.node.Dir.Meta())
}

func (v *replica) tryOpen() (*raft.Node, error) {
	incarnation := v.state.Incarnation()
	if v.state.Renewed() {
		dir := v.node.Dir.Raft()
		err := v.node.FS.RemoveAll(dir)
		if err == nil {
			err = v.node.FS.SyncDir(filepath.Dir(dir))
		}
		if err != nil {
			return nil, fsapi.Wrap(fsapi.IO, err, "remove "+dir)
		}
	}
	o := v.options()
	if v.state.First() && !o.MustExist { // the store that this machine had becomes the cluster's
		if err := raft.Bootstrap(o, v.node.Dir.Meta()); err != nil && !errors.Is(err, fsapi.Exist) {
			return nil, err
		}
	}
	r, err := raft.Open(o)
	if err != nil {
		return nil, err
	}
	if err := v.state.Begin(incarnation); err != nil {
		return nil, errors.Join(err, r.Close())
	}
	v.links.Run(r)
	return r, nil
}

func (v *replica) close() (err error) {
	if r := v.running(); r != nil {
		err = r.Close()
	}
	v.links.Close()
	return err
}

// running returns the Raft node, or nil while the replica is not open.
func (v *replica) running() *raft.Node {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.raft
}

// failureState returns why the replica does not work, or nil if it works or is still opening. lost is set if it
// is corrupt and needs a new incarnation.
func (v *replica) failureState() (why error, lost bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.raft == nil {
		return v.failure, errors.Is(v.failure, fsapi.Corrupt)
	}
	why = v.raft.Status().Failure
	switch {
	case !errors.Is(why, fsapi.Corrupt):
		v.damaged = time.Time{}
	case v.damaged.IsZero():
		v.damaged = v.node.Clock.Now()
	default:
		lost = v.node.Clock.Now().Sub(v.damaged) > corruptTimeout
	}
	return why, lost
}

// reincarnate begins the incarnation that the leader has given this node.
func (v *replica) reincarnate(incarnation uint32) {
	v.node.Log.Info("this node copies all metadata again from the other voters")
	if err := v.state.Renew(incarnation); err != nil {
		v.node.Log.Error("this node cannot begin to copy the metadata again; trying again", "err", err)
		return
	}
	v.restart()
}
