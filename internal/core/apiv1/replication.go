package apiv1

import "github.com/strakefs/strake/internal/core/api"

// Administration of site replicas.
var (
	ListReplicas = JSON[api.Empty, api.VolumeReplicas]{get("/v1/admin/replicas",
		"List volumes that follow those of other servers, and replicas elsewhere of volumes here.")}
	CreateReplica = JSON[api.ReplicaCreate, api.VolumeReplica]{post("/v1/admin/replicas",
		"Make a replica of a volume of another server, or let a volume follow one.")}
	PromoteReplica = JSON[api.ReplicaPromote, api.ReplicaPromoted]{post("/v1/admin/replicas/promote",
		"Make a replica a volume that can be changed.")}
	ForgetReplica = JSON[api.ReplicaForget, api.Warned]{post("/v1/admin/replicas/forget",
		"Give up what is kept here for a replica elsewhere.")}
)

// Calls from a site replica to its source.
var (
	ReplicationVolume = JSON[api.ReplicationDescribe, api.ReplicationVolume]{post("/v1/replication/volume",
		"For replicas: what a volume is.")}
	ReplicationBegin = JSON[api.ReplicationBegin, api.ReplicationMoment]{post("/v1/replication/begin",
		"For replicas: take a snapshot to bring next, and give up those that are not needed any more.")}
	ReplicationSize = JSON[api.ReplicationSpan, api.ReplicationSize]{post("/v1/replication/size",
		"For replicas: about how much differs between two snapshots.")}
	ReplicationEntries = Raw[api.ReplicationEntries]{post("/v1/replication/entries",
		"For replicas: a page of the records that differ between two snapshots.")}
	ReplicationChunks  = Raw[api.ReplicationChunks]{post("/v1/replication/chunks", "For replicas: the bytes of chunks.")}
	ReplicationChanged = JSON[api.ReplicationChanged, api.ReplicationQuiet]{post("/v1/replication/changed",
		"For replicas: wait for a change of a volume.")}
	ReplicationFreeze = JSON[api.ReplicationFreeze, api.Empty]{post("/v1/replication/freeze",
		"For replicas: make a volume read-only, since the replica takes its place.")}
	ReplicationForget = JSON[api.ReplicaForget, api.Empty]{post("/v1/replication/forget", "Give up what is kept for a replica.")}
)

// Further calls that move a volume between metadata groups.
var (
	ReplicationOwn = JSON[api.ReplicationOwn, api.ReplicationOwned]{post("/v1/replication/own",
		"For moves between groups: what a volume has that replicas do not get.")}
	ReplicationRules = JSON[api.ReplicationRules, api.Empty]{post("/v1/replication/rules",
		"For moves between groups: set policies and quotas by inode, and what holds for the whole volume.")}
	ReplicationCopies = JSON[api.ReplicationCopies, api.ReplicationMissing]{post("/v1/replication/copies",
		"For moves between groups: give a volume the copies that its policies ask for.")}
	ReplicationSame = JSON[api.ReplicationSame, api.ReplicationEqual]{post("/v1/replication/same",
		"For moves between groups: whether a volume is as its replica has it.")}
	ReplicationUsers = JSON[api.ReplicationUsers, api.Empty]{post("/v1/replication/users",
		"For moves between groups: refuse a volume whose users cannot go along.")}
	ReplicationSessions = JSON[api.ReplicationUsers, api.ReplicationSessions]{post("/v1/replication/sessions",
		"For moves between groups: the sessions of a frozen volume.")}
	ReplicationNotes = JSON[api.ReplicationSession, api.ReplicationSession]{post("/v1/replication/sessions/notes",
		"For moves between groups: a page of what a session has done.")}
	ReplicationExpect = JSON[api.ReplicationSession, api.Empty]{post("/v1/replication/sessions/expect",
		"For moves between groups: store a session, or a page of what it has done.")}
	ReplicationDismiss = JSON[api.ReplicationUsers, api.Empty]{post("/v1/replication/sessions/dismiss",
		"For moves between groups: end the sessions of an attempt that was given up.")}
)
