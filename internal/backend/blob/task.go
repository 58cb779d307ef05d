package blob

import (
	"context"

	"github.com/strakefs/strake/internal/backend/blob/segment"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/erasure"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// In a cluster, the leader plans upkeep and the nodes move the bytes. To copy, rebuild or check parts of a segment,
// the store picks sources and a node, gets a ticket for each blob from its drive, and sends the node a Task.
// The node's Worker runs the code that the store would run.
//
//   - Only success is believed. After any failure the store does the work itself, so no part is taken for bad and no
//     drive is blamed on another node's word.
//   - The only checksum of a frame is its seal. So replicas are copied and checked, and shards are first made, by nodes
//     that have the keys (D8); best by one that holds the source or the target.
//   - Shards have checksums of their own. A node without keys rebuilds and checks those on its own drives, where it
//     could lose them anyway. Nothing that it says counts for another node's drive.
//   - Tickets never allow a deletion, and end with the task and with the term (D7).

// Crew is the nodes that run tasks. Safe for concurrent use.
type Crew interface {
	// Hands are the nodes that can be asked now, and whose drives issue tickets. It does no I/O.
	Hands() []Hand
	// NodeOf is the name of the node that serves a drive; "": none does.
	NodeOf(d drive.Info) string
	// Send has a node run a task. An error says that the node runs none now.
	Send(ctx context.Context, node string, e *Task) (Report, error)
}

// Hand is a node that runs tasks.
type Hand struct {
	Node string
	Keys bool // the administrator trusts it with them
}

// TaskKind is what a task does. The values are sent between nodes.
type TaskKind string

// The tasks.
const (
	TaskCopy        TaskKind = "copy"         // read the segment, verify every frame, and write it as replicas or shards
	TaskRebuild     TaskKind = "rebuild"      // write shards from others of their copy
	TaskCheck       TaskKind = "check"        // verify one replica or shard
	TaskCheckFrames TaskKind = "check-frames" // verify every frame that the data shards of a copy hold
)

// Task is work on one segment that the leader gives to a node.
type Task struct {
	Kind    TaskKind      `json:"kind"`
	Segment fsapi.Segment `json:"segment"` // without its copies
	From    Side          `json:"from"`
	To      Side          `json:"to,omitzero"`
}

// Side is the parts of one copy that a task reads, or those that it writes.
type Side struct {
	K     int    `json:"k,omitempty"` // as in fsapi.CopyPlace
	M     int    `json:"m,omitempty"`
	Parts []Part `json:"parts"`
}

// Part is a replica or shard that a task reads or writes.
type Part struct {
	Shard  int          `json:"shard,omitempty"` // its index, where it is one
	Node   string       `json:"node"`
	Drive  string       `json:"drive"` // its name, for messages
	Ticket drive.Ticket `json:"ticket"`
}

// Info is what a node knows of the part's drive.
func (p *Part) Info() drive.Info { return drive.Info{ID: p.Ticket.Drive, Name: p.Drive} }

// Report is how a task went.
type Report struct {
	Done      bool   `json:"done,omitempty"`      // all was verified, and what was written is durable
	Failure   string `json:"failure,omitempty"`   // why not, for people
	Unreached string `json:"unreached,omitempty"` // a node whose drive did not answer
}

// NeedsKeys reports whether the task opens frames.
func (t *Task) NeedsKeys() bool {
	return t.From.K == 0 || t.Kind != TaskRebuild && t.Kind != TaskCheck
}

// check refuses a task that no leader makes, before anything is allocated for it: fsapi.Invalid.
func (t *Task) check() error {
	size := t.Segment.Size
	if size <= 0 || size > segment.MaxSize {
		return fsapi.Errorf(fsapi.Invalid, "a task for a segment of %d bytes", size)
	}
	for _, s := range []*Side{&t.From, &t.To} {
		if err := s.check(size); err != nil {
			return err
		}
	}
	writes := t.Kind == TaskCopy || t.Kind == TaskRebuild
	switch {
	case !writes && t.Kind != TaskCheck && t.Kind != TaskCheckFrames:
		return fsapi.Errorf(fsapi.NotSupported, "this node does not know tasks of the kind %q: install the same version of strake on all nodes", t.Kind)
	case len(t.From.Parts) == 0, writes != (len(t.To.Parts) > 0),
		t.Kind == TaskRebuild && (t.From.K == 0 || t.From.K != t.To.K || t.From.M != t.To.M),
		t.Kind == TaskCheckFrames && t.From.K == 0,
		t.Kind == TaskCheck && len(t.From.Parts) != 1:
		return fsapi.Errorf(fsapi.Invalid, "the parts of a task do not fit its kind %q", t.Kind)
	}
	return nil
}

func (s *Side) check(size int64) error {
	if s.K != 0 || s.M != 0 {
		if err := erasure.For(s.K, s.M, size).Check(); err != nil {
			return err
		}
	}
	seen := map[int]bool{}
	for _, p := range s.Parts {
		if p.Ticket.Drive == 0 || p.Shard < 0 || p.Shard >= max(s.K+s.M, 1) || s.K > 0 && seen[p.Shard] {
			return fsapi.Errorf(fsapi.Invalid, "a task names shard %d of %d+%d on drive %v", p.Shard, s.K, s.M, p.Ticket.Drive)
		}
		seen[p.Shard] = true
	}
	return nil
}

// place is the side as a copy that has no other parts.
func (s *Side) place() *fsapi.CopyPlace {
	c := &fsapi.CopyPlace{K: s.K, M: s.M, Drives: make([]fsapi.DriveID, s.K+s.M)}
	for _, p := range s.Parts {
		if c.Sharded() {
			c.Drives[p.Shard] = p.Ticket.Drive
		} else {
			c.Drives = append(c.Drives, p.Ticket.Drive)
		}
	}
	return c
}
