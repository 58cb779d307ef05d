package agent

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/sdnotify"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// groupParts are the parts that this node has in further groups of its cluster. Each is served by a process of
// its own, which ends with this one. Safe for concurrent use.
type groupParts struct {
	node   *datadir.Node
	member *member.Membership // nil without an Agent: only restored parts are served then
	dirs   *driveDirs         // likewise

	changing sync.Mutex // held by order

	mu      sync.Mutex
	running map[uint32]*groupServer   // guarded by mu
	ended   bool                      // guarded by mu
	asked   map[uint32]*client.Client // of their administration sockets; guarded by mu
}

// groupPart is what a node notes of its part in a group.
type groupPart struct {
	First bool `json:"first,omitempty"` // it makes the store; others join that
	Made  bool `json:"made,omitempty"`  // what it has was there once: it is not to be made again
	Gone  bool `json:"gone,omitempty"`  // it is being removed
	// Format is peer.GroupOrder.Format of the order that made the part.
	Format int `json:"format,omitempty"`
	// Restored says that a command has made its metadata from drives, a backup or a dump. No other node may have that.
	Restored bool `json:"restored,omitempty"`
	// Found are directories for drives of the group that had one before this node had a part in it. They may be another
	// store's, as that which was rebuilt from the drives of an older group of this number, and are not removed.
	Found []string `json:"found,omitempty"`
}

func newGroupParts(n *datadir.Node, m *member.Membership, places *driveDirs) *groupParts {
	return &groupParts{node: n, member: m, dirs: places, running: map[uint32]*groupServer{}, asked: map[uint32]*client.Client{}}
}

// Client asks the server of a part. It is one for all, as each keeps connections.
func (ps *groupParts) Client(number uint32) *client.Client {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if ps.asked[number] == nil {
		ps.asked[number] = client.Dial("", "", ps.node.Dir.Group(number).Path)
	}
	return ps.asked[number]
}

// file keeps what parts there are, as JSON: a groupPart by the number of its group.
func (ps *groupParts) file() string {
	return filepath.Join(filepath.Dir(ps.node.Dir.Group(1).Path), "parts")
}

func (ps *groupParts) read() (map[uint32]groupPart, error) {
	list := map[uint32]groupPart{}
	err := readJSON(ps.node.FS, ps.file(), &list)
	return list, err
}

// record changes what is noted of a part; nil forgets it.
func (ps *groupParts) record(number uint32, p *groupPart) error {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	list, err := ps.read()
	if err != nil {
		return err
	}
	if delete(list, number); p != nil {
		list[number] = *p
	}
	b, err := json.Marshal(list)
	if err != nil {
		return err
	}
	defer shareMemory(ps.node)
	return writeSecret(ps.node.FS, ps.file(), b)
}

// shareMemory divides the node's memory between the parts that it has now.
func shareMemory(n *datadir.Node) {
	c := &n.Config
	list, err := (&groupParts{node: n}).read()
	if err != nil || c.Group != 0 { // start reports the error, and the process of a part is told by that of the node
		return
	}
	if need := config.MemoryFor(len(list)); len(list) > c.Share.Groups() && c.Memory.Limit != 0 && c.Memory.Limit < need {
		n.Log.Warn("memory.limit is too low for the metadata groups of this node, which may exceed it: raise it", "limit", c.Memory.Limit, "needed", need)
	}
	c.Share.SetGroups(len(list))
}

// start begins to serve all parts. One that cannot be served holds up nothing else.
func (ps *groupParts) start() {
	list, err := ps.read()
	if err != nil {
		ps.node.Log.Error("this node does not know in which groups it has a part, and serves only the first", "err", err)
		return
	}
	for number, p := range list {
		if !p.Gone {
			ps.serve(number)
		}
	}
}

func (ps *groupParts) serve(number uint32) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if ps.running[number] == nil && !ps.ended {
		ps.running[number] = startGroupServer(ps, number)
	}
}

// Times of a shutdown that waits for unsaved data.
const (
	// ReportEvery is the interval at which it logs what it waits for.
	ReportEvery = 10 * time.Second
	// ConfirmDelay is how long a person has to read that, before another signal gives the data up.
	ConfirmDelay = 3 * time.Second
)

// stop ends all parts in order, however long they take to store what was written. Another request to stop,
// after that was logged, kills them; now: it has come already.
func (ps *groupParts) stop(again <-chan struct{}, now bool) error {
	ps.mu.Lock()
	ps.ended = true
	all := slices.Collect(maps.Values(ps.running))
	ps.mu.Unlock()
	for _, g := range all {
		if g.stop(); now {
			g.kill()
		}
	}
	var told time.Time
	for _, g := range all {
		for waiting := true; waiting; {
			select {
			case <-g.ended:
				waiting = false
			case <-again:
				if !told.IsZero() && ps.node.Clock.Now().Sub(told) >= ConfirmDelay {
					for _, g := range all {
						g.kill()
					}
					return fsapi.Errorf(fsapi.IO, "ended before all groups had stored everything: what is lost is that of which no fsync had said that it is durable")
				}
				told = ps.reportStop(g, told)
			case <-ps.node.Clock.After(ReportEvery):
				told = ps.reportStop(g, told)
			}
		}
	}
	return nil
}

// reportStop says what the end of this process waits for, and returns since when that is known.
func (ps *groupParts) reportStop(g *groupServer, told time.Time) time.Time {
	sdnotify.ExtendStop()
	ps.node.Log.Warn("the stop waits until a group has stored everything; Ctrl-C ends it now", "group", g.number)
	if told.IsZero() {
		return ps.node.Clock.Now()
	}
	return told
}

// states is how the parts are.
func (ps *groupParts) states() map[uint32]peer.GroupPartState {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if len(ps.running) == 0 {
		return nil
	}
	out := map[uint32]peer.GroupPartState{}
	for number, g := range ps.running {
		out[number] = g.currentState()
	}
	return out
}

// makeGroupDirs makes the directories of groups in a drive that was found to be there. Where that fails, the server of the group
// says what is wrong with the drive.
func (ps *groupParts) makeGroupDirs(path string) {
	ps.mu.Lock()
	numbers := slices.Collect(maps.Keys(ps.running))
	ps.mu.Unlock()
	for _, number := range numbers {
		room := groupDir(path, number)
		if isFile(ps.node.FS, room) {
			continue
		}
		if err := osfs.MkdirSynced(ps.node.FS, room, 0o700); err != nil {
			ps.node.Log.Debug("cannot create a group's directory on a drive", "group", number, "path", path, "err", err)
		}
	}
}

// order carries out an order of the first group's leader. Every order is idempotent.
func (ps *groupParts) order(ctx context.Context, q *peer.GroupOrder) error {
	ps.changing.Lock()
	defer ps.changing.Unlock()
	list, err := ps.read()
	if err != nil {
		return err
	}
	p, has := list[q.Number]
	switch {
	case q.Number == 0:
		return fsapi.Errorf(fsapi.Invalid, "the first group is no part of another")
	case q.Drop:
		return ps.drop(q.Number, p, has)
	case has && p.Gone:
		return fsapi.Errorf(fsapi.Busy, "what this node had in an older group %d is still being removed", q.Number)
	case has && q.Invite == "":
		ps.serve(q.Number)
		return nil
	case has && p.Restored:
		return fsapi.Errorf(fsapi.Exist, "this node has the restored metadata of group %d, which joining would discard: move the group's volumes to another, and remove it", q.Number)
	case has: // the group does not know this node any more, which was removed from it and has come back
		ps.halt(q.Number, (*groupServer).stop)
	}
	if q.Invite == "" { // what opens the first store is to open that which is made, too
		if err := ps.node.Dir.Group(q.Number).WritePassword(ps.node.FS, datadir.StoredPassword{Disk: q.Password, Memory: q.MemoryPassword}); err != nil {
			return err
		}
	}
	if !has {
		p.Found = ps.found(q.Number)
	}
	err = ps.record(q.Number, &groupPart{First: q.Invite == "", Format: q.Format, Found: p.Found})
	if err == nil && q.Invite != "" {
		err = ps.join(ctx, q)
	}
	ps.serve(q.Number)
	return err
}

// join makes this node one of a group's. The group may know it, and this node not, where it ended in between: see
// peer.GroupPartState.Missing.
func (ps *groupParts) join(ctx context.Context, q *peer.GroupOrder) error {
	cfg, err := ps.config(q.Number)
	if err != nil {
		return err
	}
	if n := datadir.New(cfg, ps.node.Log); isFile(n.FS, n.Dir.Voter()) {
		if err := forgetMetadata(&n, true); err != nil {
			return err
		}
	}
	_, err = Join(ctx, cfg, q.Invite)
	return err
}

// halt ends the server of a part, as how says, and returns when it has.
func (ps *groupParts) halt(number uint32, how func(*groupServer)) {
	ps.mu.Lock()
	g := ps.running[number]
	ps.mu.Unlock()
	if g == nil {
		return
	}
	how(g)
	<-g.ended
	ps.mu.Lock()
	defer ps.mu.Unlock()
	delete(ps.running, number)
}

// found are the directories for drives of a group that have one, or may have.
func (ps *groupParts) found(number uint32) (list []string) {
	for _, d := range ps.dirs.list {
		room := groupDir(d.Path, number)
		if _, err := dir.ReadIdentity(ps.node.FS, room); !errors.Is(err, fsapi.NotExist) {
			list = append(list, room)
		}
	}
	return list
}

// drop removes all that this node has of a group.
func (ps *groupParts) drop(number uint32, p groupPart, has bool) error {
	if !has {
		return nil
	}
	p.Gone = true
	if err := ps.record(number, &p); err != nil {
		return err
	}
	ps.halt(number, (*groupServer).kill)
	var errs []error
	for _, d := range ps.dirs.list {
		room := groupDir(d.Path, number)
		if slices.Contains(p.Found, room) {
			ps.node.Log.Warn("a drive stays where a group was, as it is older than this node's part in that: remove it if nobody needs it", "group", number, "path", room)
			continue
		}
		errs = append(errs, ps.node.FS.RemoveAll(room))
	}
	if err := errors.Join(append(errs, ps.node.FS.RemoveAll(ps.node.Dir.Group(number).Path))...); err != nil {
		return fsapi.Wrap(fsapi.IO, err, "remove what this node has of the group")
	}
	return ps.record(number, nil)
}

var errPartMissing = errors.New("this node has nothing of group")

// checkPresent says whether what this node has of a group is there, and notes that it was. A part that is gone is not made
// again: an empty one would take its place.
func (ps *groupParts) checkPresent(number uint32) error {
	list, err := ps.read()
	if err != nil {
		return err
	}
	p := list[number]
	dir := ps.node.Dir.Group(number)
	made, err := dir.Exists(ps.node.FS)
	if err != nil {
		return fsapi.Wrap(fsapi.IO, err, "look into "+dir.Path)
	}
	if _, err := member.OpenMembership(ps.node.FS, dir.Cluster(), ps.node.Clock); err == nil {
		made = true
	}
	switch {
	case made && !p.Made:
		p.Made = true
		return ps.record(number, &p)
	case !made && (p.Made || !p.First):
		return fmt.Errorf("%w %d: it is not in %s. Mount its disk, or bring the directory back", errPartMissing, number, dir.Path)
	}
	return nil
}

// prepare returns the configuration with which the process of a part is about to start.
func (ps *groupParts) prepare(number uint32) (config.Config, error) {
	list, err := ps.read()
	if err != nil {
		return config.Config{}, err
	}
	if list[number].Restored || ps.member == nil {
		return ps.restoredConfig(number)
	}
	ps.dirs.probeAll() // it makes room on the drives that are there
	c, err := ps.config(number)
	c.GroupFormat = list[number].Format
	return c, err
}

func (ps *groupParts) config(number uint32) (c config.Config, err error) {
	return GroupConfig(ps.node.Config, number, ps.member.Name(), ps.dirs.list)
}

// maxGroupAnswer bounds what a group's server may answer to a peer.GroupRequest.
const maxGroupAnswer = 1 << 20

// ask passes a peer.GroupRequest on.
func (ps *groupParts) ask(ctx context.Context, c *rpc.Call) (rpc.Reply, error) {
	q, err := peer.DecodeRequest[peer.GroupRequest](c)
	if err != nil {
		return rpc.Reply{}, err
	}
	list, err := ps.read()
	if err != nil {
		return rpc.Reply{}, err
	}
	if _, has := list[q.Number]; !has {
		return rpc.Reply{}, fsapi.Errorf(fsapi.NotExist, "node %s has no part in group %d", ps.member.Name(), q.Number)
	}
	resp, err := ps.Client(q.Number).Do(ctx, q.Method, q.Path, nil, http.Header{"Content-Type": {"application/json"}}, bytes.NewReader(q.Body))
	if err != nil {
		return rpc.Reply{}, err
	}
	defer resp.Body.Close()
	head, err := io.ReadAll(io.LimitReader(resp.Body, maxGroupAnswer))
	return rpc.Reply{Head: head}, fsapi.Wrap(fsapi.IO, err, "read what the server of a group answers")
}
