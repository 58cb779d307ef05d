package blob

import (
	"cmp"
	"slices"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// spot is a replica or shard, or where one is to be.
type spot struct {
	drive.Access
	d     drive.Drive
	node  string // "": its drive issues no tickets now
	shard int
}

// draft is a task whose sources and node are not chosen yet.
type draft struct {
	Task           // without parts
	sources []spot // that could be read
	need    int    // how many of them must be
	targets []spot
}

// planner drafts tasks for one segment, with the nodes that there are now.
type planner struct {
	crew   Crew
	drives Drives
	hands  []Hand
	seg    *fsapi.Segment
}

func (p *planner) spot(c *fsapi.CopyPlace, n int, d drive.Drive) spot {
	s := spot{Access: drive.Access{Name: PartName(p.seg.ID, c, n), Size: PartSize(p.seg.Size, c, n)}, d: d}
	if c.Sharded() {
		s.shard = n
	}
	if node := p.crew.NodeOf(d.Info()); slices.ContainsFunc(p.hands, func(h Hand) bool { return h.Node == node }) {
		s.node = node
	}
	return s
}

// well are the parts of a copy, among those wanted, that are on drives which are well.
func (p *planner) well(c *fsapi.CopyPlace, wanted func(n int) bool) (list []spot) {
	for n, id := range c.Drives {
		if st := p.drives.State(id); id == 0 || !wanted(n) || !st.Readable() || st == drive.Suspect {
			continue
		}
		if d, err := p.drives.Drive(id); err == nil {
			list = append(list, p.spot(c, n, d))
		}
	}
	return list
}

func anyPart(int) bool { return true }

func offNode(s spot) bool { return s.node == "" }

func asleep(s spot) bool { return s.d.Info().Spindown }

// draft is a task that reads need of some parts of a copy; nil where too few of them issue tickets.
func (p *planner) draft(kind TaskKind, from *fsapi.CopyPlace, sources []spot, need int) *draft {
	if sources = slices.DeleteFunc(sources, offNode); len(sources) < need {
		return nil
	}
	d := &draft{Task: Task{Kind: kind, Segment: *p.seg, From: Side{K: from.K, M: from.M}}, sources: sources, need: need}
	d.Segment.Want, d.Segment.Copies = nil, nil
	return d
}

// write drafts parts.writeParts; nil: it is the leader's work.
func (p *planner) write(c *fsapi.CopyPlace, slots []int, drives []drive.Drive) *draft {
	var targets []spot
	for i, d := range drives {
		t := p.spot(c, slots[i], d)
		t.Write = true
		targets = append(targets, t)
	}
	if len(targets) == 0 || slices.ContainsFunc(targets, offNode) {
		return nil
	}
	d := p.rebuild(c, slots)
	if d == nil {
		d = p.copy()
	}
	if d != nil {
		d.To, d.targets = Side{K: c.K, M: c.M}, targets
	}
	return d
}

// rebuild drafts the making of shards from themselves, if they only move, or else from others of their copy.
func (p *planner) rebuild(c *fsapi.CopyPlace, slots []int) *draft {
	if !c.Sharded() {
		return nil
	}
	same := p.well(c, func(n int) bool { return slices.Contains(slots, n) })
	if d := p.draft(TaskRebuild, c, same, len(slots)); d != nil {
		return d
	}
	return p.draft(TaskRebuild, c, p.well(c, anyPart), c.K)
}

// copy drafts the reading of the whole segment from the copy that parts.sources would try first.
func (p *planner) copy() *draft {
	copies := whereOf(p.seg).copies
	for _, wake := range []bool{false, true} {
		for i := range copies {
			c := &copies[i]
			sources, need := p.well(c, anyPart), max(c.K, 1)
			if !wake && !c.Sharded() {
				sources = slices.DeleteFunc(sources, asleep)
			}
			if len(sources) < need {
				continue
			}
			d := p.draft(TaskCopy, c, sources, need)
			if d != nil && c.Sharded() {
				d.sources = d.sources[:need] // data shards come first, and need no decoding
			}
			return d
		}
	}
	return nil
}

// check drafts parts.VerifyPart.
func (p *planner) check(c *fsapi.CopyPlace, part int) *draft {
	return p.draft(TaskCheck, c, p.well(c, func(n int) bool { return n == part }), 1)
}

// checkFrames drafts parts.verifyFrames.
func (p *planner) checkFrames(c *fsapi.CopyPlace) *draft {
	return p.draft(TaskCheckFrames, c, p.well(c, func(n int) bool { return n < c.K }), c.K)
}

// assignment is who runs a task, and from which sources.
type assignment struct {
	node    string
	sources []spot
	crosses int64 // bytes that go over the network
	behind  int64 // bytes that the nodes of the sources have yet to give
	queued  int64 // bytes of the tasks that the node has already
}

func (a *assignment) better(b *assignment) bool {
	return b == nil || cmp.Or(cmp.Compare(a.crosses, b.crosses), cmp.Compare(a.behind, b.behind), cmp.Compare(a.queued, b.queued)) < 0
}

// workload is what the nodes have been asked for and have not finished, in bytes by node.
type workload struct{ giving, running map[string]int64 }

func (w *workload) add(a *assignment, size, sign int64) {
	count := func(m map[string]int64, node string, n int64) {
		if m[node] += sign * n; m[node] == 0 {
			delete(m, node)
		}
	}
	count(w.running, a.node, size)
	for _, s := range a.sources {
		count(w.giving, s.node, s.Size)
	}
}

// assign chooses so that the fewest bytes cross the network, and then so that the nodes are equally busy; nil where no
// node can do it.
func (d *draft) assign(hands []Hand, w *workload, reaches func(from, to string) bool) (best *assignment) {
	slices.SortStableFunc(d.sources, func(a, b spot) int { return cmp.Compare(w.giving[a.node], w.giving[b.node]) })
	options := [][]spot{d.sources[:d.need]}
	for i := 1; d.need == 1 && i < len(d.sources); i++ { // one of them may be on the node of the target
		options = append(options, d.sources[i:i+1])
	}
	for _, sources := range options {
		all := slices.Concat(sources, d.targets)
		for _, h := range hands {
			if !d.allows(h, sources) || !reaches(h.Node, h.Node) || slices.ContainsFunc(all, func(s spot) bool { return !reaches(h.Node, s.node) }) {
				continue
			}
			a := assignment{node: h.Node, sources: sources, behind: w.giving[sources[0].node], queued: w.running[h.Node]}
			for _, s := range all {
				if s.node != h.Node {
					a.crosses += s.Size
				}
			}
			if a.better(best) {
				best = &a
			}
		}
	}
	return best
}

// allows reports whether a node may run the task. One without keys is believed only about its own drives.
func (d *draft) allows(h Hand, sources []spot) bool {
	if h.Keys {
		return true
	}
	vouched := d.targets
	if len(vouched) == 0 {
		vouched = sources
	}
	return !d.NeedsKeys() && !slices.ContainsFunc(vouched, func(s spot) bool { return s.node != h.Node })
}
