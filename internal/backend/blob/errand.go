package blob

import (
	"context"

	"github.com/strakefs/strake/internal/backend/blob/segment"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/erasure"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// In a cluster, the leader plans upkeep and the nodes move the bytes. To copy, rebuild or check parts of a segment,
// the store picks sources and a node, gets a ticket for each blob from its drive, and sends the node an Errand.
// The node's Worker runs the code that the store would run.
//
//   - Only success is believed. After any failure the store does the work itself, so no part is taken for bad and no
//     drive is blamed on another node's word.
//   - The only checksum of a frame is its seal. So replicas are copied and checked, and shards are first made, by nodes
//     that have the keys (D8); best by one that holds the source or the target.
//   - Shards have checksums of their own. A node without keys rebuilds and checks those on its own drives, where it
//     could lose them anyway. Nothing that it says counts for another node's drive.
//   - Tickets never allow a deletion, and end with the errand and with the term (D7).

// Crew is the nodes that run errands. Safe for concurrent use.
type Crew interface {
	// Hands are the nodes that can be asked now, and whose drives issue tickets. It does no I/O.
	Hands() []Hand
	// NodeOf is the name of the node that serves a drive; "": none does.
	NodeOf(d drive.Info) string
	// Send has a node run an errand. An error says that the node runs none now.
	Send(ctx context.Context, node string, e *Errand) (Report, error)
}

// Hand is a node that runs errands.
type Hand struct {
	Node string
	Keys bool // the administrator trusts it with them
}

// Task is what an errand does. The values are sent between nodes.
type Task string

// The tasks.
const (
	TaskCopy        Task = "copy"         // read the segment, verify every frame, and write it as replicas or shards
	TaskRebuild     Task = "rebuild"      // write shards from others of their copy
	TaskCheck       Task = "check"        // verify one replica or shard
	TaskCheckFrames Task = "check-frames" // verify every frame that the data shards of a copy hold
)

// Errand is work on one segment that the leader gives to a node.
type Errand struct {
	Task    Task          `json:"task"`
	Segment fsapi.Segment `json:"segment"` // without its copies
	From    Side          `json:"from"`
	To      Side          `json:"to,omitzero"`
}

// Side is the parts of one copy that an errand reads, or those that it writes.
type Side struct {
	K     int    `json:"k,omitempty"` // as in fsapi.CopyPlace
	M     int    `json:"m,omitempty"`
	Parts []Part `json:"parts"`
}

// Part is a replica or shard that an errand reads or writes.
type Part struct {
	Shard  int          `json:"shard,omitempty"` // its index, where it is one
	Node   string       `json:"node"`
	Drive  string       `json:"drive"` // its name, for messages
	Ticket drive.Ticket `json:"ticket"`
}

// Info is what a node knows of the part's drive.
func (p *Part) Info() drive.Info { return drive.Info{ID: p.Ticket.Drive, Name: p.Drive} }

// Report is how an errand went.
type Report struct {
	Done      bool   `json:"done,omitempty"`      // all was verified, and what was written is durable
	Failure   string `json:"failure,omitempty"`   // why not, for people
	Unreached string `json:"unreached,omitempty"` // a node whose drive did not answer
}

// NeedsKeys reports whether the errand opens frames.
func (e *Errand) NeedsKeys() bool {
	return e.From.K == 0 || e.Task != TaskRebuild && e.Task != TaskCheck
}

// check refuses an errand that no leader makes, before anything is allocated for it: fsapi.Invalid.
func (e *Errand) check() error {
	size := e.Segment.Size
	if size <= 0 || size > segment.MaxSize {
		return fsapi.Errorf(fsapi.Invalid, "an errand for a segment of %d bytes", size)
	}
	for _, s := range []*Side{&e.From, &e.To} {
		if err := s.check(size); err != nil {
			return err
		}
	}
	writes := e.Task == TaskCopy || e.Task == TaskRebuild
	switch {
	case !writes && e.Task != TaskCheck && e.Task != TaskCheckFrames:
		return fsapi.Errorf(fsapi.NotSupported, "this node does not know the task %q: install the same version of strake on all nodes", e.Task)
	case len(e.From.Parts) == 0, writes != (len(e.To.Parts) > 0),
		e.Task == TaskRebuild && (e.From.K == 0 || e.From.K != e.To.K || e.From.M != e.To.M),
		e.Task == TaskCheckFrames && e.From.K == 0,
		e.Task == TaskCheck && len(e.From.Parts) != 1:
		return fsapi.Errorf(fsapi.Invalid, "the parts of an errand do not fit its task %q", e.Task)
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
			return fsapi.Errorf(fsapi.Invalid, "an errand names shard %d of %d+%d on drive %v", p.Shard, s.K, s.M, p.Ticket.Drive)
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
