package agent

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/backend/kv/raft"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/telemetry"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/vfs"
)

// endpoints returns the routes that a node answers itself while it does not lead. All others are refused.
func (l *Agent) endpoints() []rest.Endpoint {
	const status = "How the node is, with the health of the whole store as the leader says."
	return []rest.Endpoint{
		rest.JSON(apiv1.Status, rest.RoleRead, l.storeStatus).WithSummary(status),
		rest.JSON(apiv1.ShowCluster, rest.RoleRead, l.storeNodes).WithSummary("The nodes of the cluster, as the leader sees them."),
		rest.JSON(apiv1.ClusterStatus, rest.RoleRead, l.storeStatus).WithSummary(status),
		rest.JSON(apiv1.FindNodes, rest.RoleAdmin, l.search.finder.Find),
		rest.JSON(apiv1.AdoptHistory, rest.RoleAdmin, l.adoptHistory),
		rest.JSON(apiv1.LeaveCluster, rest.RoleAdmin, l.leave).WithSummary("Leave the cluster, when the drives are empty."),
		rest.JSON(apiv1.ShowConfig, rest.RoleAdmin, l.Settings.Show).WithSummary("The effective configuration of this node."),
		rest.JSON(apiv1.CheckCluster, rest.RoleAdmin, l.storeCheck).WithSummary("What the next failure would cost, as the leader says."),
		rest.Raw(apiv1.AnyAdminQuery, rest.RoleAdmin, nil).Refused(l.errNotLeader()),
		rest.Raw(apiv1.AnyAdminChange, rest.RoleAdmin, nil).Refused(l.errNotLeader()),
		rest.Raw(apiv1.AnyClusterChange, rest.RoleAdmin, nil).Refused(l.errNotLeader()),
		rest.Upgrade(apiv1.Session, rest.RoleWrite, api.SessionProtocol, l.serveMount(false)).WithStoreID(l.askStoreID).
			WithSummary("The connections of a mount on this machine, to the leader."),
		rest.Upgrade(apiv1.ReadOnlySession, rest.RoleRead, api.SessionProtocol, l.serveMount(true)).WithStoreID(l.askStoreID).
			WithSummary("The same for a mount that only reads."),
	}
}

// errNotLeader refuses a request, and names the leader.
func (l *Agent) errNotLeader() error {
	lead := cmp.Or(l.replica.leaderName(), strings.Join(l.member.LeaderAddresses(), ", "))
	return fsapi.Errorf(fsapi.NotSupported,
		"this machine is node %s of a cluster, and is not its leader: run the command there (%s), or name its HTTP server with --server",
		l.member.Name(), lead)
}

func (l *Agent) status() api.Status {
	out := api.Status{
		Version: api.Version(), Started: l.started, DataDir: l.Dir.Path, Ready: true, Health: api.HealthOK,
		Problems: l.problems(), Volumes: []api.Volume{}, Drives: []api.Drive{}, Scrubs: []api.Scrub{},
		Doors: []api.Door{}, Overhead: store.LocalOverhead(&l.Node),
		StorageNode: &api.Lending{Node: l.member.Name(), LeaderAddresses: l.member.LeaderAddresses(), Leader: l.replica.leaderName()},
	}
	if at := l.heartbeatTime(); !at.IsZero() {
		out.StorageNode.LastHeartbeat = &at
	}
	for _, o := range l.driveServer.Offers() {
		d := api.Drive{
			ID: o.ID.String(), Name: o.Name, Kind: drives.KindDir, Location: o.Path, Tier: o.Tier, Domain: o.FailureDomain,
			State: "online", Error: o.Error, Disks: drives.DescribeDisks(o.Health),
		}
		switch {
		case o.ID == 0:
			d.State = "offline"
		case !l.driveServer.IsOpen(o.ID):
			d.Note = "the leader does not use it now"
		}
		if c, err := l.FS.StatFS(o.Path); err == nil && o.ID != 0 {
			d.TotalBytes, d.UsedBytes, d.AvailBytes = c.Total, c.Total-c.Free, c.Avail
		}
		out.Drives = append(out.Drives, d)
	}
	if len(out.Problems) > 0 {
		out.Health = api.HealthAttention
	}
	return out
}

func (l *Agent) heartbeatTime() time.Time { return l.search.finder.LastHeartbeat() }

// problems returns the problems of this node, not those of the store.
func (l *Agent) problems() []string {
	out := append([]string{}, l.history.Problems()...)
	if l.replica != nil {
		if text := l.replica.ownProblem(); text != "" {
			out = append(out, text)
		}
	}
	switch called, refused := l.heartbeatTime(), l.refused.Load(); {
	case refused != nil:
		out = append(out, "the leader refuses this node: "+(*refused).Error())
	case l.Clock.Now().Sub(called) > heartbeatTimeout && l.Clock.Now().Sub(l.started) > heartbeatTimeout:
		out = append(out, "no heartbeat from the leader: check that it runs, and that it reaches port "+l.port+" of this machine")
	}
	for _, o := range l.driveServer.Offers() {
		if o.Error != "" {
			out = append(out, "drive "+o.Name+": "+o.Error)
		}
	}
	for number, part := range l.part.Host.States() {
		if part.Error != "" && l.Config.Group == 0 {
			out = append(out, fmt.Sprintf("this node does not serve its part in group %d: %s", number, part.Error))
		}
	}
	return out
}

// leader returns the leader's node number, or 0 if no leader is known.
func (v *replica) leader() member.NodeID { return v.state.Number(v.status().Leader) }

// leaderName returns the leader's name, or "" if no leader is known or v is nil.
func (v *replica) leaderName() string {
	if v == nil {
		return ""
	}
	return v.state.Member(v.leader()).Name
}

// failureText explains why this voter cannot vote, or returns "" if it can.
func (v *replica) failureText() string {
	why, lost := v.failureState()
	if lost {
		return fmt.Sprintf("this node's metadata is damaged, and is copied again from the other voters as soon as they have a leader: %s", problem.OneLine(why))
	}
	if why != nil {
		return fmt.Sprintf("this node cannot store the metadata now, and keeps trying: %s", problem.OneLine(why))
	}
	return ""
}

// status returns the Raft status, which is zero while the replica is not open.
func (v *replica) status() (s raft.Status) {
	if r := v.running(); r != nil {
		return r.Status()
	}
	return s
}

// ownProblem describes a local fault that keeps this voter from voting or leading, or returns "".
func (v *replica) ownProblem() string {
	if text := v.failureText(); text != "" {
		return text
	}
	if off := v.clock.Skew(); off != 0 {
		return leader.ClockProblem(off)
	}
	if s := v.status().Strain; s.Starved {
		return "this node is slow: " + s.String()
	}
	return ""
}

// problem explains why this node sees no leader: a local fault or a missing quorum. It returns "" otherwise.
func (v *replica) problem() string {
	if text := v.ownProblem(); text != "" {
		return text
	}
	if s := v.status(); s.Leader == 0 && len(s.Members.Voters) > 1 {
		return fmt.Sprintf("the cluster has no leader: of its %d voters, %d must run and reach each other. "+
			"Until then everything waits. 'strake cluster status' says which are missing",
			len(s.Members.Voters), len(s.Members.Voters)/2+1)
	}
	return ""
}

// show returns the minimal view of the cluster that needs no network call: the leader and this node.
func (l *Agent) show(context.Context, api.Empty) (api.Cluster, error) {
	name := cmp.Or(l.replica.leaderName(), "(the leader)")
	lead := api.ClusterNode{Name: name, Leader: true, Address: strings.Join(l.member.LeaderAddresses(), ", "), State: api.NodeOnline}
	if at := l.heartbeatTime(); l.Clock.Now().Sub(at) > heartbeatTimeout {
		lead.State, lead.Error = api.NodeUnreachable, "it sends no heartbeats"
		if !at.IsZero() {
			lead.Since = &at
		}
	}
	cert, err := l.member.Certificate()
	if err != nil {
		return api.Cluster{}, err
	}
	me := api.ClusterNode{
		NodeID: uint32(l.member.NodeID), Name: l.member.Name(), Voter: l.replica != nil && !l.replica.isLearner(),
		Address: ":" + l.port, Site: l.Config.Cluster.Site, Rack: l.Config.Cluster.Rack, State: api.NodeOnline,
		Since: &l.started, Version: api.Version(), CertificateExpires: &cert.Leaf.NotAfter, Problems: l.problems(),
	}
	for _, o := range l.driveServer.Offers() {
		if l.driveServer.IsOpen(o.ID) {
			me.Drives++
		}
	}
	return api.Cluster{ID: l.member.Cluster.String(), Self: me.Name, Nodes: []api.ClusterNode{lead, me}}, nil
}

// ReplyGrace is the time for a reply to reach its caller before the server stops.
const ReplyGrace = 500 * time.Millisecond

func (l *Agent) metrics() http.Handler {
	r := telemetry.NewRegistry()
	r.Register(telemetry.Samples(func() []telemetry.Sample {
		out := []telemetry.Sample{telemetry.Gauge("build_info", "1, with the version that runs.", 1, "version", api.Version())}
		if at := l.heartbeatTime(); !at.IsZero() {
			out = append(out, telemetry.Gauge("home_called_timestamp_seconds", "When the last heartbeat of the leader arrived.", telemetry.UnixSeconds(at)))
		}
		if served, forwarded := l.Reads.Counts(); l.Trusted() {
			const help = "GET and HEAD requests, by whether this node's copy of the metadata answered them alone."
			out = append(out,
				telemetry.Counter("follower_reads_total", help, served, "by", "node"),
				telemetry.Counter("follower_reads_total", help, forwarded, "by", "leader"))
		}
		if l.Trusted() {
			out = append(out,
				telemetry.Counter("near_read_bytes_total",
					"Bytes that clients of this node read straight from the drives, and not by way of the leader.", l.direct.read.Load()),
				telemetry.Counter("near_written_bytes_total",
					"Bytes that clients of this node wrote, and that it stored without sending them by way of the leader.", l.direct.written.Load()))
		}
		return out
	}))
	return r.Handler()
}

// noStore stands in for the volumes, tokens and change feed of a node that does not lead.
type noStore struct{ l *Agent }

// Volume implements rest.Volumes.
func (e noStore) Volume(string) (vfs.FS, string, error) { return nil, "", e.l.errNotLeader() }

// Authenticate implements rest.Tokens.
func (e noStore) Authenticate(context.Context, string) (access.Credential, error) {
	return nil, fsapi.Errorf(fsapi.Unauthorized, "there is no such token (strake token create makes one)")
}

// Last implements rest.Feed.
func (e noStore) Last(context.Context) (uint64, error) { return 0, e.l.errNotLeader() }

// Follow implements rest.Feed.
func (e noStore) Follow(context.Context, uint64, func(uint64, []fsapi.Change) error) error {
	return e.l.errNotLeader()
}

// VolumeName implements rest.Feed.
func (e noStore) VolumeName(fsapi.VolumeID) string { return "" }
