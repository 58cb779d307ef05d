package api

import "time"

// StoreHeader is the header with which the REST door names its store. By it a mount tells a revoked credential from
// a server that has another store.
const StoreHeader = "Strake-Store"

// Cluster is a cluster as one of its nodes knows it.
type Cluster struct {
	ID    string        `json:"id"`
	Self  string        `json:"self"` // the node that answers
	Nodes []ClusterNode `json:"nodes"`
	// Authority is the SHA-256 of the certificate of the cluster's authority, in hexadecimal. Mounts recognize the nodes
	// by it at new addresses.
	Authority string `json:"authority,omitempty"`
	// Automatic says that the third node brings voters and a second copy by itself.
	Automatic bool `json:"automatic,omitempty"`
	// OneCopy is the last ClusterOneCopy.Choice; empty: none was made.
	OneCopy string   `json:"one_copy,omitempty"`
	Notes   []string `json:"notes,omitempty"` // about the cluster as a whole
	// Settings says, in the answer to init, which settings further nodes get, and which they do not.
	Settings []string `json:"settings,omitempty"`
	// Outage is set while no leader answers. Nodes then has only what the answering node could find out itself.
	Outage *ClusterFinding `json:"outage,omitempty"`
}

// ClusterFind names addresses at which nodes run now: HOST or HOST:PORT.
type ClusterFind struct {
	Addresses []string `json:"addresses"`
}

// ClusterFound says what answered at each address of a ClusterFind.
type ClusterFound struct {
	Nodes []FoundNode `json:"nodes"`
}

// FoundNode is the node at an address, or why there is none.
type FoundNode struct {
	Address string `json:"address"`
	Name    string `json:"name,omitempty"`
	Error   string `json:"error,omitempty"`
}

// ClusterInit makes a cluster. Manual: the administrator names its voters, and sets its copies.
type ClusterInit struct {
	Manual bool `json:"manual,omitempty"`
}

// ClusterAuto has Strake choose voters and copies. Names are the storage nodes that may get the keys; none: all
// that were not invited with the role storage.
type ClusterAuto struct {
	Names  []string `json:"names,omitempty"`
	DryRun bool     `json:"dry_run,omitempty"`
}

// ClusterAutomatic says what comes of a ClusterAuto.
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
	NodeOnline = "online"
	NodeAway   = "away"
)

// ClusterNode is a node of a cluster.
type ClusterNode struct {
	Number  uint32 `json:"number"`
	Name    string `json:"name"`
	Home    bool   `json:"home,omitempty"`  // it is the leader
	Voter   bool   `json:"voter,omitempty"` // it keeps the metadata with others, and can be the home
	Role    string `json:"role,omitempty"`  // full, storage, gateway or witness
	Address string `json:"address"`
	HTTP    string `json:"http,omitempty"` // URL of its server while it is the home; empty: other machines do not reach it, or it cannot be the home
	Site    string `json:"site,omitempty"`
	Rack    string `json:"rack,omitempty"`
	State   string `json:"state"`
	// Since is when it came to be in this state, as far as the node that answers knows.
	Since   *time.Time `json:"since,omitempty"`
	Error   string     `json:"error,omitempty"` // why it is away
	Version string     `json:"version,omitempty"`
	Drives  int        `json:"drives"` // of it that serve the store
	// ClockAhead is how far its clock is ahead of the home's, in nanoseconds.
	ClockAhead time.Duration `json:"clock_ahead_ns,omitempty"`
	// CertificateEnds is when the certificate ends that it shows now. It is renewed before.
	CertificateEnds *time.Time `json:"certificate_ends,omitempty"`
	Problems        []string   `json:"problems,omitempty"` // of the drives that it should lend
	// Duty is "cordoned" where nothing new is stored on its drives, and "draining" where what they have
	// goes elsewhere; empty: neither.
	Duty string `json:"duty,omitempty"`
	// Held are the bytes on its drives, as far as the home has counted them.
	Held int64 `json:"held_bytes"`
	// Idle is set where it is drained, and may be switched off.
	Idle bool `json:"idle,omitempty"`
	// Strain says why a voter's election timeout is longer than usual.
	Strain string `json:"strain,omitempty"`
	// Note says what comes of its duty.
	Note string `json:"note,omitempty"`
}

// ClusterInvite asks for an invite. Zero fields have defaults.
type ClusterInvite struct {
	For       time.Duration `json:"for_ns,omitempty"`
	Addresses []string      `json:"addresses,omitempty"` // HOST:PORT of the home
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
	Ends      time.Time `json:"ends"`
	Addresses []string  `json:"addresses"`
	Role      string    `json:"role,omitempty"`
	Note      string    `json:"note,omitempty"` // what the new node is trusted with
}

// ClusterRemove removes a node. Lose: even if data is lost with it.
type ClusterRemove struct {
	Name string `json:"name"`
	Lose bool   `json:"lose,omitempty"`
}

// ClusterVoters names the nodes that are to keep the metadata together.
type ClusterVoters struct {
	Names []string `json:"names"`
}

// ClusterChanged says what comes of a change.
type ClusterChanged struct {
	Note string `json:"note"`
}

// ClusterLeft says whether a node has left, or what is done until it can.
type ClusterLeft struct {
	Name string `json:"name"`
	Left bool   `json:"left"`
	Note string `json:"note,omitempty"`
}

// ClusterCheck says what the next failure would cost a cluster.
type ClusterCheck struct {
	// Health is HealthOK where any one machine may fail: the files go on, nothing is lost, and all
	// copies can be made again. HealthLost: something cannot be read now.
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

// ClusterLoss is what the loss of a node, a rack or a site would cost.
type ClusterLoss struct {
	Kind string `json:"kind"`
	Name string `json:"name"`
	// Stops is set where all files would be away until it is back.
	Stops      bool   `json:"stops"`
	Unreadable Amount `json:"unreadable"`
	// Bare would be left without redundancy until its copies are made again.
	Bare Amount `json:"without_redundancy"`
	// Remake are the bytes that would have to be written again on other drives, and Obstacle is why they
	// cannot all be; empty: they can.
	Remake   int64  `json:"remake_bytes"`
	Obstacle string `json:"obstacle,omitempty"`
}

// ClusterFinding is something that keeps a cluster from surviving the next failure, or will.
type ClusterFinding struct {
	Kind    string `json:"kind"`
	Level   string `json:"level"`             // info, warning, critical
	Subject string `json:"subject,omitempty"` // what it is about
	Text    string `json:"text"`
	Todo    string `json:"todo"`
}

// States of a ClusterGroup.
const (
	GroupOnline   = "online"
	GroupAway     = "away"
	GroupMaking   = "making"
	GroupRemoving = "removing"
)

// ClusterGroup is a further group of a cluster: a store of its own on the same nodes, for some of the volumes.
type ClusterGroup struct {
	Number  uint32 `json:"number"`
	Home    string `json:"home,omitempty"` // name of the node that serves it now
	State   string `json:"state"`
	Volumes int    `json:"volumes"`
	// Data is the group's data directory on each node that has a part in it, relative to that of the node.
	Data string `json:"data"`
	// Note says what Strake does with it, or what that waits for.
	Note string `json:"note,omitempty"`
}

// ClusterGroups are the further groups of a cluster.
type ClusterGroups struct {
	Groups []ClusterGroup `json:"groups"`
}

// ClusterGroupRemove removes a group, which must have no volumes.
type ClusterGroupRemove struct {
	Number uint32 `json:"number"`
}
