package raft

import (
	"errors"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// LogSummary describes the log of a stopped node.
type LogSummary struct {
	Node    NodeID
	Members Members
	// Term and Index identify the last entry. The most complete log has the highest Term and, among those, the highest Index.
	Term, Index uint64
	// Last is the newest batch in the log, or zero if all batches have been compacted into the tables.
	Last kv.Position
}

// SummarizeLog summarizes a stopped node's log, so that the caller can choose the best node for Recover.
func SummarizeLog(o Options) (r LogSummary, err error) {
	err = withOfflineLog(o, func(l *raftLog) error {
		s, last := l.durableState(), uint64(0)
		if last, err = l.LastIndex(); err != nil {
			return err
		}
		r = LogSummary{Node: s.node, Members: membersOf(s.conf), Index: last}
		if r.Term, err = l.Term(last); err != nil {
			return err
		}
		for i := last; i > s.compacted.index && r.Last.Seq == 0; i-- {
			entries, err := l.Entries(i, i+1, 0)
			if err != nil {
				return err
			}
			if c, ok, err := decodeEntry(entries[0]); err != nil {
				return err
			} else if ok {
				r.Last = kv.Position{Seq: c.Seq, Stamp: c.Stamp}
			}
		}
		return nil
	})
	return r, err
}

// Recover makes a stopped node the only voter of its group after a majority of the voters is permanently lost. It
// commits the node's entire log. Acknowledged batches that only the lost nodes had are lost. No other member of the old
// group may ever run again; nodes must rejoin under new IDs.
func Recover(o Options) error {
	return withOfflineLog(o, func(l *raftLog) error {
		s := l.durableState()
		if len(s.conf.GetVoters()) == 0 {
			return fsapi.Errorf(fsapi.Invalid, "kv: node %d was never a member: it has nothing to recover", s.node)
		}
		last, err := l.LastIndex()
		if err != nil {
			return err
		}
		s.hard.commit, s.confIndex = last, last
		s.conf = &pb.ConfState{Voters: []uint64{uint64(s.node)}}
		return l.save(s, nil)
	})
}

// withOfflineLog locks a stopped node's directory and calls f with its log. Without o.ID, it may be any node's.
func withOfflineLog(o Options, f func(l *raftLog) error) error {
	anyNode := o.ID == 0
	if anyNode {
		o.ID = maxNodeID
	}
	if err := o.setDefaults(); err != nil {
		return err
	}
	unlock, err := lockDir(&o)
	if err != nil {
		return err
	}
	l, err := openLog(o.FS, logDir(o.Dir))
	if err == nil {
		if node := l.durableState().node; node != o.ID && !anyNode {
			err = fsapi.Errorf(fsapi.Invalid, "kv: %s belongs to node %d, not %d", o.Dir, node, o.ID)
		} else {
			err = f(l)
		}
		l.close()
	}
	return errors.Join(err, unlock())
}
