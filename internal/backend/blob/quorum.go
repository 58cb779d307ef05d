package blob

import (
	"maps"
	"slices"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/tolerance"
)

// A write in a cluster is acknowledged only when it survives the loss of a minority of the voters (write quorum, D14).
// Where the first copy of its policy would not, as k shards without parity, the segment is written as interim replicas
// on that tier. They are surplus to its wanted copies, so the queue removes them once those are complete and verified.
// A store without voters does the same for shards without parity.

// LacksParity reports whether n shards of c survive no drive failure, although two replicas would. It returns false if
// the policy sets its own minimum.
func LacksParity(c policy.Copy, n int) bool { return c.K > 1 && c.M > 0 && c.Min == 0 && n <= c.K }

// ParityStandIn returns the replicas that are written instead of the shards c, where those would lack parity.
func ParityStandIn(c policy.Copy) policy.Copy { return policy.Copy{Tier: c.Tier, Replicas: 2, Min: 2} }

// AckCopies returns those of want that may be the only copy of a segment when its write is acknowledged. A write
// that cannot make a copy goes on to the next, but never below a minimum that the first copy sets, if it is pinned:
// with hot:2:min=2,warm:1, one replica on warm does not do. The result must not be modified.
func AckCopies(want []policy.Copy) []policy.Copy {
	spare := func(c policy.Copy) int { return c.WriteQuorum() - max(1, c.K) }
	if len(want) < 2 || want[0].Min == 0 || want[0].Evictable {
		return want
	}
	return slices.DeleteFunc(slices.Clone(want), func(c policy.Copy) bool { return spare(c) < spare(want[0]) })
}

// parityLossError returns the errors of the drives whose failure left a written segment without parity, or nil. An
// offloaded flush cannot choose other drives, so the leader judges it.
func parityLossError(w *segWriter) error {
	if written := writtenCopy(w.target.spec, w.parts); w.b.plan != nil || !LacksParity(w.target.spec, written.Count()) {
		return nil
	}
	return joinPartErrors(w.parts)
}

// meetsWriteQuorum reports whether a copy counts as written with one part on each of the given drives.
func (pi *partIO) meetsWriteQuorum(c policy.Copy, on []drive.Drive) bool {
	return len(on) >= c.WriteQuorum() && pi.survivesNodes(c, on, pi.nodesToSurvive(c.Tier))
}

// nodesToSurvive is how many node failures a new segment of a tier should survive; 0 without voters.
func (pi *partIO) nodesToSurvive(tier string) int {
	if pi.o.MinNodes == nil {
		return 0
	}
	return max(pi.o.MinNodes(tier)-1, 0)
}

// survivesNodes reports whether a copy on some drives survives n node failures, or as many as it ever could.
func (pi *partIO) survivesNodes(c policy.Copy, on []drive.Drive, n int) bool {
	have := tolerance.OfCounts(c.K, partsByNode(on))
	return have >= n || have >= pi.bestTolerance(c)
}

func partsByNode(on []drive.Drive) []int {
	count := map[string]int{}
	for _, d := range on {
		count[d.Info().Node]++
	}
	return slices.Collect(maps.Values(count))
}

// bestTolerance is how many nodes a complete copy could lose if all drives of its tier worked and had free space. It is
// below c.Tolerates where shards outnumber the nodes.
func (pi *partIO) bestTolerance(c policy.Copy) int {
	set, ok := pi.o.Drives.(*DriveSet)
	if !ok || c.K == 0 {
		return c.FaultTolerance()
	}
	drives := partsByNode(slices.DeleteFunc(set.All(), func(d drive.Drive) bool {
		return d.Info().Tier != c.Tier || set.State(d.Info().ID).Leaving()
	}))
	for range set.unreachable(c.Tier) { // their nodes are not known here: assume the best
		drives = append(drives, 1)
	}
	return tolerance.OfSpread(c, drives)
}

// promisedTolerance is how many node failures a segment must survive once its first copy, on tier, is written: at most
// as many as all its wanted copies will.
func (pi *partIO) promisedTolerance(want []policy.Copy, tier string) int {
	nodes := 0
	for _, c := range want {
		nodes += pi.bestTolerance(c) + 1
	}
	return min(pi.nodesToSurvive(tier), nodes-1)
}

// checkTierCanStandIn returns fsapi.NoSpace if c, a later one of the wanted copies, is on a tier with too few nodes for the
// write quorum of the first. Otherwise an outage of the first tier would lower the quorum. A bucket is on no node.
func (pi *partIO) checkTierCanStandIn(want []policy.Copy, c policy.Copy) error {
	set, ok := pi.o.Drives.(*DriveSet)
	if !ok || pi.o.MinNodes == nil || c.Tier == want[0].Tier {
		return nil
	}
	pinned := slices.DeleteFunc(slices.Clone(want), func(c policy.Copy) bool { return c.Evictable })
	need := pi.promisedTolerance(pinned, want[0].Tier)
	isBucket := func(d drive.Drive) bool { return d.Info().Tier == c.Tier && costOf(d).bucket }
	if pi.nodesToSurvive(c.Tier) >= need || slices.ContainsFunc(set.All(), isBucket) {
		return nil
	}
	return fsapi.Errorf(fsapi.NoSpace, "a segment must be on %d nodes, and tier %s has drives on fewer", need+1, c.Tier)
}

// NodesNeeded returns on how many nodes a new segment of s with the copies want must be, if its first copy is on tier.
func NodesNeeded(s *Store, want []policy.Copy, tier string) int {
	return s.promisedTolerance(want, tier) + 1
}

// interimReplicas returns replicas that stand in for c. They survive n node failures, and as many drive failures as c's
// minimum.
func interimReplicas(c policy.Copy, n int) policy.Copy {
	need := c.WriteQuorum() - max(1, c.K) + 1
	return policy.Copy{Tier: c.Tier, Replicas: max(n+1, need), Min: need}
}

// checkShardsCanReplace returns fsapi.NoSpace if the shards, including new ones on to, would be lost with one drive or node
// while the replicas that they replace would not.
func (pi *partIO) checkShardsCanReplace(seg *fsapi.Segment, spec policy.Copy, shards *fsapi.Placement, to []drive.Drive) error {
	replica := policy.Copy{Tier: spec.Tier, Replicas: 1}
	replicas := seg.FindCopy(replica)
	if spec.K == 0 || replicas == nil {
		return nil
	}
	before, after := pi.readableDrives(replicas), append(pi.readableDrives(shards), to...)
	needsEveryDrive := len(before) > 1 && LacksParity(spec, len(after))
	needsOneNode := pi.nodesToSurvive(spec.Tier) > 0 && tolerance.OfCounts(replica.K, partsByNode(before)) > 0 && !pi.survivesNodes(spec, after, 1)
	if !needsEveryDrive && !needsOneNode {
		return nil
	}
	return fsapi.Errorf(fsapi.NoSpace, "segment %v keeps its replicas, because too few drives or nodes can take the shards of %s: free some space, bring back unreachable drives, or add drives",
		seg.ID, policy.Copies{spec})
}

func (pi *partIO) readableDrives(c *fsapi.Placement) (list []drive.Drive) {
	for _, id := range drivesOfCopy(c) {
		if d, err := pi.o.Drives.Drive(id); err == nil && pi.o.Drives.State(id).Readable() {
			list = append(list, d)
		}
	}
	return list
}
