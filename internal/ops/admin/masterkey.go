package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/cluster/group"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/backup"
	"github.com/strakefs/strake/internal/store/datadir"
)

// MasterKey keeps the keyrings of all metadata groups sealed with group 0's master key (D31). The leader of group 0 sends
// that key and the password to all voters, and has each group's leader reseal. Safe for concurrent use.
type MasterKey struct {
	node     *datadir.Node
	meta     *meta.Store
	nodes    *leader.Nodes
	host     group.Host
	routes   *route.Table
	backups  *backup.Manager
	failover bool

	sem  chan struct{} // a mutex: see lock
	sent sync.Map      // the last keyDelivery to each member.NodeID, and for each group
}

// keyDelivery identifies one transfer of the keys to a node. A successful one is repeated only if a field
// changes, as after a restart, an election or a change of the keyring.
type keyDelivery struct {
	node       member.NodeID // 0 means this node
	started    int64         // as in peer.NodeStatus
	votes      bool          // the node is, or is about to be, a voter of a further group; otherwise it must drop the keys
	group      uint32        // as datadir.SharedKeys.Reseal
	term       uint64        // of that group
	generation uint64        // of group 0's keyring
}

const (
	masterKeyInterval = 2 * time.Second
	resealTimeout     = time.Minute      // every voter may have to derive a key from the password
	electionWait      = 15 * time.Second // how long a command waits for a group to elect a leader

	// resealedSetting, followed by a group's number, names the setting which records that the group's keyring has
	// been resealed with the master key.
	resealedSetting = "keys.resealed."
)

// Run sends the keys where they are missing, until ctx ends. In a further group, it receives them.
func (h *MasterKey) Run(ctx context.Context) error {
	if number := h.node.Config.Group; number != 0 {
		h.node.KeyAgent.Lead(ctx, number, h.reseal)
		return nil
	}
	_, noGroups := h.node.FS.Stat(h.node.Dir.Groups())
	for logged := ""; ; {
		m, changed := h.host.Map()
		unlock := h.lock()
		err := h.send(ctx, false)
		unlock()
		if err != nil && !errors.Is(err, fsapi.NoDevice) && ctx.Err() == nil && err.Error() != logged {
			logged = err.Error()
			h.node.Log.Warn("not all groups have the master key; trying again", "err", err)
		}
		var again <-chan time.Time
		if m != nil || noGroups == nil {
			again = h.node.Clock.After(masterKeyInterval)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-again:
		}
	}
}

// lock is held while keys are sent or the password is changed, so that no node gets half of a change.
func (h *MasterKey) lock() (unlock func()) {
	h.sem <- struct{}{}
	return func() { <-h.sem }
}

// shared reports whether the groups may share the master key, which requires that no voter runs an earlier
// release.
func (h *MasterKey) shared() bool {
	m, _ := h.host.Map()
	return m != nil || !h.failover && datadir.AllowsFormat(h.node, keyring.Format16)
}

var errOwnKeys = fsapi.Errorf(fsapi.Busy, "further metadata groups have keys of their own until all nodes run Strake 0.23.0 or later: "+
	"finish the upgrade first, and remove data.max_format if it is set")

// reseal runs on the leader of a further group, and seals its keyring with the master key. The keyring is
// replaced atomically, and the other steps are repeated after a crash.
func (h *MasterKey) reseal(ctx context.Context, k datadir.SharedKeys) error {
	if !h.shared() {
		return errOwnKeys
	}
	changed, err := h.node.Keys.Reseal(k.Master)
	if err != nil {
		return err
	}
	if err = h.node.KeyAgent.StorePassword(ctx, h.node); changed || k.Flush {
		leader.ShareKeys(ctx, h.nodes)
		err = errors.Join(err, h.backups.Flush(ctx))
	}
	return err
}

// checkChange fails if the wrappings cannot be changed for all groups.
func (h *MasterKey) checkChange() error {
	if h.hasGroups() && !h.shared() {
		return errOwnKeys
	}
	return nil
}

// hasGroups reports whether this is group 0, and there are further groups. It looks at the routes too, since a node that
// has just joined hosts no group yet.
func (h *MasterKey) hasGroups() bool {
	return h.node.Config.Group == 0 && (len(h.host.States()) > 0 || !h.routes.Empty())
}

// follows reports whether this is a further group, whose wrappings group 0 changes.
func (h *MasterKey) follows() bool { return h.node.Config.Group != 0 && h.shared() }

// checkVoters extends leader.CheckProtection to the voters of all groups.
func (h *MasterKey) checkVoters() error {
	m, _ := h.host.Map()
	for _, p := range h.nodes.Peers() {
		if p.Unreachable() != nil && votesInGroup(m, p.Number) {
			return fsapi.Errorf(fsapi.Busy, "voter %s is unreachable, and would miss the change of its password file: "+
				"start it, or remove it from the cluster", m.Member(p.Number).Name)
		}
	}
	return leader.CheckProtection(h.nodes)
}

// votesInGroup reports whether a node may have to lead a further group. m may be nil.
func votesInGroup(m *peer.Map, id member.NodeID) bool {
	return m != nil && slices.ContainsFunc(m.Groups, func(g peer.GroupSpec) bool {
		node := m.Member(id)
		return !g.Removed && node.Role != member.RoleWitness && (g.Founder == id || slices.Contains(g.Want, node.Name) || slices.Contains(g.Voters, node.Name))
	})
}

// publish applies a change of the wrappings to the keyrings of all groups, and to the copies on their drives.
// After an error, Run keeps retrying. REQUIRES lock.
func (h *MasterKey) publish(ctx context.Context) error {
	err := h.sendAll(ctx)
	return fsapi.Wrap(fsapi.KindOf(err), err, "the change is made, and Strake completes it by itself, but the former keys may still open a group")
}

// sendAll repeats every delivery, and retries for up to electionWait while a group has no leader. REQUIRES lock.
func (h *MasterKey) sendAll(ctx context.Context) error {
	for end := time.Now().Add(electionWait); h.node.Config.Group == 0; {
		err := h.send(ctx, true)
		if !errors.Is(err, fsapi.NoDevice) || time.Now().After(end) || clock.Sleep(ctx, h.node.Clock, time.Second) != nil {
			return err
		}
	}
	return nil
}

// plan returns the deliveries to the reachable nodes and to the groups' leaders. The error names a group without one.
func (h *MasterKey) plan(m *peer.Map) (nodes, leaders []keyDelivery, err error) {
	found, generation := map[uint32]keyDelivery{}, h.node.Keys.Generation()
	add := func(d keyDelivery, parts map[uint32]peer.GroupPartState) {
		nodes = append(nodes, d)
		for number, p := range parts {
			d.group, d.term = number, p.Term
			if d.votes && (p.Term > found[number].term || m == nil) && !m.Group(number).Removed {
				found[number] = d
			}
		}
	}
	add(keyDelivery{votes: true, generation: generation}, h.host.States())
	for _, p := range h.nodes.Peers() {
		if _, status, _, err := p.Status(); err == nil && m != nil && !h.nodes.Member(p.Number).Leader {
			add(keyDelivery{node: p.Number, started: status.Started, votes: votesInGroup(m, p.Number), generation: generation}, status.Groups)
		}
	}
	for _, g := range cmp.Or(m, new(peer.Map)).Groups {
		if _, has := found[g.Number]; !has && !g.Removed && g.Founder == 0 {
			err = fmt.Errorf("group %d: %w", g.Number, datadir.ErrNoLeader)
		}
	}
	return nodes, slices.Collect(maps.Values(found)), err
}

// send makes the deliveries that are due. With all, it makes every one, and waits for the drives. REQUIRES lock.
func (h *MasterKey) send(ctx context.Context, all bool) error {
	m, _ := h.host.Map()
	if m == nil && (!h.shared() || len(h.host.States()) == 0) {
		return nil
	}
	if err := h.node.Keys.ShareMaster(); err != nil {
		return err
	}
	if all {
		h.sent.Clear()
	}
	ctx, cancel := context.WithTimeout(ctx, resealTimeout)
	defer cancel()
	nodes, leaders, err := h.plan(m)
	for _, list := range [][]keyDelivery{nodes, leaders} { // a voter needs the password before the keyring
		var calls sync.WaitGroup
		errs := make([]error, len(list))
		for i, d := range list {
			var key any = d.node
			if d.group != 0 {
				key = d.group
			}
			if was, _ := h.sent.Load(key); was != d {
				calls.Go(func() {
					if errs[i] = h.deliver(ctx, d, all); errs[i] == nil {
						h.sent.Store(key, d)
					}
				})
			}
		}
		calls.Wait()
		err = errors.Join(append(errs, err)...)
	}
	return err
}

func (h *MasterKey) deliver(ctx context.Context, d keyDelivery, flush bool) (err error) {
	n, q := h.node, peer.GroupKeys{Term: h.nodes.Table.Term(), SharedKeys: datadir.SharedKeys{Reseal: d.group, Flush: flush}}
	if d.votes {
		q.Master, q.Secret = n.Keys.Master(), datadir.ClusterSecret(n)
		if q.Password, err = n.Dir.ReadPassword(n.FS); err != nil {
			return err
		}
	}
	if d.node == 0 {
		err = n.KeyAgent.Receive(ctx, n, q.SharedKeys)
	} else if p := h.nodes.Peer(d.node); p != nil {
		_, err = peer.Call[api.Empty](ctx, p.Link, peer.OpGroupKeys, q)
		err = fsapi.Wrap(fsapi.KindOf(err), err, "node "+h.nodes.Member(d.node).Name)
	} else {
		err = fsapi.Errorf(fsapi.NoDevice, "node %d has left", d.node)
	}
	if d.group == 0 {
		return err
	}
	if err == nil && !h.opens(ctx, d.group) {
		err = h.meta.PutSettingJSON(ctx, fmt.Sprint(resealedSetting, d.group), true)
	}
	return fsapi.Wrap(fsapi.KindOf(err), err, fmt.Sprint("group ", d.group))
}

// opens reports whether a group's keyring is known to be sealed with the master key of group 0.
func (h *MasterKey) opens(ctx context.Context, number uint32) bool {
	_, err := h.meta.Setting(ctx, fmt.Sprint(resealedSetting, number))
	return err == nil
}
