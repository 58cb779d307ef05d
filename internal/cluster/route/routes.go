package route

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/cluster/group"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/memory"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/transport/stream"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/ondemand"
	"github.com/strakefs/strake/internal/vfs/remote"
	"github.com/strakefs/strake/internal/vfs/trace"
)

// recordSetting is the prefix of the settings that hold a Record. The volume's number follows.
const recordSetting = "volume.elsewhere."

func settingOf(id fsapi.VolumeID) string { return fmt.Sprint(recordSetting, id) }

// state records an unfinished creation or deletion, which repair completes after a crash.
type state string

const (
	stateReady    state = ""
	stateCreating state = "making" // the group may not have the volume yet
	stateDeleting state = "going"  // the group may have deleted the volume
)

// Record is the stored form of a route, in JSON.
type Record struct {
	ID        fsapi.VolumeID `json:"id"`
	Name      string         `json:"name"`
	Group     uint32         `json:"group"`
	There     string         `json:"there"` // the remote name: the volume's name in Group
	Created   time.Time      `json:"created"`
	Encrypted bool           `json:"encrypted,omitempty"`
	State     state          `json:"state,omitempty"`
	Before    []string       `json:"before,omitempty"` // earlier names, newest last: mounts may still use them
	Found     bool           `json:"found,omitempty"`  // created by repair, and dropped silently if the volume disappears
}

// Ready reports whether the volume is neither being created nor being deleted.
func (rec *Record) Ready() bool { return rec.State == stateReady }

// encode returns the name and value of the record's setting.
func (rec *Record) encode() (setting string, value []byte, err error) {
	b, err := json.Marshal(rec)
	return settingOf(rec.ID), b, fsapi.Wrap(fsapi.Other, err, "encode the record of volume "+rec.Name)
}

// NewBucketPrefix precedes the name of an S3 bucket while its volume is being set up.
const NewBucketPrefix = ".new-bucket-"

// remoteName returns the name of a new volume in its group. It is unique, and survives renames.
func remoteName(name string, id fsapi.VolumeID) string {
	return withSuffix(strings.TrimPrefix(name, NewBucketPrefix), fmt.Sprint(".", id))
}

// MovedName returns the remote name for the target of a move. It includes the time, so that a mount that
// remembers an earlier stay in that group cannot open the target before it is ready.
func MovedName(name string, id fsapi.VolumeID, begun time.Time) string {
	return withSuffix(name, fmt.Sprintf(".%d-%d", id, begun.UnixMilli()))
}

func withSuffix(name, suffix string) string {
	return strings.ToValidUTF8(name[:min(len(name), fsapi.MaxName-len(suffix))], "") + suffix
}

// Route is the first group's handle on a volume in a further group. It is safe for concurrent use.
type Route struct {
	id     fsapi.VolumeID
	table  *Table
	fs     *ondemand.FS
	served *trace.FS // fs with tracing, as doors use it

	rec Record // guarded by table.mu
}

// Record returns a copy of the route's current record.
func (rt *Route) Record() Record {
	rt.table.mu.RLock()
	defer rt.table.mu.RUnlock()
	return rt.rec
}

// Options are the dependencies of a Table. All are required.
type Options struct {
	Meta          *meta.Store
	Volumes       *volumes.Table
	Access        *access.Checker
	Trace         *trace.Log
	Dir           datadir.Layout
	DefaultVolume string
	Scale         memory.Scale // of buffers; 0: 1
	Started       time.Time    // start of this server; distinguishes its sessions from those of earlier leaders
	Clock         clock.Clock
	Log           *slog.Logger

	// Background returns a context that ends when the server stops.
	Background func() context.Context
	// Sessions returns the server of mounts, or nil while there is none.
	Sessions func() *session.Server
	// Groups returns the records of all further groups, including removed ones.
	Groups func(context.Context) ([]group.Record, error)
	// Loads is group.Groups.Loads.
	Loads func() map[uint32]api.GroupLoad
	// Yield is remote.Options.Yield for the sessions of this server's doors.
	Yield func(context.Context, vfs.Arrival) (shared bool, err error)
	// Await blocks while a move switches the volume to another group.
	Await func(fsapi.VolumeID)
	// Reserved returns the volume names in a group that belong to moves, which repair must not adopt.
	Reserved func(group uint32) []string
}

// Table holds the routes to all volumes of further groups. Safe for concurrent use.
type Table struct {
	Feeds Feeds

	o            Options
	replayBudget *remote.ReplayBudget // for unsynced writes to all routed volumes
	host         string               // see Host

	mu     sync.RWMutex
	byID   map[fsapi.VolumeID]*Route // guarded by mu
	byName map[string]*Route         // without those in stateCreating; guarded by mu
	count  map[uint32]int            // number of routes per group; guarded by mu
	groups map[uint32]*groupClient   // created on first use; guarded by mu
}

// dirtyLimit bounds the bytes that doors have written to routed volumes and the groups have not yet stored.
const dirtyLimit = 64 << 20

// New returns an empty table.
func New(o Options) *Table {
	t := &Table{
		o: o, replayBudget: remote.NewReplayBudget(int64(cmp.Or(o.Scale, 1).Buffer(dirtyLimit, 8<<20))), host: newDoorsHost(o.Started),
		byID: map[fsapi.VolumeID]*Route{}, byName: map[string]*Route{}, count: map[uint32]int{}, groups: map[uint32]*groupClient{},
	}
	t.Feeds.table = t
	return t
}

// Load reads the stored routes. It connects to no group.
func (t *Table) Load(ctx context.Context) error {
	list, err := ReadRecords(ctx, t.o.Meta)
	for _, rec := range list {
		t.put(rec)
	}
	return err
}

// ReadRecords returns the routes in the metadata of the first group.
func ReadRecords(ctx context.Context, m *meta.Store) (list []Record, err error) {
	return group.ReadSettings[Record](ctx, m, recordSetting)
}

// put adds or updates a route in memory.
func (t *Table) put(rec Record) *Route {
	defer t.Feeds.changed.Notify()
	t.mu.Lock()
	defer t.mu.Unlock()
	rt := t.byID[rec.ID]
	if rt == nil {
		rt = t.newRoute(rec.ID)
		t.byID[rec.ID] = rt
	} else {
		t.count[rt.rec.Group]--
	}
	t.count[rec.Group]++
	if t.byName[rt.rec.Name] == rt {
		delete(t.byName, rt.rec.Name)
	}
	rt.rec = rec
	if rec.State != stateCreating {
		t.byName[rec.Name] = rt
	}
	return rt
}

func (t *Table) newRoute(id fsapi.VolumeID) *Route {
	rt := &Route{id: id, table: t}
	rt.fs = ondemand.New(ondemand.Options{Open: rt.open, Timeout: forward.LeaderWait, Clock: t.o.Clock})
	rt.served = trace.Wrap(rt.fs, t.o.Trace)
	return rt
}

// drop removes a route from memory.
func (t *Table) drop(rt *Route) {
	defer t.Feeds.changed.Notify()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byID[rt.id] == rt {
		t.count[rt.rec.Group]--
		delete(t.byID, rt.id)
	}
	if t.byName[rt.rec.Name] == rt {
		delete(t.byName, rt.rec.Name)
	}
}

// Named returns the route of a volume; nil if no further group has a volume of that name.
func (t *Table) Named(name string) *Route {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.byName[name]
}

// visibleByID returns the route with an ID, or nil if it is missing or still being created.
func (t *Table) visibleByID(id fsapi.VolumeID) *Route {
	if rt := t.anyByID(id); rt != nil && rt.Record().State != stateCreating {
		return rt
	}
	return nil
}

// Empty reports whether there are no routes.
func (t *Table) Empty() bool { return len(t.counts()) == 0 }

// counts returns the number of routes of each group that has any. The caller owns the map.
func (t *Table) counts() map[uint32]int {
	t.mu.RLock()
	defer t.mu.RUnlock()
	count := maps.Clone(t.count)
	maps.DeleteFunc(count, func(_ uint32, n int) bool { return n == 0 })
	return count
}

// matching returns the routes for which match holds, in any order. It calls match with t.mu held.
func (t *Table) matching(match func(*Route) bool) []*Route {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return slices.DeleteFunc(slices.Collect(maps.Values(t.byID)), func(rt *Route) bool { return !match(rt) })
}

func (rt *Route) isOpen() bool { return rt.fs.IsOpen() }

// all returns the records of all routes, by number.
func (t *Table) all() []Record {
	t.mu.RLock()
	defer t.mu.RUnlock()
	list := make([]Record, 0, len(t.byID))
	for _, rt := range t.byID {
		list = append(list, rt.rec)
	}
	slices.SortFunc(list, func(a, b Record) int { return cmp.Compare(a.ID, b.ID) })
	return list
}

// Close flushes the doors' writes to routed volumes and ends their sessions. It gives up on a group after
// stream.ShutdownGrace.
func (t *Table) Close(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stream.ShutdownGrace)
	defer cancel()
	errs := peer.Gather(t.matching((*Route).isOpen), func(rt *Route) error {
		err := rt.fs.Close(ctx, fsapi.Errorf(fsapi.Closed, "the server is stopping"))
		return fsapi.Wrap(fsapi.KindOf(err), err, "save volume "+rt.Record().Name)
	})
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, g := range t.groups {
		g.http.CloseIdleConnections()
	}
	return errors.Join(errs...)
}

// Serving returns the name of the routed volume whose file system is fs, or "" if there is none.
func (t *Table) Serving(fs vfs.FS) string {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, rt := range t.byID {
		if vfs.FS(rt.fs) == fs {
			return rt.rec.Name
		}
	}
	return ""
}

// RouteByName implements volumes.Router.
func (t *Table) RouteByName(name string) (volumes.Route, bool) { return t.Named(name).resolve() }

// RouteByID implements volumes.Router.
func (t *Table) RouteByID(id fsapi.VolumeID) (volumes.Route, bool) {
	return t.visibleByID(id).resolve()
}

func (rt *Route) resolve() (volumes.Route, bool) {
	if rt == nil {
		return volumes.Route{}, false
	}
	rec := rt.Record()
	return volumes.Route{ID: rt.id, Name: rec.Name, Group: rec.Group, RemoteName: rec.There, Encrypted: rec.Encrypted, FS: rt.served}, true
}

// RoutedNames implements volumes.Router.
func (t *Table) RoutedNames() (names []string) {
	for _, rec := range t.all() {
		names = append(names, rec.Name)
	}
	return names
}

// Await implements volumes.Router.
func (t *Table) Await(id fsapi.VolumeID) { t.o.Await(id) }

// anyByID returns a route in any state; nil if there is none.
func (t *Table) anyByID(id fsapi.VolumeID) *Route {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.byID[id]
}
