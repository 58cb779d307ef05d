package blob

import (
	"cmp"
	"slices"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// plannedPart is a replica or shard that a task may read or write.
type plannedPart struct {
	drive.BlobAccess
	d     drive.Drive
	node  string // "" if its drive issues no grants now
	shard int
}

// taskDraft is a task whose sources and node are not chosen yet.
type taskDraft struct {
	Task                  // without parts
	sources []plannedPart // candidates
	need    int           // how many sources must be read
	targets []plannedPart
}

// taskPlanner drafts upkeep tasks for one segment, by the rules in task.go. A nil draft means that the leader must do
// the work itself.
type taskPlanner struct {
	pool    WorkerPool
	drives  Drives
	workers []WorkerNode
	slow    []fsapi.DriveID
	seg     *fsapi.Segment
}

func (p *taskPlanner) planPart(c *fsapi.Placement, n int, d drive.Drive) plannedPart {
	s := plannedPart{BlobAccess: drive.BlobAccess{Name: PartName(p.seg.ID, c, n), Size: PartSize(p.seg.Size, c, n)}, d: d}
	if c.Sharded() {
		s.shard = n
	}
	if node := p.pool.NodeOf(d.Info()); slices.ContainsFunc(p.workers, func(h WorkerNode) bool { return h.Node == node }) {
		s.node = node
	}
	return s
}

// healthyParts returns the wanted parts of a copy that are on healthy drives.
func (p *taskPlanner) healthyParts(c *fsapi.Placement, wanted func(n int) bool) (list []plannedPart) {
	for n, id := range c.Drives {
		if st := p.drives.State(id); id == 0 || !wanted(n) || !st.Readable() || st == drive.Suspect {
			continue
		}
		if d, err := p.drives.Drive(id); err == nil {
			list = append(list, p.planPart(c, n, d))
		}
	}
	return list
}

func anyPart(int) bool { return true }

func lacksGrants(s plannedPart) bool { return s.node == "" }

func spinsDown(s plannedPart) bool { return s.d.Info().Spindown }

// newDraft drafts a task that reads need of the sources. It returns nil if too few of their drives issue grants.
func (p *taskPlanner) newDraft(kind TaskKind, from *fsapi.Placement, sources []plannedPart, need int) *taskDraft {
	if sources = slices.DeleteFunc(sources, lacksGrants); len(sources) < need {
		return nil
	}
	if quick := slices.DeleteFunc(slices.Clone(sources), func(s plannedPart) bool { return slices.Contains(p.slow, s.d.Info().ID) }); len(quick) >= need {
		sources = quick
	}
	d := &taskDraft{Task: Task{Kind: kind, Segment: *p.seg, From: PartSet{K: from.K, M: from.M}}, sources: sources, need: need}
	d.Segment.Want, d.Segment.Copies = nil, nil
	return d
}

// planWrite drafts the work of partIO.writeParts.
func (p *taskPlanner) planWrite(c *fsapi.Placement, slots []int, drives []drive.Drive) *taskDraft {
	var targets []plannedPart
	for i, d := range drives {
		t := p.planPart(c, slots[i], d)
		t.Write = true
		targets = append(targets, t)
	}
	if len(targets) == 0 || slices.ContainsFunc(targets, lacksGrants) {
		return nil
	}
	d := p.planRebuild(c, slots)
	if d == nil {
		d = p.planCopy()
	}
	if d != nil {
		d.To, d.targets = PartSet{K: c.K, M: c.M}, targets
	}
	return d
}

// planRebuild drafts copying the shards themselves if they are readable, or else reconstructing them.
func (p *taskPlanner) planRebuild(c *fsapi.Placement, slots []int) *taskDraft {
	if !c.Sharded() {
		return nil
	}
	same := p.healthyParts(c, func(n int) bool { return slices.Contains(slots, n) })
	if d := p.newDraft(TaskRebuild, c, same, len(slots)); d != nil {
		return d
	}
	return p.newDraft(TaskRebuild, c, p.healthyParts(c, anyPart), c.K)
}

// planCopy drafts reading the whole segment from the copy that partIO.sources would try first.
func (p *taskPlanner) planCopy() *taskDraft {
	copies := locationOf(p.seg).copies
	for _, wake := range []bool{false, true} {
		for i := range copies {
			c := &copies[i]
			sources, need := p.healthyParts(c, anyPart), max(c.K, 1)
			if !wake && !c.Sharded() {
				sources = slices.DeleteFunc(sources, spinsDown)
			}
			if len(sources) < need {
				continue
			}
			d := p.newDraft(TaskCopy, c, sources, need)
			if d != nil && c.Sharded() {
				d.sources = d.sources[:need] // data shards come first, and need no decoding
			}
			return d
		}
	}
	return nil
}

// planCheck drafts the work of partIO.VerifyPart.
func (p *taskPlanner) planCheck(c *fsapi.Placement, part int) *taskDraft {
	return p.newDraft(TaskCheck, c, p.healthyParts(c, func(n int) bool { return n == part }), 1)
}

// planCheckFrames drafts the work of partIO.verifyFrames.
func (p *taskPlanner) planCheckFrames(c *fsapi.Placement) *taskDraft {
	return p.newDraft(TaskCheckFrames, c, p.healthyParts(c, func(n int) bool { return n < c.K }), c.K)
}

// assignment is the node and the sources chosen for a task.
type assignment struct {
	node          string
	sources       []plannedPart
	networkBytes  int64
	sourceBacklog int64 // bytes that the first source's node has yet to send
	workerBacklog int64 // bytes of the node's unfinished tasks
}

func (a *assignment) betterThan(b *assignment) bool {
	return b == nil || cmp.Or(cmp.Compare(a.networkBytes, b.networkBytes), cmp.Compare(a.sourceBacklog, b.sourceBacklog), cmp.Compare(a.workerBacklog, b.workerBacklog)) < 0
}

// workload counts the bytes of unfinished tasks by node: as a source, and as the worker.
type workload struct{ sending, running map[string]int64 }

func (w *workload) add(a *assignment, size, sign int64) {
	count := func(m map[string]int64, node string, n int64) {
		if m[node] += sign * n; m[node] == 0 {
			delete(m, node)
		}
	}
	count(w.running, a.node, size)
	for _, s := range a.sources {
		count(w.sending, s.node, s.Size)
	}
}

// slowLinkCost is how many times a byte counts that crosses the link of a slow node.
const slowLinkCost = 16

// assign picks the node and sources that minimize network traffic, and then balance the load. It returns nil if no node
// can run the task.
func (d *taskDraft) assign(workers []WorkerNode, w *workload, reaches func(from, to string) bool) (best *assignment) {
	slices.SortStableFunc(d.sources, func(a, b plannedPart) int { return cmp.Compare(w.sending[a.node], w.sending[b.node]) })
	options := [][]plannedPart{d.sources[:d.need]}
	for i := 1; d.need == 1 && i < len(d.sources); i++ { // one of them may be on the node of the target
		options = append(options, d.sources[i:i+1])
	}
	for _, sources := range options {
		all := slices.Concat(sources, d.targets)
		for _, h := range workers {
			if !d.mayRunOn(h, sources) || !reaches(h.Node, h.Node) || slices.ContainsFunc(all, func(s plannedPart) bool { return !reaches(h.Node, s.node) }) {
				continue
			}
			a := assignment{node: h.Node, sources: sources, sourceBacklog: w.sending[sources[0].node], workerBacklog: w.running[h.Node]}
			for _, s := range all {
				if s.node != h.Node {
					a.networkBytes += s.Size
				}
			}
			if h.Slow {
				a.networkBytes *= slowLinkCost
			}
			if a.betterThan(best) {
				best = &a
			}
		}
	}
	return best
}

// mayRunOn reports whether a node may run the task. A node without keys is trusted only about its own drives.
func (d *taskDraft) mayRunOn(h WorkerNode, sources []plannedPart) bool {
	if h.HasKeys {
		return true
	}
	vouched := d.targets
	if len(vouched) == 0 {
		vouched = sources
	}
	return !d.NeedsKeys() && !slices.ContainsFunc(vouched, func(s plannedPart) bool { return s.node != h.Node })
}
