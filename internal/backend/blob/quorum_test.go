package blob_test

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// quorumRig has three voters, and a drive on the node that each letter of nodes names.
func quorumRig(t *testing.T, nodes, copies string) (*rig, blob.Class) {
	t.Helper()
	r := newRig(t, fsapi.CipherAES256GCM, 0, func(o *blob.Options) { o.MinNodes = func(string) int { return 2 } })
	for i, node := range strings.Split(nodes, "") {
		r.drives = append(r.drives, blobtest.NewDrive(fsapi.DriveID(i+1)).OnNode("//"+node))
		r.set.Add(r.drives[i])
	}
	change, err := policy.ParseChange("copies=" + copies)
	if err != nil {
		t.Fatal(err)
	}
	return r, blob.Class{Copies: change.Apply(policy.Policy{}).Copies, Compression: "none", Chunking: cdc}
}

func refuseCall(op string) func(string, string) error {
	return func(called, _ string) error {
		if called == op {
			return fsapi.Errorf(fsapi.IO, "the disk fails")
		}
		return nil
	}
}

func TestAcknowledgedWriteSurvivesAnyNode(t *testing.T) {
	for how, spoil := range map[string]func(*rig, *blobtest.Drive){
		"full":      func(_ *rig, d *blobtest.Drive) { d.SetAvail(0) },
		"read-only": func(r *rig, d *blobtest.Drive) { r.set.SetState(d.Info().ID, drive.ReadOnly) },
		"failing":   func(_ *rig, d *blobtest.Drive) { d.Fail = refuseCall("Commit") },
	} {
		for _, c := range []struct{ nodes, copies string }{
			{"abc", "hot:2+1"}, {"aabc", "hot:2+1"}, {"aabbcc", "hot:4+2"}, {"aabc", "hot:2"}, {"abc", "hot:1,cold:1"},
		} {
			t.Run(how+" "+c.nodes+" "+c.copies, func(t *testing.T) {
				r, class := quorumRig(t, c.nodes, c.copies)
				spoil(r, r.drives[len(r.drives)-1])
				data := bytesOf(1, 300_000, "random")
				st := r.store(t, class, blob.Segment, data)
				for _, lost := range []string{"//a", "//b", "//c"} {
					for _, d := range r.drives {
						if r.set.Remove(d.Info().ID); d.Info().Node != lost {
							r.set.Add(d)
						}
					}
					r.DropCaches()
					if got, err := r.read(t.Context(), st.Extents, len(data)); err != nil || !bytes.Equal(got, data) {
						t.Errorf("without node %s: %v", lost, err)
					}
				}
			})
		}
	}
}

func TestOffloadWithoutParityIsRefused(t *testing.T) {
	r, class := quorumRig(t, "abc", "hot:2+1")
	r.drives[2].Fail = refuseCall("Commit")
	plan, st, err := r.offload(t, class, bytesOf(1, 300_000, "random"))
	if err != nil {
		t.Fatal(err)
	}
	if err := r.ValidateOffload(plan, st); !errors.Is(err, fsapi.NoDevice) {
		t.Errorf("two shards of 2+1 were accepted: %v", err)
	}
}

func TestInterimReplicasWaitForSafeShards(t *testing.T) {
	r, class := quorumRig(t, "aabc", "hot:2+1")
	r.drives[3].SetAvail(0)
	seg := r.store(t, class, blob.Segment, bytesOf(1, 300_000, "random")).Segments[0]
	if added, err := r.FillCopy(t.Context(), &seg, seg.Want[0], nil); added.Count() > 0 || !errors.Is(err, fsapi.NoSpace) {
		t.Fatalf("shards on two nodes: %+v, %v", added, err)
	}
	r.drives[3].SetAvail(1 << 30)
	if added, err := r.FillCopy(t.Context(), &seg, seg.Want[0], nil); added.Count() != 3 || err != nil {
		t.Errorf("with space on all nodes: %+v, %v", added, err)
	}
}

// Replicas would gain nothing for shards that are safe, or that can never survive a node.
func TestCompleteShardsAreWrittenAtOnce(t *testing.T) {
	for _, copies := range []string{"hot:2+1", "hot:4+2", "hot:4+1"} {
		r, class := quorumRig(t, "aabbcc", copies)
		if seg := r.store(t, class, blob.Segment, bytesOf(1, 300_000, "random")).Segments[0]; !seg.MatchesPolicy() {
			t.Errorf("%s: %+v", copies, seg.Copies)
		}
	}
}

func TestCordonedNodeIsTheLastResort(t *testing.T) {
	for _, copies := range []string{"hot:2", "hot:3", "hot:2+1"} {
		r, class := quorumRig(t, "abc", copies)
		cordoned := r.drives[2].Info().ID
		r.set.SetCordoned(func(id fsapi.DriveID) bool { return id == cordoned })
		r.set.SetState(cordoned, drive.ReadOnly)
		if seg := r.store(t, class, blob.Segment, bytesOf(1, 300_000, "random")).Segments[0]; slices.Contains(seg.Copies[0].Drives, cordoned) {
			t.Errorf("%s, while the other nodes suffice: %+v", copies, seg.Copies)
		}
		r.set.SetState(r.drives[1].Info().ID, drive.Offline)
		if err := r.set.Outage(class.Copies...); err != nil {
			t.Errorf("%s: %v", copies, err)
		}
		if c := r.store(t, class, blob.Segment, bytesOf(2, 300_000, "random")).Segments[0].Copies[0]; c.K > 0 || !slices.Contains(c.Drives, cordoned) {
			t.Errorf("%s, while one of the others is away: %+v", copies, c)
		}
	}
}

func TestTierOnOneNodeDoesNotLowerTheQuorum(t *testing.T) {
	r := newRig(t, fsapi.CipherAES256GCM, 0, func(o *blob.Options) {
		o.MinNodes = func(tier string) int { return map[string]int{"hot": 2, "warm": 1}[tier] }
	})
	r.set.Add(blobtest.NewDrive(1).OnNode("//a"))
	r.set.Add(blobtest.NewDrive(2).OnNode("//b"))
	r.set.Add(blobtest.NewDrive(3).OnNode("//a").With("warm", ""))
	r.set.SetState(2, drive.Offline)
	class := blob.Class{Copies: []policy.Copy{{Tier: "hot", Replicas: 2}, {Tier: "warm", Replicas: 1}}, Compression: "none", Chunking: cdc}
	if plan, _, err := r.NewOffload(t.Context(), 1, class, 300_000, ""); !errors.Is(err, fsapi.NoDevice) {
		t.Errorf("a segment is placed as %+v: %v", plan.Copy, err)
	}
}
