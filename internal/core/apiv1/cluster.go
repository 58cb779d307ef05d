package apiv1

import "github.com/strakefs/strake/internal/core/api"

// The nodes of a cluster.
var (
	ShowCluster = JSON[api.Empty, api.Cluster]{get("/v1/cluster",
		"The nodes of the cluster and their state; 404 where there is none.")}
	ClusterStatus = JSON[api.Empty, api.Status]{get("/v1/cluster/status",
		"The status of the server. Any node of a cluster can be asked: the health is that of the whole store.")}
	CheckCluster = JSON[api.Empty, api.ClusterCheck]{get("/v1/cluster/check",
		"What the next failure would cost: of each node, and of each rack and site.")}
	InitCluster = JSON[api.ClusterInit, api.Cluster]{post("/v1/cluster/init", "Make a cluster, with this server as its first node.")}
	InviteNode  = JSON[api.ClusterInvite, api.ClusterInvited]{post("/v1/cluster/invite",
		"Make an invite, with which one machine can join; it is shown once.")}
	FindNodes = JSON[api.ClusterFind, api.ClusterFound]{post("/v1/cluster/find",
		"Tell the nodes at which addresses they run now, after these have changed. It needs no leader.")}
	AdoptHistory = JSON[api.ClusterAdopt, api.ClusterChanged]{post("/v1/cluster/adopt",
		"Make this node follow another history of the metadata, after a recovery has left two. It needs no leader.")}
	AutomateCluster = JSON[api.ClusterAuto, api.ClusterAutomatic]{post("/v1/cluster/auto",
		"Have Strake choose the voters, and give volumes without an explicit policy two copies. Storage nodes get the keys.")}
	SetOneCopy = JSON[api.ClusterOneCopy, api.ClusterChanged]{post("/v1/cluster/one-copy",
		"Choose whether writes are acknowledged while only one node with drives is reachable.")}
	SetVoters = JSON[api.ClusterVoters, api.ClusterChanged]{post("/v1/cluster/voters",
		"Set the voters, which replicate the metadata: the store is available while a majority of them is reachable.")}
	SetLearners = JSON[api.ClusterVoters, api.ClusterChanged]{post("/v1/cluster/learners",
		"Set the learners, which keep a copy of the metadata to answer reads, and do not vote.")}
	MoveLeader = JSON[api.Named, api.ClusterChanged]{post("/v1/cluster/move", "Make another voter the leader.")}
	CordonNode = JSON[api.Named, api.ClusterChanged]{post("/v1/cluster/cordon", "Store nothing new on the drives of a node.")}
	DrainNode  = JSON[api.Named, api.ClusterChanged]{post("/v1/cluster/drain",
		"Move the leadership and all data away from a node, as before it is serviced.")}
	UncordonNode = JSON[api.Named, api.ClusterChanged]{post("/v1/cluster/uncordon", "Use a node again after cordon or drain.")}
	RemoveNode   = JSON[api.ClusterRemove, api.ClusterLeft]{post("/v1/cluster/remove",
		"Remove a node; refused while its drives hold the only copy of anything.")}
	LeaveCluster = JSON[api.Empty, api.ClusterLeft]{post("/v1/cluster/leave",
		"Asked of a node that is not the leader: leave the cluster, when its drives are empty.")}
	CommandOutcome = JSON[api.CommandOutcomeReq, api.CommandOutcome]{post("/v1/commands/outcome",
		"What became of a POST with a Strake-Command header whose answer was lost in a failover. It is refused from now on.")}
)

// Metadata groups, and the volumes in them.
var (
	ListMetadataGroups = JSON[api.Empty, api.ClusterGroups]{get("/v1/cluster/groups",
		"List the further metadata groups and their states.")}
	AddMetadataGroup = JSON[api.Empty, api.ClusterGroup]{post("/v1/cluster/groups",
		"Create another metadata group: a log with its own leader.")}
	RemoveMetadataGroup = JSON[api.ClusterGroupRemove, api.Empty]{post("/v1/cluster/groups/remove",
		"Remove a group; refused while it has volumes.")}
	LocateVolume = JSON[api.VolumeNumber, api.VolumePlace]{get("/v1/admin/volumes/place",
		"Which group keeps the volume with a number.")}
	ListVolumeMoves = JSON[api.Empty, api.Movings]{get("/v1/admin/volumes/moves", "List volumes that are moving to another group.")}
	MoveVolume      = JSON[api.VolumeMove, api.Moving]{post("/v1/admin/volumes/move",
		"Move a volume to another group while it is used.")}
	CancelVolumeMove = JSON[api.Named, api.Empty]{post("/v1/admin/volumes/move/cancel",
		"Leave a volume in its group that is moving to another.")}
)

// Calls between the leaders of metadata groups. Unlike ClusterStatus, LeaderStatus is forwarded to the leader, so its
// response has the drives and metrics of the whole store.
var (
	LeaderStatus = JSON[api.Empty, api.Status]{get("/v1/cluster/leader-status",
		"Between groups: the status of the leader, whichever node is asked.")}
	GroupLoad    = JSON[api.Empty, api.GroupLoad]{get("/v1/cluster/load", "The work of this group's leader over the last minute.")}
	GroupChanges = JSON[api.GroupChangesReq, api.GroupChanges]{get("/v1/cluster/changes",
		"Between groups: the changes of files, for events and links.")}
	TrustNode = JSON[api.Named, api.Empty]{post("/v1/cluster/groups/trust",
		"Between groups: make a storage node of a further group a full node, as it is in the first.")}
	KeepLocks = JSON[api.Named, api.Empty]{post("/v1/cluster/keep-locks",
		"Between groups: keep the locks of a leader's doors for the next leader.")}
	TakeUndoSnapshot = JSON[UndoRequest, api.Snapshot]{post("/v1/cluster/undo-snapshot",
		"Between groups: take the snapshot that undoes a user's restore.")}
	SetKitKey = JSON[api.KitKey, api.Empty]{post("/v1/admin/keys/kit",
		"Add or remove the key of a recovery kit in a further metadata group.")}
	ArchiveMetadata = Raw[ArchiveRequest]{get("/v1/admin/meta/archive",
		"Between groups: an encrypted backup of this group's metadata, as a tar archive.")}
	Demote = JSON[api.Demotion, api.Demoted]{post("/v1/admin/tiers/demote",
		"Between groups: evict a file from faster tiers, for a lifecycle rule.")}
)

// Package ops/health is both ends of these calls, and adds their types, which clients must not have to import.
var (
	GroupEvents  = post("/v1/cluster/groups/events", "Between groups: record notices, audit events and metrics.")
	GroupMetrics = get("/v1/cluster/groups/metrics", "Between groups: the metrics of this group.")
)

// Wildcards with which a node that is not the leader refuses the administrative routes that it does not serve.
var (
	AnyAdminQuery    = Raw[api.Empty]{get("/v1/admin/{path...}", leaderOnly)}
	AnyAdminChange   = Raw[api.Empty]{post("/v1/admin/{path...}", leaderOnly)}
	AnyClusterChange = Raw[api.Empty]{post("/v1/cluster/{path...}", leaderOnly)}
)

const leaderOnly = "Only the leader can do this: it is refused."
