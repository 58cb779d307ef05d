package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/cluster/locate"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const (
	censusTimeout = 2 * time.Second
	// minSilence must pass without a heartbeat before a node changes its history, whatever the census says: a busy
	// voter can miss a census.
	minSilence = 3 * time.Second
	// decideEvery limits how often the calls of a refused leader cause a census.
	decideEvery = 500 * time.Millisecond
	// reportFor is how long after its last call a refused leader is reported, and can be adopted.
	reportFor = 15 * time.Second
)

// refusal is the last decision against the leader of another history.
type refusal struct {
	from    member.Caller
	err     error
	at      time.Time
	serving bool // the leader was past its start, at which it gives way by itself if it was replaced
}

// Admit returns nil if the node follows the history of the leader from, whose Claim must be set. That takes no lock.
// For another history it decides, which takes some seconds: it changes to it, or returns fsapi.NoDevice. starting is
// peer.Heartbeat.Starting.
func (t *Tracker) Admit(ctx context.Context, from member.Caller, starting bool) error {
	if t.follows(from.Claim.History) {
		return nil
	}
	ctx = context.WithoutCancel(ctx) // a census that is cut short would show a dead group
	t.deciding.Lock()
	defer t.deciding.Unlock()
	if t.rec.Load() == nil {
		t.discover(ctx, &from.Claim.Lineage)
	}
	if t.follows(from.Claim.History) {
		return nil
	}
	t.mu.Lock()
	last, refusedBefore := t.refusals[from.Claim.History]
	t.mu.Unlock()
	if refusedBefore && time.Since(last.at) < decideEvery {
		return last.err
	}
	_, port, _ := net.SplitHostPort(from.Claim.Address) // "" matches no peer
	why := t.decide(ctx, &from.Claim.Lineage, net.JoinHostPort(from.Address, port))
	if why == nil {
		return nil
	}
	own := t.rec.Load().Lineage.History
	if !refusedBefore {
		t.o.Node.Log.Warn("refusing the leader of another history of the metadata", "host", from.Address, "history", from.Claim.History, "own", own, "why", why)
	}
	err := fsapi.Errorf(fsapi.NoDevice, "it follows history %s of the metadata, and refuses history %s: %v", own, from.Claim.History, why)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.refusals[from.Claim.History] = refusal{from: from, err: err, at: time.Now(), serving: !starting}
	return err
}

func (t *Tracker) follows(h member.History) bool {
	rec := t.rec.Load()
	return rec != nil && rec.is(h)
}

// discover finds the history of a node that has just joined or was upgraded. REQUIRES t.deciding.
func (t *Tracker) discover(ctx context.Context, first *member.Lineage) {
	own := first
	if first.ID != "" { // a recovered leader may be a copy, so ask where the node knows its leader to be
		own = new(member.Lineage)
		group := t.o.Node.Config.Group
		for _, a := range locate.Ask(ctx, t.o.Identity, t.o.Peers(nil), censusTimeout) {
			if theirs := a.Groups[group].Follows(); theirs != nil && a.HasLog(group) && !own.Is(first.History) {
				own = theirs
			}
		}
	}
	t.storing.Lock()
	defer t.storing.Unlock()
	if t.rec.Load() == nil {
		t.storeLocked(&record{Lineage: *own, Era: own.Era})
	}
}

// decide changes to the history other, or returns why not. REQUIRES t.deciding.
func (t *Tracker) decide(ctx context.Context, other *member.Lineage, callerAt string) error {
	if err := t.investigate(ctx, other, callerAt).objection(); err != nil {
		return err
	}
	if h := t.Holding(); h.Led {
		time.Sleep(minSilence - h.Silence)
	}
	t.storing.Lock() // keeps heartbeats out
	defer t.storing.Unlock()
	if h := t.Holding(); h.Led && h.Silence < minSilence {
		return errors.New("its own leader runs")
	}
	return t.followLocked(other)
}

// investigate asks the node's peers about its own history and the other one.
func (t *Tracker) investigate(ctx context.Context, other *member.Lineage, callerAt string) *evidence {
	self, group := t.o.Identity.NodeID, t.o.Node.Config.Group
	peers := t.o.Peers(t.rec.Load().Peers)
	answers := locate.Ask(ctx, t.o.Identity, member.Where(peers, func(m member.Member) bool { return m.NodeID != self }), censusTimeout)
	own := t.Holding()
	if t.o.HasLog() {
		own.Voters = []string{"this node"}
	}
	answers = append(answers, locate.Answer{
		Asked: member.Find(peers, self), From: member.Caller{NodeID: self}, Holdings: locate.Holdings{Groups: map[uint32]locate.Holding{group: own}},
	})
	e := &evidence{self: self, own: own.Lineage, other: other, led: own.Led, sinceLed: own.Silence, sinceSeen: own.Silence}
	e.outlived = t.rec.Load().Outlived
	e.gather(group, peers, answers, callerAt)
	return e
}

// followLocked changes the node's history. The log goes first: a crash in between must not leave it under the name of
// another history. REQUIRES t.deciding and t.storing.
func (t *Tracker) followLocked(other *member.Lineage) error {
	if err := t.o.Leave(); err != nil {
		return fsapi.Wrap(fsapi.IO, err, "put this node's metadata aside")
	}
	was := t.rec.Load()
	t.o.Node.Log.Warn("this node follows another history of the metadata from now on", "history", other.History, "was", was.Lineage.History)
	t.left = true
	t.storeLocked(was.leave(other))
	t.mu.Lock()
	defer t.mu.Unlock()
	t.led, t.lastBeat = false, time.Now()
	clear(t.refusals)
	return nil
}

// Yield is called by a leader before it serves, with the answers of the other nodes. It returns ErrSuperseded if the
// node has changed to a history that replaces its own. Lead must have been called.
func (t *Tracker) Yield(ctx context.Context, answers []locate.Answer) error {
	var tried member.Histories
	for i := range answers {
		other := answers[i].Groups[t.o.Node.Config.Group].Follows()
		if other == nil || !answers[i].Trusted() || tried.Has(other.History) {
			continue
		}
		if own := &t.rec.Load().Lineage; t.follows(other.History) || !other.Replaces(own.History) || own.Rivals.Has(other.History) {
			continue
		}
		tried = tried.With(other.History)
		t.deciding.Lock()
		if !t.follows(other.History) {
			_ = t.decide(context.WithoutCancel(ctx), other, "") // after a refusal the leader serves, and reports the conflict
		}
		t.deciding.Unlock()
	}
	if t.Left() {
		return ErrSuperseded
	}
	return nil
}

// Left reports whether the node has changed its history since Open.
func (t *Tracker) Left() bool {
	t.storing.Lock()
	defer t.storing.Unlock()
	return t.left
}

// MayFollow is false for a tool, and for group 0 without voters, whose node could not go on as a follower.
func (t *Tracker) MayFollow() bool { return t.o.Leave != nil }

// recentRefusals returns the serving leaders that have called within reportFor, by the names of their histories.
func (t *Tracker) recentRefusals() []refusal {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.refusals, func(_ member.History, r refusal) bool { return time.Since(r.at) > reportFor })
	list := slices.SortedFunc(maps.Values(t.refusals), func(a, b refusal) int { return cmp.Compare(a.from.Claim.String(), b.from.Claim.String()) })
	return slices.DeleteFunc(list, func(r refusal) bool { return !r.serving })
}

// Refused returns the leaders of other histories that keep calling this node.
func (t *Tracker) Refused() (list []peer.OtherHistory) {
	for _, r := range t.recentRefusals() {
		list = append(list, peer.OtherHistory{History: r.from.Claim.History, Host: r.from.Address})
	}
	return list
}

// Problems describes the same for the status of a node that has no leader to report them.
func (t *Tracker) Problems() (list []string) {
	for _, r := range t.recentRefusals() {
		list = append(list, fmt.Sprintf("a leader at %s calls this node, but %v. If that server is a trial, stop it. To follow it, run %s here",
			r.from.Address, r.err, AdoptCommand(t.o.Node.Config.Group, r.from.Claim.History)))
	}
	return list
}

// AdoptCommand returns the command, in quotes, that makes a node follow history h of a group.
func AdoptCommand(group uint32, h member.History) string {
	if group != 0 {
		return fmt.Sprintf("'strake cluster adopt %s --group %d'", h, group)
	}
	return fmt.Sprintf("'strake cluster adopt %s'", h)
}

// Adopt implements 'strake cluster adopt'. It returns fsapi.NotExist unless a leader of that history keeps calling
// this node, or it is among surveyed. It returns fsapi.Busy for a voter whose group has a quorum, unless req.Force
// is set.
func (t *Tracker) Adopt(ctx context.Context, req api.ClusterAdopt, surveyed []peer.OtherHistory) (out api.ClusterChanged, err error) {
	t.deciding.Lock()
	defer t.deciding.Unlock()
	out.Note = "this node follows history " + req.History
	if own := t.Claim(); own != nil && own.String() == req.History {
		return out, nil
	}
	if !t.MayFollow() {
		return out, fsapi.Errorf(fsapi.Invalid, "this server alone has its metadata, and cannot follow another leader: "+
			"to give its history up, stop it, and run this command on the other nodes")
	}
	known := append(t.Refused(), surveyed...)
	i := slices.IndexFunc(known, func(o peer.OtherHistory) bool { return o.String() == req.History })
	if i < 0 {
		return out, fsapi.Errorf(fsapi.NotExist, "no leader of history %q calls this node: start its server, and see 'strake status' for the name", req.History)
	}
	other, hasLog := &member.Lineage{History: known[i].History}, t.o.HasLog()
	if hasLog && !req.Force && t.investigate(context.WithoutCancel(ctx), other, "").hasQuorum() {
		return out, fsapi.Errorf(fsapi.Busy, "this node is a voter, and its group has a majority: nothing was changed. "+
			"To give up the changes that history %s lacks, add --anyway", req.History)
	}
	if hasLog {
		out.Note += ". Its own metadata moves into " + t.o.Node.Dir.Path + "/before"
	}
	t.storing.Lock()
	defer t.storing.Unlock()
	return out, t.followLocked(other)
}
