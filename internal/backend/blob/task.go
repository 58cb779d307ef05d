package blob

import (
	"context"

	"github.com/strakefs/strake/internal/backend/blob/segment"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/erasure"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// In a cluster, the leader plans upkeep and the nodes move the bytes. To copy, rebuild or check parts of a segment, the
// store picks sources and a node, gets a grant (a capability for one blob) from each drive, and sends the node a Task.
// The node's Worker runs the code that the store would run.
//
//   - Only success is trusted. After any failure the store does the work itself, so another node's report never marks a
//     part or a drive as bad.
//   - A frame's only checksum is its seal. So only nodes with keys copy and check replicas or first encode shards (verified reads, D8),
//     preferably the node of the source or the target.
//   - Shards have their own checksums. A node without keys rebuilds and checks only those on its own drives, which it
//     could lose anyway.
//   - Grants never allow a deletion, and expire with the task and with the term (fencing, D7).

// WorkerPool is the nodes that run tasks. Safe for concurrent use.
type WorkerPool interface {
	// Workers returns the reachable nodes whose drives issue grants. It does no I/O.
	Workers() []WorkerNode
	// NodeOf returns the name of the node that serves a drive, or "".
	NodeOf(d drive.Info) string
	// Send runs a task on a node. An error means that the node cannot run tasks now.
	Send(ctx context.Context, node string, e *Task) (TaskReport, error)
}

// WorkerNode is a node that runs tasks.
type WorkerNode struct {
	Node    string
	HasKeys bool // the node is trusted with the keys
	Slow    bool // it gets only tasks that move little over its link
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
	From    PartSet       `json:"from"`
	To      PartSet       `json:"to,omitzero"`
}

// PartSet lists the parts of one copy that a task reads or writes.
type PartSet struct {
	K     int    `json:"k,omitempty"` // as in fsapi.Placement
	M     int    `json:"m,omitempty"`
	Parts []Part `json:"parts"`
}

// Part is a replica or shard that a task reads or writes.
type Part struct {
	Shard int         `json:"shard,omitempty"` // index, if the part is a shard
	Node  string      `json:"node"`
	Drive string      `json:"drive"` // its name, for messages
	Grant drive.Grant `json:"ticket"`
}

// Info returns the id and name of the part's drive.
func (p *Part) Info() drive.Info { return drive.Info{ID: p.Grant.Drive, Name: p.Drive} }

// TaskReport is the outcome of a task.
type TaskReport struct {
	Done            bool   `json:"done,omitempty"`      // everything was verified, and all writes are durable
	Failure         string `json:"failure,omitempty"`   // the error message
	UnreachableNode string `json:"unreached,omitempty"` // a node whose drive did not respond
}

// NeedsKeys reports whether the task opens frames.
func (t *Task) NeedsKeys() bool {
	return t.From.K == 0 || t.Kind != TaskRebuild && t.Kind != TaskCheck
}

// validate returns fsapi.Invalid for a malformed task, before any memory is allocated for it.
func (t *Task) validate() error {
	size := t.Segment.Size
	if size <= 0 || size > segment.MaxSize {
		return fsapi.Errorf(fsapi.Invalid, "a task for a segment of %d bytes", size)
	}
	for _, s := range []*PartSet{&t.From, &t.To} {
		if err := s.validate(size); err != nil {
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

func (s *PartSet) validate(size int64) error {
	if s.K != 0 || s.M != 0 {
		if err := erasure.For(s.K, s.M, size).Check(); err != nil {
			return err
		}
	}
	seen := map[int]bool{}
	for _, p := range s.Parts {
		if p.Grant.Drive == 0 || p.Shard < 0 || p.Shard >= max(s.K+s.M, 1) || s.K > 0 && seen[p.Shard] {
			return fsapi.Errorf(fsapi.Invalid, "a task names shard %d of %d+%d on drive %v", p.Shard, s.K, s.M, p.Grant.Drive)
		}
		seen[p.Shard] = true
	}
	return nil
}

// asCopy returns a copy that consists of only these parts.
func (s *PartSet) asCopy() *fsapi.Placement {
	c := &fsapi.Placement{K: s.K, M: s.M, Drives: make([]fsapi.DriveID, s.K+s.M)}
	for _, p := range s.Parts {
		if c.Sharded() {
			c.Drives[p.Shard] = p.Grant.Drive
		} else {
			c.Drives = append(c.Drives, p.Grant.Drive)
		}
	}
	return c
}
