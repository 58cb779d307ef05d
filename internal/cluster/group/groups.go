package group

import (
	"cmp"
	"context"
	"encoding/json"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/volumes"
)

// recordSetting is the prefix of the settings that hold a Record. The group's number follows.
const recordSetting = "cluster.group."

// Record is the stored form of a further group, in JSON.
type Record struct {
	Number  uint32    `json:"number"` // from 1
	Created time.Time `json:"created"`
	Founder uint32    `json:"founder"`           // number of the node that creates the store
	Settled bool      `json:"settled,omitempty"` // it is created and has voters
	Removed bool      `json:"removed,omitempty"` // its parts are being removed
	Ended   bool      `json:"ended,omitempty"`   // it is gone; its number is never reused

	// Voters names its voters. If there are none, it has those of the first group.
	Voters []string `json:"voters,omitempty"`
	// SpreadsBuckets makes new S3 buckets volumes, unless the configuration says otherwise. Groups of earlier releases
	// lack it, since their users expect directories.
	SpreadsBuckets bool `json:"spreads_buckets,omitempty"`
}

// State is the state of a further group, as last polled by the leader of group 0.
type State struct {
	Number  uint32
	Leader  string        // node name; "" if it has none now
	Err     error         // why its volumes are unavailable; nil if they are available
	Volumes int           // at the last count; the default volume counts only if it is not empty
	Pending string        // the step in progress, or what blocks it; "" if none
	Removed bool          // it is being removed, and takes no new volume
	Load    api.GroupLoad // zero if its leader did not report it

	Unasked  bool              // not polled since this leader started; Err does not indicate a fault
	Settled  bool              // it is created and has voters
	nodes    []api.ClusterNode // as its leader sees them
	problems []api.Notice      // its open notices
	counted  time.Time         // when Volumes was counted
	report   peer.GroupReport  // its heartbeat report just before the last poll
}

// Host runs this node's parts in the further groups. agent.Host implements it.
type Host interface {
	Client(number uint32) *client.Client
	Map() (*peer.Map, <-chan struct{})
	SetMap(m *peer.Map, force bool) error
	SetMembership(*member.Membership)
	States() map[uint32]peer.GroupPartState
	Report(number uint32, r peer.GroupReport)
}

// Options are the dependencies of Groups. All are required.
type Options struct {
	Config  config.Config
	Dir     datadir.Layout
	FS      osfs.FS
	Meta    *meta.Store
	Drives  *drives.Table
	Volumes *volumes.Table
	Nodes   *leader.Nodes
	Clock   clock.Clock
	Log     *slog.Logger

	Host Host
	// Voters is set if the metadata is replicated with Raft. It is false after a restore.
	Voters bool
	// Notices returns the open notices of this store.
	Notices func(context.Context) (api.Notices, error)
	// Place returns the directory or URL that a group uses within a drive of the first group.
	Place func(where string, number uint32) (string, error)
	// Jobs lists the background jobs of this store.
	Jobs func(context.Context) ([]job.Job, error)
	// Localize rewrites a message from a further group to use the cluster-wide names and commands.
	Localize func(group uint32, text string) string
}

// Groups manages the further metadata groups, on the leader of the first. Safe for concurrent use.
type Groups struct {
	o Options

	meter meter
	wake  chan struct{} // holds a token when Run should reconcile at once

	changing sync.Mutex // held while a record or the cluster map is changed
	polling  sync.Mutex // held during ReconcileAll

	mu            sync.Mutex
	seen          map[uint32]State // by the last poll; guarded by mu
	leaderChanged time.Time        // when a group's leader last changed; guarded by mu
}

// New returns Groups that know only the stored records until Run is called.
func New(o Options) *Groups {
	return &Groups{o: o, wake: make(chan struct{}, 1), seen: map[uint32]State{}}
}

// List returns all further groups, by number. It makes no request, so the states may be some seconds old.
func (gs *Groups) List(ctx context.Context) ([]State, error) {
	recs, err := gs.records(ctx)
	if err != nil {
		return nil, err
	}
	gs.mu.Lock()
	defer gs.mu.Unlock()
	out := make([]State, 0, len(recs))
	for _, r := range recs {
		st, known := gs.seen[r.Number]
		if !known && !r.Settled {
			st.Pending = "it is being created"
		}
		if !known {
			st.Unasked, st.Err = true, fsapi.Errorf(fsapi.NoDevice, "group %d was not asked yet", r.Number)
		}
		st.Number, st.Removed, st.Settled = r.Number, r.Removed, r.Settled
		out = append(out, st)
	}
	return out, nil
}

// inService is List without the groups that are being created or removed.
func (gs *Groups) inService(ctx context.Context) ([]State, error) {
	list, err := gs.List(ctx)
	return slices.DeleteFunc(list, func(st State) bool { return st.Removed || !st.Settled }), err
}

// records returns the records of all existing further groups, by number.
func (gs *Groups) records(ctx context.Context) ([]Record, error) {
	list, err := gs.AllRecords(ctx)
	return slices.DeleteFunc(list, func(r Record) bool { return r.Ended }), err
}

// AllRecords includes the records of groups that are gone.
func (gs *Groups) AllRecords(ctx context.Context) ([]Record, error) {
	return ReadRecords(ctx, gs.o.Meta)
}

// ReadRecords returns all records in the metadata of a first group, by number.
func ReadRecords(ctx context.Context, m *meta.Store) (list []Record, err error) {
	list, err = ReadSettings[Record](ctx, m, recordSetting)
	slices.SortFunc(list, func(a, b Record) int { return cmp.Compare(a.Number, b.Number) })
	return list, err
}

// ReadSettings decodes the JSON settings whose names start with prefix. It stops with fsapi.Corrupt at the first
// one that cannot be decoded.
func ReadSettings[T any](ctx context.Context, m *meta.Store, prefix string) (list []T, err error) {
	err = m.EachSetting(ctx, prefix, func(name string, value []byte) error {
		var r T
		if err := json.Unmarshal(value, &r); err != nil {
			return fsapi.Wrap(fsapi.Corrupt, err, "read the setting "+name)
		}
		list = append(list, r)
		return nil
	})
	return list, err
}

// Live returns the sorted numbers of the groups that may have volumes: those that records lists as in service,
// and those in found that are not recorded as ended. found matters because restored records may predate a group.
func Live(found []uint32, records []Record) []uint32 {
	list := slices.Clone(found)
	for _, r := range records {
		switch {
		case r.Ended:
			list = slices.DeleteFunc(list, func(number uint32) bool { return number == r.Number })
		case r.Settled && !r.Removed:
			list = append(list, r.Number)
		}
	}
	slices.Sort(list)
	return slices.Compact(list)
}

func (gs *Groups) put(ctx context.Context, r *Record) error {
	return gs.o.Meta.PutSettingJSON(ctx, recordSetting+strconv.FormatUint(uint64(r.Number), 10), r)
}

// Wake makes Run reconcile the groups at once.
func (gs *Groups) Wake() { chans.Wake(gs.wake) }

// voters returns the voters of the first group.
func (gs *Groups) voters() []member.Member { return gs.o.Nodes.Auto.Voters() }

// call makes a request to a group: through this node's part in it.
func call[Req, Resp any](ctx context.Context, gs *Groups, r *Record, route apiv1.JSON[Req, Resp], req Req) (out Resp, err error) {
	if _, bound := ctx.Deadline(); !bound {
		limited, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		ctx = limited
	}
	return client.Invoke(ctx, gs.o.Host.Client(r.Number), route, req)
}
