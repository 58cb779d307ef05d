package leader

import (
	"context"
	"fmt"
	"strings"

	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/survival"
	"github.com/strakefs/strake/internal/store/volumes"
)

// Groups is the view of the further metadata groups that the node commands need.
type Groups interface {
	// Wake makes the groups follow a change of the nodes soon.
	Wake()
	// Publish returns when all reachable nodes have a cluster map with the members as they are now.
	Publish(context.Context) error
	// DrainBlocker returns why a drained node must stay on, or "" if it may be switched off.
	DrainBlocker(ctx context.Context, node string) string
	// RemovalBlocker returns why a node cannot leave yet, or "" if it can.
	RemovalBlocker(ctx context.Context, node string) string
	// ReleaseNode has every group stop relying on a node that is about to be removed.
	ReleaseNode(context.Context, api.ClusterRemove) error
	// Check returns the groups' findings, and whether one of them is unavailable. It adds their costs to losses.
	Check(ctx context.Context, losses []api.ClusterLoss) (found []problem.Problem, lost bool)
}

// DriveAdmin evacuates drives, and lists the files that would be lost with them. The each arguments iterate over
// the affected segments.
type DriveAdmin interface {
	Leave(ctx context.Context, name string, st drive.State) (api.Drive, error)
	LastFailure(ctx context.Context, id fsapi.DriveID) string
	LossesWithout(ctx context.Context, what string, ids ...fsapi.DriveID) ([]string, error)
	FilesOf(ctx context.Context, limit int, each func(func(meta.SegmentUse) bool) error) (api.LostFiles, error)
	RetainedOn(ctx context.Context, ids []fsapi.DriveID, each func(func(meta.SegmentUse) bool) error, what, advice string) (note string, err error)
}

// Survival judges which failures the store survives.
type Survival interface {
	Judge(context.Context) (*api.Survival, error)
	Policies(context.Context) ([]survival.Policy, error)
}

// AdminOptions configure an Admin.
type AdminOptions struct {
	Volumes  *volumes.Table
	Groups   Groups
	Drives   DriveAdmin
	Survival Survival

	CopiesInUse func(context.Context) ([][]fsapi.CopySpec, error) // the layouts that stored segments require
	Status      func(context.Context, api.Empty) (api.Status, error)
	Problems    func(context.Context) ([]problem.Problem, error) // of the whole server
	Ready       func() error                                     // why the server does not serve
	Create      func(context.Context) error                      // Server.Create

	MayServe  func(context.Context) error           // why clients would not be served now; it confirms the majority
	Authority func(context.Context) ([]byte, error) // certs.Set.AuthorityPair

	// RaiseCopies gives the store a second copy if Autopilot.TwoCopies is true for the tier of its only one.
	RaiseCopies func(context.Context) error
	// HandOverMounts replaces the server's in-process mounts with mounts that survive its restart. It returns those that can be
	// replaced only once they are idle.
	HandOverMounts func(context.Context) []string
}

// Admin implements the 'strake cluster' commands on the leader. It has no state of its own.
type Admin struct {
	o     AdminOptions
	ns    *Nodes
	first *client.Client // for PassOn

	// From the options of ns.
	n       *datadir.Node
	term    Term
	meta    *meta.Store
	drives  *drives.Table
	manager *drives.Manager
	upkeep  *upkeep.Upkeep
	tally   *redundancy.Tally
}

// NewAdmin returns an Admin for the nodes of an open store.
func NewAdmin(ns *Nodes, o AdminOptions) *Admin {
	m := ns.o.Drives()
	return &Admin{
		o: o, ns: ns, first: DialFirst(ns.n),
		n: ns.n, term: ns.o.Term, meta: ns.o.Meta, drives: m.Table, manager: m, upkeep: ns.o.Upkeep(), tally: ns.o.Tally(),
	}
}

// Endpoints returns the REST routes of the configuration, and those below /v1/cluster except for groups.
func (a *Admin) Endpoints() []rest.Endpoint {
	return []rest.Endpoint{
		rest.JSON(apiv1.ShowConfig, rest.RoleAdmin, a.ns.settings.node.Show),
		rest.JSON(apiv1.SetConfig, rest.RoleAdmin, a.ns.settings.change),
		rest.JSON(apiv1.ShowCluster, rest.RoleRead, a.show).ChecksOwnVolumes().AllowConfined(),
		rest.JSON(apiv1.ClusterStatus, rest.RoleRead, a.o.Status),
		rest.JSON(apiv1.LeaderStatus, rest.RoleRead, a.o.Status),
		rest.JSON(apiv1.CheckCluster, rest.RoleRead, a.check),
		rest.JSON(apiv1.InitCluster, rest.RoleAdmin, a.create),
		mapChange(a, apiv1.InviteNode, a.invite),
		rest.JSON(apiv1.AutomateCluster, rest.RoleAdmin, a.automate),
		mapChange(a, apiv1.SetOneCopy, a.setOneCopy),
		rest.JSON(apiv1.SetVoters, rest.RoleAdmin, a.nameVoters),
		mapChange(a, apiv1.SetLearners, a.setLearners),
		rest.JSON(apiv1.MoveLeader, rest.RoleAdmin, a.transferLeadership),
		rest.JSON(apiv1.FindNodes, rest.RoleAdmin, a.find),
		rest.JSON(apiv1.AdoptHistory, rest.RoleAdmin, a.adoptHistory),
		mapChange(a, apiv1.CordonNode, a.adminStateCommand(member.Cordoned)),
		mapChange(a, apiv1.DrainNode, a.adminStateCommand(member.Draining)),
		mapChange(a, apiv1.UncordonNode, a.adminStateCommand(member.InService)),
		rest.JSON(apiv1.RemoveNode, rest.RoleAdmin, a.removeShared),
		rest.JSON(apiv1.LeaveCluster, rest.RoleAdmin, a.leave),
	}
}

func (a *Admin) show(ctx context.Context, _ api.Empty) (api.Cluster, error) {
	// The route admits confined credentials because token mounts need it. User mounts have a separate route.
	if rest.IsNonAdminUser(ctx) {
		return api.Cluster{}, fsapi.Errorf(fsapi.Access, "you may not do this")
	}
	c, err := a.ns.Describe()
	if err != nil {
		return c, err
	}
	for i := range c.Nodes {
		v := &c.Nodes[i]
		m := a.ns.Member(member.NodeID(v.NodeID))
		_, v.StoredBytes = a.ns.usage(ctx, m)
		v.AdminState = string(m.AdminState)
		v.Note, v.Drained = a.adminStateNote(ctx, m)
	}
	if advice := a.ns.Auto.Advice(); advice != "" {
		c.Notes = append(c.Notes, "The cluster has no failover. "+advice)
	}
	if p, ok := oneCopyFinding(a.ns); ok {
		c.Notes = append(c.Notes, p.Text+" "+p.Todo)
	}
	return c, nil
}

func (a *Admin) create(ctx context.Context, req api.ClusterInit) (api.Cluster, error) {
	if err := a.o.Create(ctx); err != nil {
		return api.Cluster{}, err
	}
	var adopted []string
	if !req.Manual && a.n.Config.Group == 0 { // a further group gets its voters from the first
		if err := a.ns.Auto.enable(ctx, nil); err != nil {
			return api.Cluster{}, fsapi.Wrap(fsapi.KindOf(err), err, "the cluster exists, but is not automatic until you run 'strake cluster auto'")
		}
		adopted = a.ns.settings.adopt(ctx)
	}
	c, err := a.ns.Describe()
	c.Settings = adopted
	return c, err
}

// leave refuses: only other nodes can leave, and their agents answer this route themselves.
func (a *Admin) leave(context.Context, api.Empty) (out api.ClusterLeft, err error) {
	self, ok := a.ns.Table.Leader()
	if !ok {
		return out, fsapi.Errorf(fsapi.NotExist, "this server is in no cluster")
	}
	return out, fsapi.Errorf(fsapi.Invalid, "%s is the leader, and cannot leave the cluster. Run this on the node that should leave, "+
		"or 'strake cluster remove NAME' here", self.Name)
}

// decommission removes a node once its drives are empty. Until then it has them evacuated, and reports the
// progress.
func (a *Admin) decommission(ctx context.Context, m member.Member) (out api.ClusterLeft, err error) {
	if err := a.awaitSpareFor(ctx, m); err != nil {
		return out, err
	}
	if _, err := a.releaseVote(ctx, m, true); err != nil {
		return out, err
	}
	if a.ns.Member(m.NodeID).Voter {
		return out, fsapi.Errorf(fsapi.Invalid, "%s is a voter: first name other voters on the leader, with 'strake cluster voters'", m.Name)
	}
	out.Name = m.Name
	if out.Note = a.o.Groups.RemovalBlocker(ctx, m.Name); out.Note != "" {
		if m.AdminState != member.Draining { // further groups then move their data, votes and leaders away
			_, err = a.setAdminState(ctx, m.Name, member.Draining)
		}
		return out, err
	}
	var left []string
	var bytes int64
	for _, rec := range a.drives.OnNode(m.Name) {
		held, size, err := a.leftToMove(ctx, rec.ID)
		if err != nil {
			return out, err
		}
		if !held && a.drives.Wanted(rec) == drive.Draining {
			continue
		}
		if !a.drives.Wanted(rec).Leaving() {
			if _, err := a.o.Drives.Leave(ctx, rec.Name, drive.Draining); err != nil {
				return out, err
			}
		}
		if !held { // data may have arrived before the drive began to drain
			if held, size, err = a.leftToMove(ctx, rec.ID); err != nil {
				return out, err
			}
		}
		if held {
			text := rec.Name
			if why := a.o.Drives.LastFailure(ctx, rec.ID); why != "" {
				text += " (" + why + ")"
			}
			if quarantined, _ := a.quarantinedOn(ctx, rec.ID); quarantined > 0 { // leftToMove has reported an error
				text += " (" + releaseAdvice + ")"
			}
			left, bytes = append(left, text), bytes+size
		}
	}
	if len(left) > 0 {
		out.Note = fmt.Sprintf("Strake moves %s to other drives, from %s. 'strake drive list' on the leader shows the progress: "+
			"run this command again when it is done", units.FormatSize(bytes), strings.Join(left, ", "))
		return out, nil
	}
	// Keep the node a member until a heartbeat has made it delete its metadata and keys.
	if _, status, _, _ := a.ns.Peer(m.NodeID).Status(); status.Votes {
		out.Note = "its vote is moving to another node: run this command again in some seconds"
		if wasLearner(a.ns.Peer(m.NodeID)) {
			out.Note = "it is removing its copy of the metadata: run this command again in some seconds"
		}
		return out, nil
	}
	a.ns.adopter.leaving.Lock()
	defer a.ns.adopter.leaving.Unlock()
	for _, rec := range a.drives.OnNode(m.Name) {
		if _, err := a.manager.Forget(ctx, rec.ID); err != nil {
			return out, err
		}
	}
	if err := a.ns.Table.Remove(ctx, m.NodeID); err != nil {
		return out, err
	}
	a.ns.membersChanged(m.NodeID)
	a.n.Log.Info("a node has left the cluster", "node", m.Name)
	out.HasLeft = true
	return out, nil
}

// remove ends a node's membership, whether or not it is reachable. The data on its drives is rebuilt from other
// copies. A further group only retires the drives, because the cluster map ends the membership.
//
// Unless req.AcceptLoss is set, remove refuses to drop the only copy of any data. It checks that twice: before
// asking for confirmation, and again with writes to the node's drives barred.
func (a *Admin) remove(ctx context.Context, req api.ClusterRemove) (out api.ClusterLeft, err error) {
	m, err := a.ns.Table.ByName(req.Name)
	if err != nil {
		return out, err
	}
	follows := a.ns.o.Member != nil
	if follows && a.term != nil {
		m.Leader, m.Voter = false, false // an election replaces it
	}
	recs := a.drives.OnNode(m.Name)
	ids := make([]fsapi.DriveID, len(recs))
	for i := range recs {
		ids[i] = recs[i].ID
	}
	if err := a.drives.Sharing.CheckRemoval(ctx, "cluster remove", ids...); err != nil && !req.AcceptLoss {
		return out, err
	}
	err = a.ns.AwaitSettled(ctx, m.NodeID, func() bool {
		// Even with --lose, wait for a returning node that may have another copy.
		_, _, err := a.checkLoss(ctx, m, ids, false)
		return err == nil && a.canReleaseVote(m)
	})
	if err != nil {
		return out, err
	}
	// Writes are not barred yet, so that a refusal or a confirmation prompt does not disturb clients.
	only, retained, err := a.checkLoss(ctx, m, ids, req.AcceptLoss)
	if err != nil {
		return out, err
	}
	if err := a.confirmRemoval(ctx, m, &only); err != nil {
		return out, err
	}
	left, need := a.ns.VotesWithout(func(o member.Member) bool { return o.NodeID == m.NodeID })
	voteCanGo := !m.Voter || a.term == nil || a.ns.Table.Rules().ChoosesVoters() && left >= need
	// The further groups must not give up the node's drives if its removal will be refused below.
	if !follows && !m.Leader && voteCanGo {
		defer a.drives.Sharing.BeginRemoval(ids...)()
		if err := a.o.Groups.ReleaseNode(ctx, req); err != nil {
			return out, err
		}
	}
	vote, err := a.releaseVote(ctx, m, false)
	if err != nil {
		return out, err
	}
	if !m.Leader && (follows || !a.ns.Member(m.NodeID).Voter) { // otherwise Remove refuses
		release, err := a.manager.Bar(ctx, ids...)
		if err != nil {
			return out, err
		}
		defer release()
		if only, retained, err = a.checkLoss(ctx, m, ids, req.AcceptLoss); err != nil { // for what was written meanwhile
			return out, err
		}
	}
	if !follows || m.Leader {
		if err := a.ns.Table.Remove(ctx, m.NodeID); err != nil {
			return out, err
		}
		a.ns.membersChanged(m.NodeID)
		a.ns.disconnect(m.NodeID)
		a.n.Log.Warn("a node was removed from the cluster", "node", m.Name)
		if err := a.o.Groups.Publish(ctx); err != nil {
			vote = problem.Lines(vote, "further groups do not refuse it everywhere yet: "+problem.OneLine(err))
		}
	}
	out.Name, out.HasLeft = m.Name, true
	var bytes int64
	for _, rec := range recs {
		if _, err := a.o.Drives.Leave(ctx, rec.Name, drive.Retired); err != nil {
			return out, err
		}
		if req.AcceptLoss {
			if _, _, err := a.upkeep.AcceptDriveLoss(ctx, rec.ID); err != nil {
				return out, err
			}
		}
		_, size, err := a.upkeep.CountSegmentsOn(ctx, rec.ID)
		if err != nil {
			return out, err
		}
		bytes += size
	}
	if bytes > 0 {
		out.Note = fmt.Sprintf("Strake rebuilds the %s that it held on other drives: 'strake status' shows the progress", units.FormatSize(bytes))
	}
	out.Note = problem.Lines(out.Note, vote, drives.GivenUpText(&only, retained))
	a.ns.membersChanged(m.NodeID) // to forget its drives when they are empty
	return out, nil
}

// checkLoss returns the files whose only copy is on the drives ids of node m, and a note about those under
// retention. It fails if there are any and acceptLoss is false, or if retention forbids giving them up.
func (a *Admin) checkLoss(ctx context.Context, m member.Member, ids []fsapi.DriveID, acceptLoss bool) (only api.LostFiles, retained string, err error) {
	if m.Leader {
		return only, "", nil // its removal is refused
	}
	if only, err = a.o.Drives.FilesOf(ctx, drives.MaxFilesInMessage, a.onlyOnNode(ctx, ids)); err != nil && !acceptLoss {
		return only, "", err
	}
	if only.Segments > 0 && !acceptLoss {
		return only, "", fsapi.Errorf(fsapi.Busy, "node %s has the only copy of %s of data:%s\nRun 'strake cluster leave' on it, "+
			"which moves them first; or bring it or other nodes back. 'strake cluster remove %[1]s --lose' gives them up",
			m.Name, units.FormatSize(only.Bytes), drives.FileLines(&only, "strake drive only NAME"))
	}
	if only.Segments > 0 || err != nil {
		retained, err = a.o.Drives.RetainedOn(ctx, ids, a.onlyOnNode(ctx, ids), "node "+m.Name, "run 'strake cluster leave' on it, which moves them first")
	}
	return only, retained, err
}

// onlyOnNode returns a function that visits the segments which cannot be read without the drives of a node.
func (a *Admin) onlyOnNode(ctx context.Context, drives []fsapi.DriveID) func(func(meta.SegmentUse) bool) error {
	return func(fn func(meta.SegmentUse) bool) error { return a.upkeep.EachLostWithoutAll(ctx, drives, fn) }
}

// leftToMove reports whether a drive has data that must move before its node leaves, and how many bytes. That includes
// quarantined data while the drive is open (D32).
func (a *Admin) leftToMove(ctx context.Context, id fsapi.DriveID) (held bool, bytes int64, err error) {
	segments, bytes, err := a.upkeep.CountSegmentsOn(ctx, id)
	if err != nil {
		return false, 0, err
	}
	quarantined, err := a.quarantinedOn(ctx, id)
	return segments > 0 || quarantined > 0, bytes + quarantined, err
}

// releaseAdvice ends the wait for quarantined data that no other drive can take.
const releaseAdvice = "'strake quarantine release' gives quarantined data up"

// quarantinedOn returns the bytes of this store's quarantine that were not copied off a drive, or 0 if it cannot be read.
func (a *Admin) quarantinedOn(ctx context.Context, id fsapi.DriveID) (int64, error) {
	if a.drives.OpenError(id) != nil || !a.drives.Set.State(id).Readable() {
		return 0, nil
	}
	left, err := a.upkeep.QuarantinedOn(ctx, id)
	return left.Pending + left.Stuck, err
}
