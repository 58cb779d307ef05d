package agent

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/locate"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/cluster/voter"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/sdnotify"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

// Host runs a node's parts in the further metadata groups, starting and deleting them as the cluster map directs.
// It owns the state that they share: the node's certificate, its cluster port and the map (D31). Safe for
// concurrent use.
type Host struct {
	// Port is the node's cluster port.
	Port member.Port
	Keys datadir.KeyAgent

	node      datadir.Node // of group 0
	serve     ServePart
	started   time.Time                         // with its monotonic reading
	leaveOpen atomic.Bool                       // files may still be open on hung drives at exit
	member    atomic.Pointer[member.Membership] // nil: the node is in no cluster
	latest    atomic.Pointer[peer.Map]          // nil: there is none
	newMap    chans.Broadcast
	running   sync.WaitGroup
	memberErr error // why NewHost found no membership
	mapErr    error // why NewHost could not read the stored map

	changing   sync.Mutex            // held while a file is written, or parts are started; taken before mu
	records    map[uint32]partRecord // guarded by changing
	recordsErr error                 // set if the records could not be read; they are then never overwritten
	dirs       *driveDirs            // nil before Start; guarded by changing
	stopped    bool                  // guarded by changing

	mu      sync.Mutex
	parts   map[uint32]*runningPart   // guarded by mu
	clients map[uint32]*client.Client // guarded by mu
	links   *voter.Links              // nil until a part needs them; guarded by mu
}

// transport returns the Raft transport of a part.
func (p *Part) transport(group uint32, m *member.Membership, state *voter.State, f *locate.Finder) *voter.Transport {
	h := p.Host
	if p.Member == nil {
		return voter.NewTransport(m.Identity, state, f.Address)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.links == nil {
		h.links = voter.SharedLinks(h.member.Load(), &h.Port, func(n member.NodeID) member.Member { return h.latest.Load().Member(n) }, h.node.Log)
	}
	return h.links.Transport(group, state)
}

// ServePart serves a part until ctx ends, or returns datadir.ErrRestart when its role has changed.
type ServePart func(ctx context.Context, cfg config.Config, log *slog.Logger, p *Part) error

// partRecord is the durable JSON record of a node's part in a group.
type partRecord struct {
	First bool `json:"first,omitempty"` // this node creates the group's store
	Made  bool `json:"made,omitempty"`  // the store has existed, and must never be created again
	Gone  bool `json:"gone,omitempty"`  // the part is being deleted
	// Restored is set if the metadata was restored from drives, a backup or a dump.
	Restored bool `json:"restored,omitempty"`
	// Found lists the group's directories that already held a drive when the part was created. They may belong to
	// a store that was rebuilt from an earlier group with this number, so deleting the part leaves them alone.
	Found []string `json:"found,omitempty"`
}

// NewHost reads the node's part records, certificate and cluster map. Offline tools pass a nil serve and run no
// parts; cfg may then be the configuration of any group.
func NewHost(cfg config.Config, log *slog.Logger, serve ServePart) *Host {
	if cfg.Group != 0 {
		cfg.Data.Dir = datadir.Layout{Path: cfg.Data.Dir}.First().Path
	}
	h := &Host{
		node: datadir.New(cfg, log), serve: serve,
		records: map[uint32]partRecord{}, parts: map[uint32]*runningPart{}, clients: map[uint32]*client.Client{},
	}
	n, stored := &h.node, (*peer.Map)(nil)
	h.started = n.Clock.Now()
	h.recordsErr = readJSON(n.FS, h.recordsFile(), &h.records)
	var m *member.Membership
	if m, h.memberErr = member.OpenMembership(n.FS, n.Dir.Cluster(), n.Clock); h.memberErr == nil {
		h.member.Store(m)
		if h.mapErr = readJSON(n.FS, n.Dir.ClusterMap(), &stored); h.mapErr != nil {
			stored = nil
			log.Warn("further groups wait until the leader sends the cluster map again", "err", h.mapErr)
		}
	}
	h.latest.Store(stored)
	cfg.Share.SetGroups(len(h.records))
	return h
}

// Stepped returns how far the machine's date has jumped forward since NewHost. Safe for concurrent use.
func (h *Host) Stepped() time.Duration {
	now := h.node.Clock.Now()
	return now.Round(0).Sub(h.started) - now.Sub(h.started)
}

func (h *Host) recordsFile() string { return filepath.Join(h.node.Dir.Groups(), "parts") }

// record stores the record of a part; nil forgets it. REQUIRES h.changing.
func (h *Host) record(number uint32, r *partRecord) error {
	next := maps.Clone(h.records)
	if delete(next, number); r != nil {
		next[number] = *r
	}
	err := h.recordsErr
	if err == nil {
		err = member.WriteJSON(h.node.FS, h.recordsFile(), next)
	}
	if err == nil {
		h.records = next
		h.node.Config.Share.SetGroups(len(next))
	}
	return err
}

// Map returns the node's cluster map, which may be nil, and a channel that is closed when there is a newer one.
func (h *Host) Map() (*peer.Map, <-chan struct{}) {
	newer := h.newMap.Next()
	return h.latest.Load(), newer
}

// SetMap installs m as the node's cluster map. It returns fsapi.Fenced for an older map, unless force is set. The
// map takes effect even if it cannot be stored, so that a full disk does not delay a revocation.
func (h *Host) SetMap(m *peer.Map, force bool) error {
	h.changing.Lock()
	defer h.changing.Unlock()
	was := h.latest.Load()
	if was != nil && m.Version.Before(was.Version) && !force {
		return fsapi.Errorf(fsapi.Fenced, "this node has a newer cluster map, of term %d", was.Version.Term)
	}
	h.latest.Store(m)
	h.Port.Revoke()
	defer h.newMap.Notify()
	return errors.Join(member.WriteJSON(h.node.FS, h.node.Dir.ClusterMap(), m), h.syncLocked())
}

// SetMembership gives the parts the certificate of a leader without voters, before Start.
func (h *Host) SetMembership(m *member.Membership) { h.member.Store(m) }

// Start begins to serve the parts of a server without an Agent, whose own drives are own.
func (h *Host) Start(own []meta.DriveRecord) {
	dirs := new(driveDirs)
	for i := range own {
		dirs.list = append(dirs.list, config.NewDrive(own[i].Name, own[i].Where))
	}
	h.start(dirs)
}

func (h *Host) start(dirs *driveDirs) {
	h.changing.Lock()
	defer h.changing.Unlock()
	h.dirs = dirs
	if err := cmp.Or(h.recordsErr, h.syncLocked()); err != nil {
		h.node.Log.Error("this node does not serve all its groups", "err", err)
	}
}

// syncLocked starts and deletes parts according to the map. A part that the map does not mention keeps running,
// since group 0 may have been restored from an older backup. REQUIRES h.changing.
func (h *Host) syncLocked() (err error) {
	if h.dirs == nil || h.stopped || h.serve == nil {
		return nil
	}
	m, _ := h.Map()
	for i := 0; m != nil && i < len(m.Groups); i++ {
		g := &m.Groups[i]
		switch r, has := h.records[g.Number]; {
		case g.Removed && has && !r.Gone:
			r.Gone = true
			err = errors.Join(err, h.record(g.Number, &r))
		case !g.Removed && !has:
			err = errors.Join(err, h.record(g.Number, &partRecord{First: g.Founder == h.member.Load().NodeID, Found: h.found(g.Number)}))
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for number, r := range h.records {
		if p := h.parts[number]; p == nil {
			ctx, stop := context.WithCancel(context.Background())
			p = &runningPart{stop: stop, restart: func() {}}
			h.parts[number] = p
			h.running.Go(func() { h.run(ctx, number, p) })
		} else if r.Gone || p.unconverted && m != nil {
			p.restart()
		}
	}
	return err
}

// found returns the directories of a group that hold a drive, or that could not be checked in time.
func (h *Host) found(number uint32) (list []string) {
	const spinUp = 10 * time.Second // SetMap and Stop block for up to this long
	dirs, empty := h.dirs, make([]atomic.Bool, len(h.dirs.list))
	dirs.each(h.node.Clock.After(spinUp), func(i int) {
		_, err := dir.ReadIdentity(h.node.FS, drives.GroupDir(dirs.list[i].Path, number))
		empty[i].Store(errors.Is(err, fsapi.NotExist))
	})
	for i := range empty {
		if !empty[i].Load() {
			list = append(list, drives.GroupDir(dirs.list[i].Path, number))
		}
	}
	return list
}

// Times of a shutdown that waits for unsaved data.
const (
	// ReportEvery is the interval at which it logs what it waits for.
	ReportEvery = 10 * time.Second
	// ConfirmDelay is how long after that message a further signal is ignored, so that the operator can read it
	// before abandoning the data.
	ConfirmDelay = 3 * time.Second
)

// Stop stops all parts and waits, without a limit, until they have stored their unsaved writes. A signal on
// again, at least ConfirmDelay after the wait was first logged, abandons them with an error. The process must
// then exit.
func (h *Host) Stop(again <-chan struct{}) error {
	h.changing.Lock()
	h.stopped = true
	h.changing.Unlock()
	h.each(func(_ uint32, p *runningPart) { p.stop() })
	ended := make(chan struct{})
	go func() { h.running.Wait(); close(ended) }()
	for loggedAt := (time.Time{}); ; loggedAt = cmp.Or(loggedAt, time.Now()) {
		select {
		case <-ended:
			if h.links != nil { // no part is left to set it
				h.links.Close()
			}
			return nil
		case <-again:
			if !loggedAt.IsZero() && time.Since(loggedAt) >= ConfirmDelay {
				return fsapi.Errorf(fsapi.IO, "ended before all groups had stored everything: writes that were not synced may be lost")
			}
		case <-time.After(ReportEvery):
		}
		sdnotify.ExtendStop()
		h.node.Log.Warn("the stop waits until a group has stored everything; Ctrl-C ends it now")
	}
}

// LeaveFilesOpen notes that files are still open on drives that hang.
func (h *Host) LeaveFilesOpen() { h.leaveOpen.Store(true) }

// Exit keeps the process from waiting for those files. Call it when all groups have closed their stores.
func (h *Host) Exit() error {
	if h.leaveOpen.Load() {
		return osfs.LeaveOpen()
	}
	return nil
}

func (h *Host) each(fn func(number uint32, p *runningPart)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for number, p := range h.parts {
		fn(number, p)
	}
}

// States returns the states of the parts, by group.
func (h *Host) States() map[uint32]peer.GroupPartState {
	out := map[uint32]peer.GroupPartState{}
	h.each(func(number uint32, p *runningPart) { out[number] = p.state })
	return out
}

// Report sets the status that this node's heartbeat replies carry for a group that it leads.
func (h *Host) Report(number uint32, r peer.GroupReport) {
	h.update(number, func(p *runningPart) { p.state.GroupReport = r })
}

// update calls fn with a part, if there is one.
func (h *Host) update(number uint32, fn func(*runningPart)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if p := h.parts[number]; p != nil {
		fn(p)
	}
}

// Client returns a REST client that reaches the leader of a group through this node's part.
func (h *Host) Client(number uint32) *client.Client {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.clients[number] == nil {
		h.clients[number] = client.Dial("", "", h.node.Dir.Group(number).Path)
	}
	return h.clients[number]
}

// makeGroupDirs creates each running group's directory on the drive at path. A failure is only logged, because
// the group reports the missing directory itself.
func (h *Host) makeGroupDirs(path string) {
	for number, state := range h.States() {
		if groupDir := drives.GroupDir(path, number); state.Ready && !osfs.MayExist(h.node.FS, groupDir) {
			if err := osfs.MkdirSynced(h.node.FS, groupDir, 0o700); err != nil {
				h.node.Log.Debug("cannot create a group's directory on a drive", "group", number, "path", path, "err", err)
			}
		}
	}
}
