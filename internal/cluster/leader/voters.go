package leader

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/kv/raft"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/cluster/voter"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/datadir"
)

// The member table says which nodes should be voters. RunVoters makes Raft follow it.

// setVoters implements 'strake cluster voters'. It ends the automatic choice.
func (a *Admin) setVoters(ctx context.Context, req api.ClusterVoters) (out api.ClusterChanged, err error) {
	self, _ := a.ns.Table.Leader()
	if err := awaitNamed(ctx, a.ns, req.Names, func(m member.Member) error { return a.ns.checkVoter(self, m) }); err != nil {
		return out, err
	}
	p := a.ns.Auto
	p.mu.Lock()
	defer p.mu.Unlock()
	want, err := a.namedVoters(req.Names)
	if err != nil {
		return out, err
	}
	if err := rest.Confirm(ctx, voterLosses(a.ns.Table.Members(), len(want))...); err != nil {
		return out, err
	}
	if mounted := a.o.HandOverMounts(ctx); len(mounted) > 0 {
		return out, fsapi.Errorf(fsapi.Busy, "the files are mounted at %s by this server, and that mount would not survive a failover: "+
			"run %s, then this again. What the configuration mounts comes back by itself, the rest by 'strake mount'", mounted[0],
			shell.Inline("strake umount %s", mounted[0]))
	}
	rules := a.ns.Table.Rules()
	var alone []string
	if !rules.Automatic { // an automatic cluster adds second copies by itself
		if alone, err = a.singleCopyVolumes(ctx); err != nil {
			return out, err
		}
	}
	out.Note = "'strake cluster status' shows when all voters are in sync"
	if a.term == nil {
		out.Note = "the server restarts now, which takes some seconds. " + out.Note
	}
	if rules.ChoosesVoters() {
		if err := a.ns.Table.ChangeRules(ctx, func(r *member.Rules) { r.NamedVoters = true }); err != nil {
			return out, err
		}
		out.Note = problem.Lines(out.Note, "Strake no longer chooses the voters: 'strake cluster auto' has it do so again")
	}
	if len(want) > 1 && len(alone) > 0 {
		out.Note = problem.Lines(out.Note, fmt.Sprintf("volume %s has one copy of new files: when its node dies, they cannot be read. "+
			"'strake drive mirror --volume NAME' makes two", strings.Join(alone, ", ")))
	}
	return out, a.changeVotersLocked(ctx, numbersOf(want))
}

// namedVoters returns the nodes that the administrator has named, if they can be the voters.
func (a *Admin) namedVoters(names []string) (want []member.Member, err error) {
	self, ok := a.ns.Table.Leader()
	if !ok {
		return nil, fsapi.Errorf(fsapi.NotExist, "this server is in no cluster: 'strake cluster init' makes one")
	}
	for _, name := range names {
		m, err := a.ns.Table.ByName(name)
		if err != nil {
			return nil, err
		}
		if slices.Contains(numbersOf(want), m.NodeID) {
			return nil, fsapi.Errorf(fsapi.Invalid, "%s is named twice", name)
		}
		if err := a.ns.checkVoter(self, m); err != nil {
			return nil, err
		}
		want = append(want, m)
	}
	switch {
	case len(want)%2 == 0 || len(want) == 1 && a.term == nil:
		return nil, fsapi.Errorf(fsapi.Invalid, "name three nodes, or five: three voters survive one failure, five survive two. "+
			"An even number survives no more than the odd number below it")
	case !slices.Contains(numbersOf(want), self.NodeID):
		return nil, fsapi.Errorf(fsapi.Invalid, "%s is the leader: name it, too, or make another node the leader first, with 'strake cluster move'", self.Name)
	case witnesses(want)*2 > len(want):
		return nil, fsapi.Errorf(fsapi.Invalid,
			"a witness cannot lead, so most voters must be other nodes: name at most one witness among three, or two among five")
	}
	return want, nil
}

// changeVotersLocked records the voters in the member table. If this machine had the metadata alone, its server
// restarts under Raft. REQUIRES Autopilot.mu.
func (a *Admin) changeVotersLocked(ctx context.Context, want []member.NodeID) error {
	if p := a.ns.Auto; a.term == nil && !p.converting {
		self, _ := a.ns.Table.Leader()
		if err := a.convertToRaft(ctx, self.NodeID, want); err != nil {
			return err
		}
		p.converting = true
		a.ns.stepDown()
		return nil
	}
	before := a.ns.Table.Members()
	if err := a.ns.Table.SetVoters(ctx, want); err != nil {
		return err
	}
	for _, m := range before {
		if now := a.ns.Member(m.NodeID); m.Trusted() && !now.Trusted() { // it may no longer forward administrators
			a.ns.disconnect(m.NodeID)
		}
	}
	a.o.Groups.Wake()
	return nil
}

// singleCopyVolumes lists the volumes whose root policy asks for one copy.
func (a *Admin) singleCopyVolumes(ctx context.Context) (names []string, err error) {
	for _, v := range a.o.Volumes.All() {
		_, holds, err := v.Local.EffectivePolicy(ctx, fsapi.RootIno)
		if err != nil {
			return nil, err
		}
		width := 0
		for _, c := range holds.Copies {
			width += c.Width()
		}
		if width == 1 {
			names = append(names, v.Name())
		}
	}
	return names, nil
}

// checkVoter refuses a node that could not become the leader, unless it is a witness.
func (ns *Nodes) checkVoter(self, m member.Member) error {
	switch {
	case m.Role == member.RoleGateway:
		return fsapi.Errorf(fsapi.Invalid, "node %s is a gateway, and cannot vote: name a node with drives, or a witness", m.Name)
	case m.Keyless:
		return fsapi.Errorf(fsapi.Invalid, "node %s was invited as a storage node, which never gets the keys: "+
			"name another, or first trust it with 'strake cluster auto %[1]s'", m.Name)
	case m.Role.HasDrives() && len(ns.drivesOf(m)) == 0:
		return fsapi.Errorf(fsapi.Invalid, "node %s has no drive of the store: a voter must store data, too", m.Name)
	}
	if m.NodeID == self.NodeID || m.Voter && ns.o.Term != nil { // without Raft, m.Voter is left over from before a rebuild
		return nil
	}
	switch _, status, _, err := ns.Peer(m.NodeID).Status(); {
	case err != nil:
		return fsapi.Errorf(fsapi.Busy, "node %s is unreachable: %w", m.Name, err)
	case status.Votes && ns.o.Term == nil:
		return fsapi.Errorf(fsapi.Busy, "node %s is putting its old metadata aside: try again in some seconds", m.Name)
	}
	return nil
}

// convertToRaft prepares this machine to be one of several voters. The voter state (voter.State) is written
// last: it commits the change, which the next start carries out.
func (a *Admin) convertToRaft(ctx context.Context, self member.NodeID, want []member.NodeID) error {
	if a.ns.o.Member == nil {
		if _, err := a.ns.Table.LeaderMembership(ctx, a.n.FS, a.n.Dir.Cluster()); err != nil {
			return err
		}
	}
	if err := a.dropLoggedKeyring(ctx); err != nil {
		return err
	}
	places, known := map[string]string{}, map[string]fsapi.DriveID{}
	for _, rec := range a.drives.OnNode("") {
		places[rec.Name], known[rec.Name] = filepath.Clean(rec.Where), rec.ID
	}
	for file, v := range map[string]any{a.n.Dir.DrivePaths(): places, a.n.Dir.DriveIDs(): known} {
		if err := member.WriteJSON(a.n.FS, file, v); err != nil {
			return err
		}
	}
	entries, err := a.manager.ConfigRecords(ctx)
	if err != nil {
		return err
	}
	for _, r := range entries { // a removed drive must not return as one that the node offers
		if r.Removed == nil {
			continue
		}
		if err := a.meta.PutSetting(ctx, DeclinedSetting+r.Drive, []byte("{}")); err != nil {
			return err
		}
	}
	// Voters from before a rebuild must not mistake the new Raft log for theirs.
	past := member.Voters(a.ns.Table.Members())
	if err := a.ns.Table.SetVoters(ctx, want); err != nil {
		return err
	}
	if err := a.ns.Table.SetLearners(ctx, nil); err != nil { // learners, too, are from before a rebuild
		return err
	}
	for _, m := range past {
		if err := a.ns.Table.NewIncarnation(ctx, m.NodeID, m.Incarnation); err != nil {
			return err
		}
	}
	return voter.CreateState(a.n.FS, a.n.Dir.Voter(), self, true, a.ns.Table.Members())
}

// KeyringSetting is the prefix of the settings in which voters replicate the keyring.
const KeyringSetting = "cluster.keyring"

// dropLoggedKeyring deletes the keyring that restored metadata has from its former voters. A server without
// voters changes only the file, which the first term then records.
func (a *Admin) dropLoggedKeyring(ctx context.Context) error {
	stale := map[string][]byte{}
	err := a.meta.Settings(ctx, KeyringSetting, func(name string, _ []byte) bool {
		stale[name] = nil
		return true
	})
	if err != nil {
		return err
	}
	return a.meta.ChangeSettings(ctx, stale)
}

// keysTimeout is how long a node may take to open the keys.
const keysTimeout = 15 * time.Second

// voterInterval is how often the leader compares Raft's voters with the member table.
const voterInterval = 2 * time.Second

// catchUpTimeout is how long the leader waits for a learner before it reads the member table again.
// minIncarnationAge limits how often a node whose metadata is damaged gets a new incarnation.
const (
	catchUpTimeout    = 30 * time.Second
	minIncarnationAge = 10 * time.Minute
)

// voterSync makes Raft's configuration match the member table. It belongs to the goroutine of RunVoters.
type voterSync struct {
	ns           *Nodes
	reincarnated map[member.NodeID]time.Time // when each node last got a new incarnation
}

// RunVoters adds and removes Raft voters as the member table says, until ctx ends. It needs a Term.
func (ns *Nodes) RunVoters(ctx context.Context) error {
	v := &voterSync{ns: ns, reincarnated: map[member.NodeID]time.Time{}}
	for {
		v.stepDownIfDrained()
		err := v.reconcile(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if err == nil {
			ns.voterErr.Store(nil)
		} else if text, was := problem.OneLine(err), ns.voterErr.Load(); was == nil || *was != text {
			ns.voterErr.Store(&text)
			ns.n.Log.Info("not all voters have the metadata and keys yet", "err", text)
		}
		if clock.Sleep(ctx, clock.Aligned(ns.n.Clock), voterInterval) != nil {
			return nil
		}
	}
}

// reconcile sends keys to the voters that lack them, and changes Raft's configuration if it differs from the
// member table.
func (v *voterSync) reconcile(ctx context.Context) error {
	h := v.ns.o.Term
	now := h.RaftNode().Status().Members
	var want, fresh []raft.NodeID
	var names []string
	var errs []error
	for _, m := range member.Voters(v.ns.Table.Members()) {
		if m.NodeID == h.Number() {
			want = append(want, h.RaftID(m.NodeID))
			continue
		}
		errs = append(errs, v.reincarnate(ctx, &m, now))
		id := voter.ID(&m)
		want = append(want, id)
		votes := slices.Contains(now.Voters, id)
		if !votes {
			fresh, names = append(fresh, id), append(names, m.Name)
		}
		if err := v.ensureKeys(ctx, m); err != nil && (!votes || !errors.Is(err, fsapi.NoDevice)) { // an unreachable voter is reported elsewhere
			errs = append(errs, err)
		}
	}
	if err := errors.Join(errs...); err != nil && len(fresh) > 0 {
		return err
	}
	slices.Sort(want)
	learners := v.syncLearners(ctx, now)
	if len(want) == 0 || slices.Equal(want, now.Voters) && slices.Equal(learners, now.Learners) {
		return errors.Join(errs...)
	}
	limited, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	var err error
	if len(fresh) > 0 { // they catch up as learners before they vote
		err = h.RaftNode().Reconfigure(limited, raft.Members{Voters: now.Voters, Learners: slices.Concat(fresh, learners)})
	}
	if err == nil {
		err = h.RaftNode().Reconfigure(limited, raft.Members{Voters: want, Learners: learners})
	}
	if errors.Is(err, fsapi.Interrupted) && ctx.Err() == nil && len(fresh) > 0 {
		return fsapi.Errorf(fsapi.Busy, "%s is still copying the metadata", strings.Join(names, ", "))
	}
	return err
}

// reincarnate gives a new incarnation, and so a new Raft ID, to a voter that has lost its Raft state, and
// updates m. Only the node itself can report that loss: one that is merely unreachable keeps its ID.
func (v *voterSync) reincarnate(ctx context.Context, m *member.Member, now raft.Members) error {
	_, status, _, err := v.ns.Peer(m.NodeID).Status()
	id := voter.ID(m)
	forgot := !status.Votes && (slices.Contains(now.Voters, id) || slices.Contains(now.Learners, id))
	damaged := status.Lost && status.Incarnation >= m.Incarnation && v.ns.n.Clock.Now().Sub(v.reincarnated[m.NodeID]) >= minIncarnationAge
	// minIncarnationAge does not apply to a node without any Raft state: ensureKeys would otherwise give it an
	// empty log under its old ID.
	if err != nil || !forgot && !damaged {
		return nil // an unreachable node is reported elsewhere
	}
	if err := v.ns.Table.NewIncarnation(ctx, m.NodeID, max(m.Incarnation, status.Incarnation)); err != nil {
		return err
	}
	v.ns.n.Log.Warn("a voter has lost its metadata, and gets a new copy", "node", m.Name, "err", status.Trouble)
	v.reincarnated[m.NodeID] = v.ns.n.Clock.Now()
	m.Incarnation = v.ns.Member(m.NodeID).Incarnation
	return nil
}

// ensureKeys sends the keys to a node whose keyring is out of date, and again after each of its restarts: it
// may have been started without the password.
func (v *voterSync) ensureKeys(ctx context.Context, m member.Member) error {
	p := v.ns.Peer(m.NodeID)
	_, status, _, err := p.Status()
	if err != nil {
		return fsapi.Errorf(fsapi.NoDevice, "node %s is unreachable: %w", m.Name, err)
	}
	p.mu.Lock()
	sentAt, failed := p.keysSent, p.keysErr
	p.mu.Unlock()
	switch asked := !sentAt.IsZero(); {
	case asked && failed != nil && v.ns.n.Clock.Now().Sub(sentAt) < KeysRetry:
		return failed
	case status.Votes && (m.Role == member.RoleWitness || asked && failed == nil && status.Keys >= v.ns.n.Keys.Generation()):
		return nil
	}
	return v.ns.sendKeys(ctx, m, p, &status)
}

// KeysRetry is how long the leader waits before it asks a node again that could not open the keys. Each
// attempt costs the node much memory.
const KeysRetry = 30 * time.Second

// readKeys reads the keyring, the generated password and the certificate authority.
func readKeys(n *datadir.Node) (q peer.VoterKeys, err error) {
	q.TLS = map[string][]byte{}
	if q.Keyring, err = osfs.ReadFile(n.FS, n.Dir.Keyring()); err != nil {
		return q, fsapi.Wrap(fsapi.IO, err, "read the keyring")
	}
	password, err := n.Dir.ReadPassword(n.FS)
	if err != nil {
		return q, err
	}
	q.Password, q.MemoryPassword = password.Disk, password.Memory
	for _, name := range []string{"ca-key.pem", "ca.pem"} {
		if b, err := osfs.ReadFile(n.FS, filepath.Join(n.Dir.TLS(), name)); err == nil {
			q.TLS[name] = b
		}
	}
	return q, nil
}

// sendKeys makes a node a voter or a learner, and sends it the keys if it may lead. The node keeps them if it can open
// the keyring.
func (ns *Nodes) sendKeys(ctx context.Context, m member.Member, p *Peer, status *peer.NodeStatus) (err error) {
	var q peer.VoterKeys
	if m.Role != member.RoleWitness && !m.Learner {
		if q, err = readKeys(ns.n); err != nil {
			return err
		}
	}
	q.Members = ns.heartbeatMembers()
	_, err = peer.Call[api.Empty](ctx, p.Link, peer.OpMakeVoter, q)
	if fsapi.KindOf(err) == fsapi.NoDevice || ctx.Err() != nil {
		return err // says nothing about the keys
	}
	if !m.Learner {
		p.mu.Lock()
		p.keysSent, p.keysErr = ns.n.Clock.Now(), err
		p.mu.Unlock()
	}
	if err == nil && !status.Votes {
		p.restarted.Store(new(time.Now()))
		err = fsapi.Errorf(fsapi.Busy, "node %s is restarting", m.Name)
	}
	return err
}
