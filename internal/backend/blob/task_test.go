package blob_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// crew is a store whose drives are on one node each. Node "n3" has drive 3.
type crew struct {
	*rig
	t      *testing.T
	worker *blob.Worker
	leader atomic.Int64 // bytes of blobs that passed through the leader

	keyless func(node string) bool
	old     func(node string) bool
	cut     func(from, to string) bool
	forge   func(node string) *blob.TaskReport // what a node answers without doing anything; nil: it works

	mu     sync.Mutex
	grants map[drive.Grant]drive.BlobAccess
	issued uint64
	sent   []sentTask
}

type sentTask struct {
	node string
	blob.Task
}

func nodeOf(id fsapi.DriveID) string { return fmt.Sprint("n", uint64(id)) }

func newCrew(t *testing.T, nodes int) *crew {
	t.Helper()
	never := func(string) bool { return false }
	c := &crew{
		t: t, keyless: never, old: never, grants: map[drive.Grant]drive.BlobAccess{},
		cut: func(_, _ string) bool { return false }, forge: func(string) *blob.TaskReport { return nil },
	}
	c.rig = newRig(t, fsapi.CipherAES256GCM, 0, func(o *blob.Options) { o.WorkerPool = c })
	for i := range nodes {
		id := fsapi.DriveID(i + 1)
		d := blobtest.NewDrive(id).OnNode("//" + nodeOf(id))
		c.drives = append(c.drives, d)
		c.set.Add(nodeDrive{d, c})
	}
	var err error
	if c.worker, err = blob.NewWorker(1 << 20); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		c.worker.Close()
		if len(c.grants) > 0 {
			t.Errorf("grants have outlived their tasks: %v", c.grants)
		}
	})
	return c
}

// nodeDrive is a drive as the leader has it.
type nodeDrive struct {
	drive.Drive
	c *crew
}

func (d nodeDrive) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	d.c.leader.Add(int64(len(p)))
	return d.Drive.ReadAt(ctx, name, off, p)
}

func (d nodeDrive) Create(ctx context.Context, name string, size int64) (drive.Writer, error) {
	d.c.leader.Add(size)
	return d.Drive.Create(ctx, name, size)
}

func (d nodeDrive) Grant(_ context.Context, a drive.BlobAccess) (drive.Grant, func(bool), error) {
	c := d.c
	c.mu.Lock()
	defer c.mu.Unlock()
	c.issued++
	t := drive.Grant{Drive: d.Info().ID, Token: c.issued}
	c.grants[t] = a
	return t, func(bool) {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.grants, t)
	}, nil
}

// bearer is a drive as a node has it with a grant.
type bearer struct {
	drive.Drive
	may drive.BlobAccess
	cut bool
}

func (d bearer) check(name string, write bool) error {
	switch {
	case d.cut:
		return fsapi.Errorf(fsapi.NoDevice, "the node does not answer")
	case name != d.may.Name || write != d.may.Write:
		return fsapi.Errorf(fsapi.Access, "no grant for %s", name)
	}
	return nil
}

func (d bearer) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	if err := d.check(name, false); err != nil {
		return 0, err
	}
	return d.Drive.ReadAt(ctx, name, off, p)
}

func (d bearer) Create(ctx context.Context, name string, size int64) (drive.Writer, error) {
	if err := d.check(name, true); err != nil {
		return nil, err
	}
	return d.Drive.Create(ctx, name, size)
}

func (c *crew) Workers() (list []blob.WorkerNode) {
	for _, d := range c.drives {
		if node := nodeOf(d.Info().ID); !c.old(node) {
			list = append(list, blob.WorkerNode{Node: node, HasKeys: !c.keyless(node)})
		}
	}
	return list
}

func (c *crew) NodeOf(d drive.Info) string { return nodeOf(d.ID) }

func (c *crew) Send(ctx context.Context, node string, sent *blob.Task) (blob.TaskReport, error) {
	var e blob.Task
	text, err := json.Marshal(sent)
	if err = errors.Join(err, json.Unmarshal(text, &e)); err != nil {
		c.t.Error(err)
	}
	c.mu.Lock()
	c.sent = append(c.sent, sentTask{node, e})
	c.mu.Unlock()
	if r := c.forge(node); r != nil {
		return *r, nil
	}
	var keys blob.Keys
	if !c.keyless(node) {
		keys = c.keys
	}
	return c.worker.Run(ctx, &e, keys, func(p *blob.Part) drive.Drive {
		c.mu.Lock()
		defer c.mu.Unlock()
		return bearer{c.drives[p.Grant.Drive-1], c.grants[p.Grant], c.cut(node, p.Node)}
	})
}

// segment stores one segment. What the leader did for that is not counted.
func (c *crew) segment(seed uint64, spec policy.Copy) *fsapi.Segment {
	c.t.Helper()
	st := c.store(c.t, blob.Class{Copies: []policy.Copy{spec}, Compression: "none", Chunking: cdc}, blob.Segment, bytesOf(seed, 200<<10, "random"))
	c.leader.Store(0)
	return &st.Segments[0]
}

// spare is a drive that has nothing of a segment.
func (c *crew) spare(seg *fsapi.Segment) drive.Drive {
	i := slices.IndexFunc(c.drives, func(d *blobtest.Drive) bool { return !slices.Contains(seg.Copies[0].Drives, d.Info().ID) })
	d, _ := c.set.Drive(fsapi.DriveID(i + 1))
	return d
}

func (c *crew) part(seg *fsapi.Segment, n int, on fsapi.DriveID) []byte {
	return c.drives[on-1].Bytes(blob.PartName(seg.ID, &seg.Copies[0], n))
}

// lose takes the drive of a segment's first part away, and makes that part again on another drive.
func (c *crew) lose(seg *fsapi.Segment) (to fsapi.DriveID) {
	c.t.Helper()
	place, target := &seg.Copies[0], c.spare(seg)
	c.set.SetState(place.Drives[0], drive.Offline)
	defer c.set.SetState(place.Drives[0], drive.Online)
	if err := c.CopyPart(c.upkeep(), seg, place, 0, target); err != nil {
		c.t.Fatal(err)
	}
	if to = target.Info().ID; !bytes.Equal(c.part(seg, 0, to), c.part(seg, 0, place.Drives[0])) {
		c.t.Error("the new part differs from the lost one")
	}
	return to
}

func (c *crew) upkeep() context.Context { return drive.Background(c.t.Context()) }

func (c *crew) leaderIdle() {
	c.t.Helper()
	if n := c.leader.Load(); n != 0 {
		c.t.Errorf("%d bytes passed through the leader", n)
	}
}

var (
	twoReplicas = policy.Copy{Tier: "hot", Replicas: 2}
	threeAndTwo = policy.Copy{Tier: "hot", K: 3, M: 2}
)

func TestNodesDoUpkeep(t *testing.T) {
	c := newCrew(t, 7)
	for i, spec := range []policy.Copy{twoReplicas, threeAndTwo} {
		seg := c.segment(uint64(i), spec)
		c.lose(seg)
		for _, other := range []policy.Copy{{Tier: "hot", K: 2, M: 1}, {Tier: "hot", Replicas: 4}} {
			avoid := slices.Clone(seg.Copies[0].Drives[:2]) // shards of two layouts have the same names
			for _, d := range c.drives {
				if name := blob.ShardName(seg.ID, 0); slices.Contains(d.Names(), name) || spec.K > 0 && slices.Contains(seg.Copies[0].Drives[:3], d.Info().ID) {
					avoid = append(avoid, d.Info().ID)
				}
			}
			if other.K == 0 && spec.K == 0 {
				continue
			}
			if other.K == 0 {
				avoid = nil
			}
			added, err := c.FillCopy(c.upkeep(), seg, other, avoid)
			if err == nil {
				err = c.VerifyCopy(c.upkeep(), seg, &added)
			}
			if err != nil {
				t.Fatalf("%v from %v: %v", other, spec, err)
			}
			c.leaderIdle()
			if err := c.VerifyCopy(t.Context(), seg, &added); err != nil || c.leader.Swap(0) == 0 {
				t.Fatalf("%v from %v, as the leader reads it: %v", other, spec, err)
			}
		}
	}
	if s := c.Stats(); s.Tasks != uint64(len(c.sent)) || s.TasksFailed != 0 {
		t.Errorf("of %d tasks, %d are done and %d failed", len(c.sent), s.Tasks, s.TasksFailed)
	}
}

func TestMovedShardIsReadAlone(t *testing.T) {
	c := newCrew(t, 6)
	seg := c.segment(1, threeAndTwo)
	to := c.spare(seg)
	if err := c.CopyPart(c.upkeep(), seg, &seg.Copies[0], 4, to); err != nil {
		t.Fatal(err)
	}
	c.leaderIdle()
	if !bytes.Equal(c.part(seg, 4, to.Info().ID), c.part(seg, 4, seg.Copies[0].Drives[4])) || len(c.sent) != 1 || len(c.sent[0].From.Parts) != 1 {
		t.Errorf("the shard differs, or was made by %+v", c.sent)
	}
}

// TestNodesWithoutKeys: they rebuild and check their own shards. Replicas are verified by a node that has the keys.
func TestNodesWithoutKeys(t *testing.T) {
	c := newCrew(t, 7)
	shards, replicas := c.segment(1, threeAndTwo), c.segment(2, twoReplicas)
	c.keyless = func(string) bool { return true }
	to := c.lose(shards)
	if err := c.VerifyPart(c.upkeep(), shards, &shards.Copies[0], 1); err != nil {
		t.Fatal(err)
	}
	c.leaderIdle()
	if len(c.sent) != 2 || c.sent[0].node != nodeOf(to) || c.sent[1].node != nodeOf(shards.Copies[0].Drives[1]) {
		t.Errorf("nodes without keys vouch for others: %+v", c.sent)
	}

	trusted := nodeOf(replicas.Copies[0].Drives[0]) // neither the source nor the target
	c.keyless, c.sent = func(node string) bool { return node != trusted }, nil
	c.lose(replicas)
	if err := c.VerifyPart(c.upkeep(), replicas, &replicas.Copies[0], 1); err != nil {
		t.Fatal(err)
	}
	c.leaderIdle()
	if len(c.sent) != 2 || c.sent[0].node != trusted || c.sent[1].node != trusted {
		t.Errorf("replicas are not verified by %s: %+v", trusted, c.sent)
	}
}

// TestDamageIsNeverCopied, whichever byte it is in (D8), and the error names the drive that has it.
func TestDamageIsNeverCopied(t *testing.T) {
	c := newCrew(t, 3)
	for i, at := range []func(size int) int{
		func(int) int { return 20 }, func(n int) int { return n / 2 }, func(n int) int { return n - 70 }, func(n int) int { return n - 40 },
	} {
		seg := c.segment(uint64(i), twoReplicas)
		place, to, name := &seg.Copies[0], c.spare(seg), blob.SegmentName(seg.ID)
		c.drives[place.Drives[1]-1].Damage(name, func(b []byte) []byte { b[at(len(b))] ^= 1; return b })
		c.set.SetState(place.Drives[0], drive.Suspect) // so that the task reads the damaged one
		if err := c.CopyPart(c.upkeep(), seg, place, 1, to); err != nil || !bytes.Equal(c.part(seg, 0, to.Info().ID), c.part(seg, 0, place.Drives[0])) {
			t.Errorf("the copy is not made from the good replica: %v", err)
		}
		c.set.SetState(place.Drives[0], drive.Online)
		err := c.VerifyPart(c.upkeep(), seg, place, 1)
		if !errors.Is(err, fsapi.Corrupt) || !bytes.Contains([]byte(err.Error()), []byte(place.Drives[1].String())) {
			t.Errorf("the damaged replica on drive %v: %v", place.Drives[1], err)
		}
	}
}

// TestReportsAreNotBelieved: a part that a node says it wrote must be there, and one that it says is bad is read again.
func TestReportsAreNotBelieved(t *testing.T) {
	c := newCrew(t, 3)
	seg := c.segment(1, twoReplicas)
	c.forge = func(string) *blob.TaskReport { return &blob.TaskReport{Done: true} }
	c.lose(seg)
	c.forge = func(string) *blob.TaskReport { return &blob.TaskReport{Failure: "it is damaged"} }
	if err := c.VerifyPart(c.upkeep(), seg, &seg.Copies[0], 0); err != nil {
		t.Error(err)
	}
	if s := c.Stats(); s.Tasks != 0 || s.TasksFailed != 2 {
		t.Errorf("%d tasks are done, and %d failed", s.Tasks, s.TasksFailed)
	}
}

func TestLeaderStandsIn(t *testing.T) {
	t.Run("for an older node", func(t *testing.T) {
		c := newCrew(t, 3)
		seg := c.segment(1, twoReplicas)
		c.old = func(node string) bool { return node == nodeOf(seg.Copies[0].Drives[1]) }
		if c.lose(seg); len(c.sent) > 0 {
			t.Errorf("tasks: %+v", c.sent)
		}
	})
	t.Run("for nodes that cannot reach each other", func(t *testing.T) {
		c := newCrew(t, 3)
		c.cut = func(from, to string) bool { return from != to }
		for i := range 20 {
			c.lose(c.segment(uint64(i), twoReplicas))
		}
		if len(c.sent) > 6 { // once for each route
			t.Errorf("%d tasks were tried", len(c.sent))
		}
	})
}

// TestTargetsTakeTurns: of few segments, each drive gets as many as the others.
func TestTargetsTakeTurns(t *testing.T) {
	c := newCrew(t, 6)
	got := map[fsapi.DriveID]int{}
	for range 60 {
		ds, err := c.set.Place(t.Context(), blob.PlacementRequest{Tier: "hot", Desired: 1, Min: 1, BytesPerDrive: 1, RoundRobin: true})
		if err != nil {
			t.Fatal(err)
		}
		got[ds[0].Info().ID]++
	}
	for _, d := range c.drives {
		if n := got[d.Info().ID]; n < 9 || n > 11 {
			t.Fatalf("segments by drive: %v", got)
		}
	}
}

// FuzzTask: no task makes a worker panic, or succeed with drives that hold nothing.
func FuzzTask(f *testing.F) {
	part := func(shard int) blob.Part {
		return blob.Part{Shard: shard, Node: "n", Grant: drive.Grant{Drive: fsapi.DriveID(shard + 1), Token: 1}}
	}
	shards := blob.PartSet{K: 2, M: 1, Parts: []blob.Part{part(0), part(1)}}
	one := blob.PartSet{Parts: []blob.Part{part(0)}}
	for _, e := range []blob.Task{
		{Kind: blob.TaskCopy, From: one, To: shards},
		{Kind: blob.TaskCopy, From: shards, To: one},
		{Kind: blob.TaskRebuild, From: shards, To: blob.PartSet{K: 2, M: 1, Parts: []blob.Part{part(2)}}},
		{Kind: blob.TaskRebuild, From: shards, To: blob.PartSet{K: 2, M: 1, Parts: []blob.Part{part(3)}}},
		{Kind: blob.TaskRebuild, From: one, To: one},
		{Kind: blob.TaskCheck, From: one},
		{Kind: blob.TaskCheck, From: blob.PartSet{K: -1, M: 1}},
		{Kind: blob.TaskCheckFrames, From: shards},
		{Kind: "other", From: one},
	} {
		e.Segment.Size = 10_000
		text, _ := json.Marshal(e)
		f.Add(text)
	}
	w, err := blob.NewWorker(1 << 20)
	if err != nil {
		f.Fatal(err)
	}
	defer w.Close()
	f.Fuzz(func(t *testing.T, text []byte) {
		var e blob.Task
		if json.Unmarshal(text, &e) != nil || e.Segment.Size > 1<<20 {
			return
		}
		r, _ := w.Run(t.Context(), &e, blobtest.Keys{}, func(p *blob.Part) drive.Drive { return blobtest.NewDrive(p.Grant.Drive) })
		if r.Done {
			t.Errorf("done: %s", text)
		}
	})
}
