package leader

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/cluster/settings"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/transport/discovery"
)

// settingsTimeout is how long a node may take to check shared settings, or to reopen its doors.
const settingsTimeout = 30 * time.Second

// sharedSettings stores the shared settings and distributes them: to all nodes after a change, and to any node
// whose heartbeat reports a different digest. Safe for concurrent use.
type sharedSettings struct {
	ns     *Nodes
	node   *settings.Node // of this process
	record settings.Record

	changing sync.RWMutex                  // held during a change; shared while nodes are brought up to date
	values   atomic.Pointer[config.Shared] // as stored; nil: the record is damaged
}

// openSettings applies the stored settings on this machine. It skips that in a further metadata group, which has
// no doors, and on a read-only follower of a bucket, which must not open the writer's doors.
func openSettings(ctx context.Context, ns *Nodes) (*sharedSettings, error) {
	s := &sharedSettings{ns: ns, node: ns.o.Settings, record: settings.Record{Meta: ns.o.Meta, Key: ns.n.Keys.StoreKey()}}
	if s.unused() {
		return s, nil
	}
	values, err := s.record.Load(ctx)
	if errors.Is(err, fsapi.Corrupt) { // the nodes keep what they have
		ns.n.Log.Error("cannot read the shared settings", "err", err)
		return s, nil
	}
	if err != nil {
		return nil, err
	}
	s.values.Store(&values)
	self := s.self()
	s.node.Apply(ctx, s.forMember(&self, values))
	return s, nil
}

func (s *sharedSettings) unused() bool {
	return s.ns.n.Config.Group != 0 || s.ns.n.Config.Engine.ReadOnly
}

// self returns this node's member entry, or a placeholder if there is no cluster.
func (s *sharedSettings) self() member.Member {
	if m, ok := s.ns.Table.Leader(); ok {
		return m
	}
	return member.Member{Name: "this server", Leader: true}
}

// forMember returns the subset of values that node m receives.
func (s *sharedSettings) forMember(m *member.Member, values config.Shared) peer.Settings {
	out := settings.For(m, values, s.ns.Hosts())
	out.Term = s.ns.term.Load()
	return out
}

// fetch answers peer.OpFetchSettings.
func (s *sharedSettings) fetch(n member.NodeID) (peer.Settings, error) {
	values, m := s.values.Load(), s.ns.Member(n)
	if values == nil {
		return peer.Settings{}, fsapi.Errorf(fsapi.NotExist, "the leader has no shared settings that it can read")
	}
	return s.forMember(&m, *values), nil
}

// update sends a node the settings if its last heartbeat reported different ones.
func (s *sharedSettings) update(ctx context.Context, p *Peer, m *member.Member, has *peer.SettingsState) {
	if has == nil || !s.changing.TryRLock() { // a change sends them itself
		return
	}
	defer s.changing.RUnlock()
	values := s.values.Load()
	if values == nil || s.forMember(m, *values).Digest() == has.Digest {
		return
	}
	if _, err := s.call(ctx, p, peer.OpSettings, s.forMember(m, *values)); err != nil && ctx.Err() == nil {
		s.ns.n.Log.Debug("cannot send the shared settings to a node; retrying", "node", m.Name, "err", err)
	}
}

// call sends settings to a node, and records its answer, which is newer than its last heartbeat.
func (s *sharedSettings) call(ctx context.Context, p *Peer, op uint16, q peer.Settings) (peer.SettingsState, error) {
	ctx, cancel := context.WithTimeout(ctx, settingsTimeout)
	defer cancel()
	state, err := peer.Call[peer.SettingsState](ctx, p.Link, op, q)
	if err == nil {
		p.mu.Lock()
		p.status.Settings = &state
		p.mu.Unlock()
	} else if ctx.Err() != nil {
		err = member.ErrNoResponse(s.ns.Member(p.Number).Address)
	}
	return state, err
}

// settingsReply is a node's reply to peer.OpCheckSettings or peer.OpSettings.
type settingsReply struct {
	settings.Report
	err error // fsapi.NoDevice: it is unreachable
}

// broadcast makes all nodes check or apply values, in parallel.
func (s *sharedSettings) broadcast(ctx context.Context, op uint16, values config.Shared) []settingsReply {
	members := s.ns.Table.Members()
	if len(members) == 0 {
		members = []member.Member{s.self()}
	}
	return peer.Gather(members, func(m member.Member) (a settingsReply) {
		q := s.forMember(&m, values)
		a.Member = m
		switch p := s.ns.Peer(m.NodeID); {
		case m.Leader && op == peer.OpSettings:
			a.State = s.node.Apply(ctx, q)
		case m.Leader:
			a.State, a.err = s.node.State(), s.node.Check(q)
		case p == nil || p.Unreachable() != nil:
			a.err = fsapi.NoDevice
		default:
			a.State, a.err = s.call(ctx, p, op, q)
		}
		return a
	})
}

// change implements 'strake config set' and 'unset'. Every reachable node checks the new settings before
// they are stored; if one fails all the same, the old ones are put back.
func (s *sharedSettings) change(ctx context.Context, req api.SettingsChange) (out api.SettingsChanged, err error) {
	if s.unused() {
		return out, fsapi.Errorf(fsapi.NotSupported, "this server has no shared settings: give the command to the server that clients write to")
	}
	ctx = context.WithoutCancel(ctx) // the caller's door may be one that reopens
	s.changing.Lock()
	defer s.changing.Unlock()
	was := s.node.Values()
	next, err := was.Change(req.Set, req.Unset)
	if err != nil {
		return out, fsapi.InField(config.KeyOf(err), err)
	}
	out.Changed = settings.Changed(was, next)
	before, err := s.check(ctx, next)
	if err == nil {
		err = rest.Confirm(ctx, alertLosses(s.node.Live.Own(), was, next)...)
	}
	if err == nil {
		err = s.store(ctx, next)
	}
	if err != nil {
		return out, err
	}
	after := s.broadcast(ctx, peer.OpSettings, next)
	if failed := newTrouble(before, after); failed != nil {
		if err := s.store(ctx, was); err != nil {
			return out, fsapi.Errorf(fsapi.IO, "%w\nThe settings from before could not be put back: %w", failed, err)
		}
		s.broadcast(ctx, peer.OpSettings, was)
		return out, fsapi.Errorf(fsapi.Busy, "%w\nThe settings from before are in effect again", failed)
	}
	s.describe(&out, after, next, slices.Sorted(maps.Keys(req.Set)))
	return out, nil
}

// check fails if a reachable node could not honour values. Otherwise it returns the nodes' current states.
func (s *sharedSettings) check(ctx context.Context, values config.Shared) ([]settingsReply, error) {
	if err := settings.CheckSize(values); err != nil {
		return nil, err
	}
	answers := s.broadcast(ctx, peer.OpCheckSettings, values)
	var errs []error
	for i := range answers {
		a := &answers[i]
		if kind := fsapi.KindOf(a.err); a.err != nil && kind != fsapi.NoDevice {
			errs = append(errs, fsapi.InField(fsapi.FieldOf(a.err), fsapi.Errorf(kind, "%s cannot use these settings: %s", a.title(), problem.OneLine(a.err))))
		}
	}
	if len(errs) > 0 {
		return nil, fsapi.Errorf(fsapi.KindOf(errs[0]), "%w\nNothing was changed", errors.Join(errs...))
	}
	return answers, nil
}

// title names the node in a sentence.
func (a *settingsReply) title() string {
	if a.NodeID == 0 {
		return a.Name
	}
	return "node " + a.Name
}

// store makes values the shared settings.
func (s *sharedSettings) store(ctx context.Context, values config.Shared) error {
	if now := s.values.Load(); now != nil && maps.Equal(*now, values) {
		return nil
	}
	if err := s.record.Save(ctx, values); err != nil {
		return err
	}
	s.values.Store(&values)
	return nil
}

// newTrouble returns the failures that the nodes report in after but did not report in before.
func newTrouble(before, after []settingsReply) error {
	var errs []error
	for i := range after {
		a := &after[i]
		was := slices.IndexFunc(before, func(b settingsReply) bool { return b.NodeID == a.NodeID && b.err == nil })
		for _, text := range a.State.Trouble {
			if was >= 0 && !slices.Contains(before[was].State.Trouble, text) {
				errs = append(errs, fmt.Errorf("%s cannot use these settings: %s", a.title(), text))
			}
		}
	}
	return errors.Join(errs...)
}

// describe adds to out the nodes on which a change took effect, and notes about those where it did not. set lists
// the keys that the administrator named.
func (s *sharedSettings) describe(out *api.SettingsChanged, after []settingsReply, values config.Shared, set []string) {
	for i := range after {
		a := &after[i]
		if a.err != nil {
			if len(out.Changed) > 0 {
				out.Notes = append(out.Notes,
					a.title()+" did not answer, and gets the settings when it is back: 'strake status' says then if it cannot use them")
			}
			continue
		}
		if a.NodeID != 0 {
			out.Nodes = append(out.Nodes, a.Name)
		}
		out.Notes = append(out.Notes, a.Overridden(s.forMember(&a.Member, values).Values, set)...)
	}
	nbdChanged := slices.Contains(out.Changed, "nbd.listen") || slices.Contains(out.Changed, "nbd.client_ca")
	if nbdChanged && discovery.IsNonLoopback(values["nbd.listen"]) && s.node.Live.Now().NBD.ClientCA == "" {
		out.Notes = append(out.Notes, "NBD has no authentication, so every machine that reaches nbd.listen can read and change all disks: "+
			"require client certificates with nbd.tls_cert, nbd.tls_key and nbd.client_ca")
	}
	if slices.Contains(out.Changed, "tls.mode") {
		note := "clients must use https:// now"
		switch values["tls.mode"] {
		case "", "off":
			note = "clients must use http:// now, where a door has no certificate of its own"
		case "own":
			note += ", and trust the store's certificate authority, which is at /v1/ca.pem"
		}
		out.Notes = append(out.Notes, note+". Mount again what 'strake mount --server' has mounted")
	} else if slices.Contains(out.Changed, "tls.names") && values["tls.names"] != "" {
		out.Notes = append(out.Notes,
			"clients that use a new public name or address need the certificate authority from /v1/ca.pem again; paired computers do not")
	}
}

// adopt makes this server's own settings those of its new cluster, and returns notes for the administrator.
func (s *sharedSettings) adopt(ctx context.Context) []string {
	if s.unused() {
		return nil
	}
	set, notes := settings.Adopt(s.node.Live.Own())
	if _, err := s.change(ctx, api.SettingsChange{Set: set}); err != nil {
		return []string{"other nodes do not get the settings of this server: " + problem.OneLine(err) + ". 'strake config set' shares them"}
	}
	return notes
}

// problems reports the nodes that do not honour the shared settings, and those that differ.
func (s *sharedSettings) problems() (out []problem.Problem) {
	if s.unused() {
		return nil
	}
	values := s.values.Load()
	if values == nil {
		out = append(out, problem.New(settings.KindFailed, problem.Warning, "", "the record of the shared settings is damaged").
			WithAdvice("See with 'strake config show' what holds now, and set them again with 'strake config set'."))
	}
	reports := s.reports()
	for _, r := range reports {
		a := settingsReply{Report: r}
		for _, text := range a.State.Trouble {
			out = append(out, problem.New(settings.KindFailed, problem.Warning, a.Name, "%s cannot use a setting: %s", a.title(), text).
				WithAdvice("Remove the cause, or change the setting with 'strake config set'. Strake tries again every few seconds."))
		}
	}
	return append(out, settings.Differences(reports)...)
}

// reports returns how the reachable nodes are configured, in the order of their numbers.
func (s *sharedSettings) reports() []settings.Report {
	nodes := []settings.Report{{Member: s.self(), State: s.node.State()}}
	for _, p := range s.ns.Peers() {
		m := s.ns.Member(p.Number)
		if _, status, _, err := p.Status(); err == nil && status.Settings != nil && !m.Leader {
			nodes = append(nodes, settings.Report{Member: m, State: *status.Settings})
		}
	}
	slices.SortFunc(nodes, func(a, b settings.Report) int { return int(a.NodeID) - int(b.NodeID) })
	return nodes
}

// SettingsReports returns how the reachable nodes are configured. A single server is its only node.
func (ns *Nodes) SettingsReports() []settings.Report { return ns.settings.reports() }

// ChangeSettings changes the shared settings on all nodes, or on none.
func (ns *Nodes) ChangeSettings(ctx context.Context, req api.SettingsChange) (api.SettingsChanged, error) {
	return ns.settings.change(ctx, req)
}
