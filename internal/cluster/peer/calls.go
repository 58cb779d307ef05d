package peer

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// Services that a node offers.
const (
	// DriveService is for the leader: the node's drives, and the calls above 100.
	DriveService = "drives"
	// DirectService is for nodes with the keys: it lets them read, and accepts new blobs that the leader has permitted.
	DirectService = "taking"
)

// Calls of DriveService, from the leader to a node.
const (
	OpHeartbeat     = 101 // Heartbeat, answered with NodeStatus
	OpCertificate   = 102 // a renewed certificate for the node, DER
	OpMakeVoter     = 103 // VoterKeys
	OpStagedRead    = 104 // StagedRead, answered with the data
	OpStagedRelease = 105 // IDs of staged writes that are no longer needed
	OpStagedFlush   = 135 // FlushRequest, answered with fsapi.StoredData; 106 is retired (single-file flush)
	OpGroupKeys     = 160 // GroupKeys; 107 and 108 are retired (groups as separate clusters)
	OpMap           = 161 // Map
)

// MemberService is the service that the leader offers to nodes.
const MemberService = "members"

// Calls of MemberService, from a node to the leader.
const (
	OpRegister = 1 // Registration
	OpLeave    = 2 // answered with api.ClusterLeft
	OpHealth   = 3 // HealthRequest, answered with Health
)

// Heartbeat is the message that the leader periodically sends to every node.
type Heartbeat struct {
	Leader  []string          `json:"home"`              // addresses of the leader, and of the voters that may succeed it
	Members []member.Member   `json:"members,omitempty"` // empty in a cluster without voters
	Term    uint64            `json:"term,omitempty"`    // of the leader
	Clock   []int64           `json:"clock,omitempty"`   // the cluster's time, earliest and latest, in Unix milliseconds
	Level   member.Level      `json:"level,omitempty"`   // the cluster version
	Hosts   []member.DoorHost `json:"hosts,omitempty"`   // the nodes to which a node without keys forwards its clients
	Slow    []fsapi.DriveID   `json:"slow,omitempty"`    // drives that this node should read last

	Claim *member.Claim `json:"claim,omitempty"` // absent up to 0.24.0
	// Starting is set while a new leader does not serve yet, and may still find that its group was recovered without it.
	Starting bool                `json:"starting,omitempty"`
	Revoked  []member.Revocation `json:"revoked,omitempty"`
	// Unreachable has the nodes that do not answer, and is true for those that have been away longer than a restart takes.
	Unreachable map[member.NodeID]bool `json:"unreachable,omitempty"`
}

// HistoryReport is what a node knows from other histories of the metadata than that of its leader.
type HistoryReport struct {
	Refused []OtherHistory `json:"refused,omitempty"` // the leaders that keep calling it
	// MinEra is above the eras of the histories that it has left, whose terms its drives and its cluster map still have.
	MinEra  member.Era          `json:"min_era,omitempty"`
	Revoked []member.Revocation `json:"revoked,omitempty"` // those that the heartbeat lacks
}

// OtherHistory is a machine that has another history of the metadata.
type OtherHistory struct {
	member.History
	Host string `json:"host"`
}

// NodeStatus is a node's reply to a Heartbeat.
type NodeStatus struct {
	Version     string       `json:"version"`
	Site        string       `json:"site,omitempty"`
	Rack        string       `json:"rack,omitempty"`
	Now         int64        `json:"now"`                   // its clock, in Unix milliseconds
	HTTP        string       `json:"http,omitempty"`        // URL of its REST door; an empty host means the node's address
	URLs        []string     `json:"urls,omitempty"`        // HTTP at each of its interfaces
	Votes       bool         `json:"votes,omitempty"`       // it runs as a voter
	Keys        uint64       `json:"keys,omitempty,string"` // generation of its keyring
	Level       member.Level `json:"level,omitempty"`       // the newest cluster version that it supports
	Started     int64        `json:"started,omitempty"`     // start of its process, in Unix milliseconds
	Incarnation uint32       `json:"life,omitempty"`        // of its Raft member (member.Member.Incarnation)
	Trouble     string       `json:"trouble,omitempty"`     // why this voter is out of sync
	Lost        bool         `json:"lost,omitempty"`        // this incarnation has lost its metadata
	// Strain is the reason why a voter's election timeout is raised. Starved is set if the cause is a lack of CPU
	// time on this node, with stalls long enough to delay clients.
	Strain  string `json:"strain,omitempty"`
	Starved bool   `json:"starved,omitempty"`
	// Full is set if a voter's metadata disk is too full for it to accept writes as the leader.
	Full bool `json:"full,omitempty"`
	// Delayed lists the drives whose calls took long at this node since the last heartbeat.
	Delayed []fsapi.DriveID `json:"delayed,omitempty"`
	// MountTrouble says why the node's configured mounts keep failing.
	MountTrouble []string `json:"mount_trouble,omitempty"`
	// DeadBinds describes the bind mounts on the node whose mount has ended.
	DeadBinds []string `json:"dead_binds,omitempty"`
	// Witness is set if the node votes but cannot lead.
	Witness bool `json:"witness,omitempty"`
	Features

	Groups   map[uint32]GroupPartState `json:"groups,omitempty"` // by metadata group
	Map      member.MapVersion         `json:"map,omitzero"`     // the version of its cluster map
	Settings *SettingsState            `json:"settings,omitempty"`
	History  HistoryReport             `json:"history,omitzero"`

	read time.Time // the local monotonic time at which the node's clock read Now
}

// Features are capability flags that a 0.17.0 leader checks before it uses a feature. Current nodes set all of
// them.
type Features struct {
	Tasks    bool `json:"tasks,omitempty"`
	Protects bool `json:"protects,omitempty"`
	Copies   bool `json:"copies,omitempty"`
	Learns   bool `json:"learns,omitempty"`
	NFS4     bool `json:"nfs4,omitempty"`
}

// AllFeatures is what every node reports.
var AllFeatures = Features{true, true, true, true, true}

// Clock extrapolates the node's clock to the local time at.
func (s *NodeStatus) Clock(at time.Time) time.Time { return time.UnixMilli(s.Now).Add(at.Sub(s.read)) }

// VoterKeys holds the members and secrets that a node needs, besides the metadata, to become a voter and to lead.
type VoterKeys struct {
	Members  []member.Member `json:"members"`
	Keyring  []byte          `json:"keyring"`            // content of the keyring file
	Password []byte          `json:"password,omitempty"` // the generated password, if there is one
	// MemoryPassword replaces Password in a password-protected store. It must never be written to disk.
	MemoryPassword []byte            `json:"memory_password,omitempty"`
	TLS            map[string][]byte `json:"tls,omitempty"` // files of the certificate authority, by name
}

// Registration tells the leader a node's address.
type Registration struct {
	Address string `json:"address"`           // HOST:PORT, or :PORT for the host that the call comes from
	Started int64  `json:"started,omitempty"` // as in NodeStatus
}

// Call sends q as JSON over the link's control connection and decodes the reply. It returns fsapi.NoDevice if the
// connection breaks.
func Call[Reply any](ctx context.Context, l *member.Link, op uint16, q any) (Reply, error) {
	return CallOver[Reply](ctx, l.Control, op, q)
}

// CallOver is like Call, but uses the connection that connect returns, such as Link.Bulk.
func CallOver[Reply any](ctx context.Context, connect func(context.Context) (*rpc.Client, error), op uint16, q any) (a Reply, err error) {
	c, err := connect(ctx)
	if err != nil {
		return a, err
	}
	if err = member.CallJSON(ctx, c, op, q, &a); errors.Is(err, rpc.ErrBroken) {
		err = fsapi.Wrap(fsapi.NoDevice, err, "lost the connection to the node")
	}
	return a, err
}

// Gather calls ask for each element of list in parallel, and returns the results in the list's order.
func Gather[T, Result any](list []T, ask func(T) Result) []Result {
	results := make([]Result, len(list))
	var all sync.WaitGroup
	for i := range list {
		all.Go(func() { results[i] = ask(list[i]) })
	}
	all.Wait()
	return results
}

// Each is Gather without results.
func Each[T any](list []T, do func(T)) {
	Gather(list, func(x T) struct{} {
		do(x)
		return struct{}{}
	})
}

// DecodeRequest decodes a request sent by Call. It returns fsapi.Invalid for malformed JSON.
func DecodeRequest[Request any](c *rpc.Call) (q Request, err error) {
	return q, fsapi.Wrap(fsapi.Invalid, json.Unmarshal(c.Head, &q), "decode the request of another node")
}

// EncodeReply encodes v as the reply to a Call, unless err is set.
func EncodeReply(v any, err error) (rpc.Reply, error) {
	if err != nil {
		return rpc.Reply{}, err
	}
	head, err := json.Marshal(v)
	return rpc.Reply{Head: head}, err
}

// Answer is the other end of Call: it decodes the request for fn, and encodes its result.
func Answer[Request, Reply any](c *rpc.Call, fn func(*Request) (Reply, error)) (rpc.Reply, error) {
	q, err := DecodeRequest[Request](c)
	if err != nil {
		return rpc.Reply{}, err
	}
	return EncodeReply(fn(&q))
}

// Acknowledge is Answer for a call without a result.
func Acknowledge[Request any](c *rpc.Call, fn func(*Request) error) (rpc.Reply, error) {
	return Answer(c, func(q *Request) (api.Empty, error) { return api.Empty{}, fn(q) })
}

// SendHeartbeat sends a heartbeat. It assumes that the node read its clock halfway through the round trip.
func SendHeartbeat(ctx context.Context, l *member.Link, h Heartbeat) (NodeStatus, error) {
	sent := time.Now()
	s, err := Call[NodeStatus](ctx, l, OpHeartbeat, h)
	now := time.Now()
	s.read = now.Add(-now.Sub(sent) / 2)
	return s, err
}

// HealthRequest selects the report that OpHealth returns. The zero value selects the store's health.
type HealthRequest struct {
	Nodes bool `json:"nodes,omitempty"`
	Check bool `json:"check,omitempty"`
	// Leave asks for Health.Losses alone.
	Leave bool `json:"leave,omitempty"`
}

// Health is the leader's reply to OpHealth.
type Health struct {
	Health     string          `json:"health"`
	Problems   []string        `json:"problems"`
	Redundancy api.Redundancy  `json:"redundancy"`
	Survival   *api.Survival   `json:"survival,omitempty"`
	Count      *api.NodeCount  `json:"count,omitempty"`
	Surplus    []api.Surplus   `json:"surplus,omitempty"`
	Buckets    []api.BucketUse `json:"buckets,omitempty"`
	Losses     []string        `json:"losses,omitempty"` // the protection that would be lost if the caller left

	Nodes *api.Cluster      `json:"nodes,omitempty"` // set, instead of the above, for HealthRequest.Nodes
	Check *api.ClusterCheck `json:"check,omitempty"` // set, instead of the above, for HealthRequest.Check
	Kit   *api.KitReminder  `json:"kit,omitempty"`

	Reminders []api.Reminder    `json:"reminders,omitempty"`
	Advice    map[string]string `json:"advice,omitempty"`
}
