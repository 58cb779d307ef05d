package move

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/group"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/cluster/site"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/volumes"
)

// recordSetting is the prefix of the settings that hold a record. The volume's number follows.
const recordSetting = "volume.moving."

// record is the stored form of a move, in JSON.
type record struct {
	ID     fsapi.VolumeID `json:"id"`
	From   uint32         `json:"from"`
	Source string         `json:"source"` // its name in From
	To     uint32         `json:"to"`
	Target string         `json:"target"` // its name in To
	Begun  time.Time      `json:"begun"`
	State  string         `json:"state"`           // as in api.Moving
	Fence  uint64         `json:"fence,omitempty"` // token of the newest attempt
	// History says that snapshots and trash are copied. An earlier release may have begun the move without them.
	History bool `json:"history,omitempty"`
	// WithoutHistory allows the loss of snapshots and trash.
	WithoutHistory bool `json:"without_history,omitempty"`
}

// replicaName returns the name under which the source knows the replica.
func (r *record) replicaName() string { return fmt.Sprint(site.MovingAs, r.To) }

func (r *record) route() route.Move {
	return route.Move{ID: r.ID, From: r.From, To: r.To, Source: r.Source, Target: r.Target}
}

// move is one move in progress.
type move struct {
	mover  *Mover
	wakeup chan struct{} // holds a token when run should continue at once

	step sync.Mutex // held during a step; taken before Mover.mu
	// decided is set once the route may have changed, so that there is no way back. Guarded by step.
	decided bool
	// copied is set once all data from the source has had its copies in the target. Guarded by step.
	copied bool
	// lastBatch is a sequence number in the source group's log at or after the source's last change, or 0 until
	// awaitWebhooks has fetched it. Guarded by step.
	lastBatch uint64

	rec         record                        // guarded by Mover.mu
	done, total int64                         // bytes of the current round; guarded by Mover.mu
	lastErr     error                         // why the last step failed; guarded by Mover.mu
	switching   atomic.Pointer[chan struct{}] // closed when the last switch has ended; nil: none has begun
}

// Options are the dependencies of a Mover. All are required.
type Options struct {
	Meta          *meta.Store
	Volumes       *volumes.Table
	Routes        *route.Table
	Dir           datadir.Layout
	DefaultVolume string
	Clock         clock.Clock
	Log           *slog.Logger

	// Sessions returns the server of mounts, or nil while there is none.
	Sessions func() *session.Server
	// Settings has the webhooks.
	Settings *config.Live
	// RefuseAttached returns an error while a block device of the volume is attached.
	RefuseAttached func(ctx context.Context, volume string) error
}

// Mover drives all moves. Safe for concurrent use.
type Mover struct {
	o Options

	beginMu sync.Mutex     // held while a move begins
	fenceMu sync.Mutex     // held while a fence token is issued
	held    atomic.Int32   // number of moves that doors wait for
	self    *client.Client // reaches this server the way that further groups are reached

	mu    sync.Mutex
	byID  map[fsapi.VolumeID]*move // guarded by mu
	ctx   context.Context          // nil unless Run is active; guarded by mu
	loops sync.WaitGroup
}

// New returns a Mover that knows no move until Load is called.
func New(o Options) *Mover {
	return &Mover{o: o, self: client.Dial("", "", o.Dir.Path), byID: map[fsapi.VolumeID]*move{}}
}

// Load reads the stored moves. Call it before the route table runs, or its repair would create routes for the
// second copies of the moving volumes.
func (mv *Mover) Load(ctx context.Context) error {
	list, err := group.ReadSettings[record](ctx, mv.o.Meta, recordSetting)
	for _, rec := range list {
		mv.add(rec)
	}
	return err
}

// Run continues all moves until ctx ends.
func (mv *Mover) Run(ctx context.Context) error {
	mv.mu.Lock()
	mv.ctx = ctx
	for _, m := range mv.byID {
		mv.loops.Go(func() { m.run(ctx) })
	}
	mv.mu.Unlock()
	<-ctx.Done()
	mv.mu.Lock()
	mv.ctx = nil
	mv.mu.Unlock()
	mv.loops.Wait()
	return nil
}

// add registers a move.
func (mv *Mover) add(rec record) *move {
	mv.o.Routes.Feeds.NoteMove(rec.route())
	mv.mu.Lock()
	defer mv.mu.Unlock()
	m := &move{mover: mv, rec: rec, wakeup: make(chan struct{}, 1)}
	mv.byID[rec.ID] = m
	return m
}

// start runs a move in the background.
func (mv *Mover) start(m *move) {
	mv.mu.Lock()
	defer mv.mu.Unlock()
	if ctx := mv.ctx; ctx != nil {
		mv.loops.Go(func() { m.run(ctx) })
	}
}

// get returns the move of a volume, or nil. It also accepts the new number of a volume that has moved into group
// 0.
func (mv *Mover) get(id fsapi.VolumeID) *move {
	mv.mu.Lock()
	defer mv.mu.Unlock()
	if m := mv.byID[id]; m != nil {
		return m
	}
	for was, m := range mv.byID {
		if m.rec.To == 0 && mv.o.Volumes.Numbers.Current(was) == id {
			return m
		}
	}
	return nil
}

// hold makes doors wait for the volume until release is called.
func (m *move) hold() (release func()) {
	ended := make(chan struct{})
	m.switching.Store(&ended)
	m.mover.held.Add(1)
	return func() {
		m.mover.held.Add(-1)
		close(ended)
	}
}

// Await blocks while the volume is being switched to another group.
func (mv *Mover) Await(id fsapi.VolumeID) {
	if mv.held.Load() == 0 {
		return
	}
	if m := mv.get(id); m != nil && m.switching.Load() != nil {
		<-*m.switching.Load()
	}
}

// Incoming reports whether a volume of this group is the target of a move. Listings hide it.
func (mv *Mover) Incoming(name string) bool {
	mv.mu.Lock()
	defer mv.mu.Unlock()
	for _, m := range mv.byID {
		if m.rec.To == 0 && m.rec.Target == name {
			return true
		}
	}
	return false
}

// Status describes the move of a volume; nil if it is not moving.
func (mv *Mover) Status(id fsapi.VolumeID) *api.Moving {
	m := mv.get(id)
	if m == nil {
		return nil
	}
	shown := m.status()
	return &shown
}

// Reserved returns the volume names in a group that are sources or targets of moves.
func (mv *Mover) Reserved(group uint32) (names []string) {
	mv.mu.Lock()
	defer mv.mu.Unlock()
	for _, m := range mv.byID {
		if m.rec.From == group {
			names = append(names, m.rec.Source)
		}
		if m.rec.To == group {
			names = append(names, m.rec.Target)
		}
	}
	return names
}

// Refuse returns fsapi.Busy for a volume that is moving.
func (mv *Mover) Refuse(name string) error {
	id, err := mv.o.Volumes.Number(name)
	if err != nil || mv.get(id) == nil {
		return nil // the caller's own lookup reports it
	}
	return fsapi.Errorf(fsapi.Busy, "volume %s is moving to another group: wait, or end that with %s",
		name, shell.Inline("strake volume move %s --cancel", name))
}

func (m *move) record() record {
	m.mover.mu.Lock()
	defer m.mover.mu.Unlock()
	return m.rec
}

func (m *move) status() api.Moving {
	name := m.mover.o.Volumes.NameOf(m.record().ID)
	m.mover.mu.Lock()
	defer m.mover.mu.Unlock()
	out := api.Moving{Volume: name, From: m.rec.From, To: m.rec.To, Begun: m.rec.Begun, State: m.rec.State, BytesDone: m.done, BytesTotal: m.total}
	if m.lastErr != nil {
		out.BlockedBy = problem.OneLine(m.lastErr)
	}
	return out
}

// change updates the record durably. REQUIRES step.
func (m *move) change(ctx context.Context, fn func(r *record)) error {
	rec := m.record()
	fn(&rec)
	if err := m.mover.o.Meta.PutSettingJSON(ctx, fmt.Sprint(recordSetting, rec.ID), rec); err != nil {
		return err
	}
	m.mover.mu.Lock()
	defer m.mover.mu.Unlock()
	m.rec = rec
	return nil
}

// end deletes the record and unregisters the move. REQUIRES step.
func (m *move) end(ctx context.Context) error {
	if err := m.mover.o.Meta.DeleteSetting(ctx, fmt.Sprint(recordSetting, m.record().ID)); err != nil {
		return err
	}
	m.drop()
	return nil
}

// drop unregisters the move.
func (m *move) drop() {
	m.mover.mu.Lock()
	defer m.mover.mu.Unlock()
	delete(m.mover.byID, m.rec.ID)
}

func (m *move) wake() { chans.Wake(m.wakeup) }

// sides returns the source and the target of a move.
func (mv *Mover) sides(rec *record) (from, to side) {
	return side{mv.client(rec.From), rec.Source, rec.Fence}, side{mv.client(rec.To), rec.Target, rec.Fence}
}

func (mv *Mover) client(group uint32) *client.Client {
	if group == 0 {
		return mv.self
	}
	return mv.o.Routes.Client(group)
}

func (mv *Mover) list(context.Context, api.Empty) (api.Movings, error) {
	mv.mu.Lock()
	list := slices.Collect(maps.Values(mv.byID))
	mv.mu.Unlock()
	out := make([]api.Moving, len(list))
	for i, m := range list {
		out[i] = m.status()
	}
	slices.SortFunc(out, func(a, b api.Moving) int { return cmp.Compare(a.Volume, b.Volume) })
	return api.Movings{Moves: out}, nil
}
