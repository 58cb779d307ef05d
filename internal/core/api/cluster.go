package api

import "time"

// StoreHeader is the response header that identifies the store. A mount uses it to distinguish a revoked credential
// from a server with a different store.
const StoreHeader = "Strake-Store"

// Cluster is one node's view of its cluster.
type Cluster struct {
	ID    string        `json:"id"`
	Self  string        `json:"self"` // the responding node
	Nodes []ClusterNode `json:"nodes"`
	// Authority is the SHA-256 of the cluster's CA certificate, in hexadecimal. Mounts use it to recognize nodes whose
	// addresses have changed.
	Authority string `json:"authority,omitempty"`
	// Automatic means that voters and a second copy are configured automatically when the third node joins.
	Automatic bool `json:"automatic,omitempty"`
	// OneCopy is the last ClusterOneCopy.Choice; empty: none was made.
	OneCopy string   `json:"one_copy,omitempty"`
	Notes   []string `json:"notes,omitempty"` // about the cluster as a whole
	// Settings, in the response to init, describes which settings joining nodes inherit.
	Settings []string `json:"settings,omitempty"`
	// Outage is set while there is no reachable leader. Nodes then has only the responding node's own findings.
	Outage *ClusterFinding `json:"outage,omitempty"`
}

// ClusterAdopt makes the node that receives it follow another history of the metadata.
type ClusterAdopt struct {
	History string `json:"history"`          // as status names it
	Force   bool   `json:"anyway,omitempty"` // also on a voter whose group has a majority
}

// ClusterFind names addresses at which nodes run now: HOST or HOST:PORT.
type ClusterFind struct {
	Addresses []string `json:"addresses"`
}

// ClusterFound reports the node found at each address of a ClusterFind.
type ClusterFound struct {
	Nodes []FoundNode `json:"nodes"`
}

// FoundNode is the node at an address, or why there is none.
type FoundNode struct {
	Address string `json:"address"`
	Name    string `json:"name,omitempty"`
	Error   string `json:"error,omitempty"`
}

// ClusterInit creates a cluster. With Manual, the administrator chooses the voters and the copies.
type ClusterInit struct {
	Manual bool `json:"manual,omitempty"`
}

// ClusterAuto lets Strake choose the voters and the copies. Names lists the storage nodes that may receive the keys.
// By default all may, except those that were explicitly invited with the role storage.
type ClusterAuto struct {
	Names  []string `json:"names,omitempty"`
	DryRun bool     `json:"dry_run,omitempty"`
}

// ClusterAutomatic is the response to a ClusterAuto.
type ClusterAutomatic struct {
	Trusted []string `json:"trusted"` // nodes that had no keys, and get them
	Note    string   `json:"note"`
}

// ClusterOneCopy says whether a write is acknowledged while only one node can store it.
type ClusterOneCopy struct {
	Choice string `json:"choice"` // accept or refuse
}

// States of a ClusterNode.
const (
	NodeOnline      = "online"
	NodeUnreachable = "away"
)

// ClusterNode is a node of a cluster.
type ClusterNode struct {
	NodeID  uint32 `json:"number"`
	Name    string `json:"name"`
	Leader  bool   `json:"home,omitempty"`
	Voter   bool   `json:"voter,omitempty"`   // it replicates the metadata and votes in elections
	Learner bool   `json:"learner,omitempty"` // it replicates the metadata to answer reads
	Role    string `json:"role,omitempty"`    // full, storage, gateway or witness
	Address string `json:"address"`
	HTTP    string `json:"http,omitempty"` // its URL while it leads; empty if other machines cannot reach it or it cannot lead
	// URLs has the HTTP URL for each of the node's interfaces, such as a VPN. It is empty for the leader.
	URLs  []string `json:"urls,omitempty"`
	Site  string   `json:"site,omitempty"`
	Rack  string   `json:"rack,omitempty"`
	State string   `json:"state"`
	// Since is when State began, as far as the responding node knows.
	Since   *time.Time `json:"since,omitempty"`
	Error   string     `json:"error,omitempty"` // why it is unreachable
	Version string     `json:"version,omitempty"`
	Drives  int        `json:"drives"` // number of its drives in the store
	// ClockAhead is how far its clock is ahead of the leader's.
	ClockAhead time.Duration `json:"clock_ahead_ns,omitempty"`
	// CertificateExpires is the expiry of its current certificate, which is renewed automatically.
	CertificateExpires *time.Time `json:"certificate_ends,omitempty"`
	Problems           []string   `json:"problems,omitempty"` // with the drives that it should serve
	// AdminState is "cordoned" if its drives get no new data, "draining" if they are being emptied, or "".
	AdminState string `json:"duty,omitempty"`
	// StoredBytes is the data on its drives, as far as the leader has counted it.
	StoredBytes int64 `json:"held_bytes"`
	// Drained means that the node may be switched off.
	Drained bool `json:"idle,omitempty"`
	// Strain says why a voter's election timeout is longer than usual.
	Strain string `json:"strain,omitempty"`
	// Slow says why the node counts as much slower than the others; "" if it does not.
	Slow string `json:"slow,omitempty"`
	// Note describes the progress or effect of AdminState.
	Note string `json:"note,omitempty"`
}

// ClusterInvite asks for an invite. Zero fields have defaults.
type ClusterInvite struct {
	Lifetime  time.Duration `json:"for_ns,omitempty"`
	Addresses []string      `json:"addresses,omitempty"` // HOST:PORT of the leader
	// Role is that of the new node: full, storage, gateway or witness. The default is full in an automatic cluster.
	Role string `json:"role,omitempty"`
	// Replace names a dead node, whose name, role and vote the new one takes.
	Replace string `json:"replace,omitempty"`
	// OneCopy is a ClusterOneCopy.Choice. The first witness needs one.
	OneCopy string `json:"one_copy,omitempty"`
}

// ClusterInvited is an invite, which is shown once.
type ClusterInvited struct {
	Invite    string    `json:"invite"`
	Expires   time.Time `json:"ends"`
	Addresses []string  `json:"addresses"`
	Role      string    `json:"role,omitempty"`
	Note      string    `json:"note,omitempty"` // what the new node is trusted with
}

// ClusterRemove removes a node. With AcceptLoss it does so even if data is lost with it.
type ClusterRemove struct {
	Name       string `json:"name"`
	AcceptLoss bool   `json:"lose,omitempty"`
}

// ClusterVoters sets the voters, or the learners.
type ClusterVoters struct {
	Names []string `json:"names"`
}

// ClusterChanged describes the effect of a change.
type ClusterChanged struct {
	Note string `json:"note"`
	Warned
}

// ClusterLeft reports whether a node has left, or what must finish first.
type ClusterLeft struct {
	Name    string `json:"name"`
	HasLeft bool   `json:"left"`
	Note    string `json:"note,omitempty"`
	Warned
}

// ClusterCheck reports how the next failure would affect a cluster.
type ClusterCheck struct {
	// Health is HealthOK if any one machine can fail without outage or loss, and all copies could be rebuilt. It is
	// HealthLost if some data is unreadable now.
	Health   string           `json:"health"`
	Losses   []ClusterLoss    `json:"losses"`
	Findings []ClusterFinding `json:"findings"` // the worst first
}

// Kinds of ClusterLoss.
const (
	LossNode = "node"
	LossRack = "rack"
	LossSite = "site"
)

// ClusterLoss describes the effect of losing a node, a rack or a site.
type ClusterLoss struct {
	Kind string `json:"kind"`
	Name string `json:"name"`
	// CausesOutage means that all files would be unavailable until it returns.
	CausesOutage bool   `json:"stops"`
	Unreadable   Amount `json:"unreadable"`
	// Unprotected would have no redundancy until its copies are rebuilt.
	Unprotected Amount `json:"without_redundancy"`
	// RebuildBytes would have to be written to other drives. Obstacle, if set, explains why that would not be possible.
	RebuildBytes int64  `json:"remake_bytes"`
	Obstacle     string `json:"obstacle,omitempty"`
}

// ClusterFinding is a current or upcoming reason why a cluster would not survive the next failure.
type ClusterFinding struct {
	Kind    string `json:"kind"`
	Level   string `json:"level"`             // info, warning, critical
	Subject string `json:"subject,omitempty"` // what it is about
	Text    string `json:"text"`
	Remedy  string `json:"todo"`
}

// States of a ClusterGroup.
const (
	GroupOnline      = "online"
	GroupUnreachable = "away"
	GroupCreating    = "making"
	GroupRemoving    = "removing"
)

// ClusterGroup is a further metadata group: a Raft log on the same nodes that owns some of the volumes.
type ClusterGroup struct {
	GroupID uint32 `json:"number"`
	Leader  string `json:"home,omitempty"` // node name
	State   string `json:"state"`
	Volumes int    `json:"volumes"`
	// DataDir is the group's data directory on each of its nodes, relative to the node's own.
	DataDir string `json:"data"`
	// Note describes the operation in progress, or what blocks it.
	Note   string    `json:"note,omitempty"`
	Voters []string  `json:"voters,omitempty"` // node names
	Load   GroupLoad `json:"load,omitzero"`
}

// ClusterGroups are the further groups of a cluster.
type ClusterGroups struct {
	Groups []ClusterGroup `json:"groups"`
}

// ClusterGroupRemove removes a group, which must have no volumes.
type ClusterGroupRemove struct {
	GroupID uint32 `json:"number"`
}
