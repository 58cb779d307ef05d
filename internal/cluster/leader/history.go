package leader

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/cluster/history"
	"github.com/strakefs/strake/internal/cluster/locate"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/store/drives"
)

// This file has the leader's side of package history: it begins a history after a recovery, and looks for others.

// surveyInterval is how often a leader with unreachable nodes asks which history they follow.
const surveyInterval = 5 * time.Second

// beginFirstTerm begins this leader's term, in a new history if its metadata was recovered. was is the leader's entry
// as the metadata had it.
func (ns *Nodes) beginFirstTerm(ctx context.Context, was member.Member) (err error) {
	switch t := ns.o.Term; {
	case ns.Table.Identity() == nil:
		return nil
	case t == nil:
		err = ns.beginRestoredHistory(ctx, was)
	case t.Alone() && !ns.Table.Lineage().Is(t.Recovery().History):
		err = ns.Table.BeginHistory(ctx, t.Recovery())
	}
	if err != nil {
		return err
	}
	if l := ns.Table.Lineage(); l.Unproven() && !ns.o.Part.Offline() {
		if err := ns.Table.NoteAddresses(ctx, ns.addresses()); err != nil {
			return err
		}
	}
	if err := ns.BeginTerm(ctx, 0); err != nil {
		return err
	}
	if err := ns.history.Lead(ns.Table); err != nil {
		return err
	}
	return ns.revoke(ctx, ns.history.Holding().Revoked)
}

// beginRestoredHistory gives restored metadata its history, unless the restoring command has done so. Until a server
// has run on it, it also learns from the running nodes which have joined or were removed since its backup.
func (ns *Nodes) beginRestoredHistory(ctx context.Context, was member.Member) error {
	id, err := drives.RestoreID(ctx, ns.o.Meta, history.NewID())
	if err != nil || id == "" {
		return err
	}
	group, members := ns.n.Config.Group, ns.Table.Members()
	answers := locate.Ask(ctx, ns.Table.Identity(), append(ns.surveyTargets(), was), firstHeartbeatTimeout)
	census := locate.CensusOf(members, answers)
	if m := census.Map(); group == 0 && len(m.Members) > 0 {
		if err := ns.Table.CatchUp(ctx, m.Members, m.LastNode); err != nil {
			return err
		}
	}
	if ns.Table.Lineage().ID != id {
		l := history.Begin(id, group, ns.Table.Term(), census)
		if before := ns.history.Claim(); before != nil { // the backup may be older than the last recovery
			l.Former = l.Former.With(before.History)
		}
		if group == 0 { // a further group is restored under the name of its own machine
			l.Founder, l.Origin = was.NodeID, was.Address
		}
		if ns.o.Part.Offline() { // a server's start is no decision that the cluster is dead
			l.Consulted = census.Nodes()
		}
		hasDisk, err := drives.HasLocalDrive(ctx, ns.n.FS, ns.o.Meta)
		if err != nil {
			return err
		}
		l.Isolated = !hasDisk && len(l.Consulted) == 0
		if err := ns.Table.BeginHistory(ctx, l); err != nil {
			return err
		}
	}
	// Nodes of releases up to 0.24.0 follow only the highest era.
	if era := member.EraOf(census.Term(group)); era > member.EraOf(ns.Table.Term()) && era < member.MaxEra {
		if _, err := ns.Table.RaiseTerm(ctx, (era + 1).FirstTerm()); err != nil {
			return err
		}
	}
	return ns.noteAnswers(ctx, answers)
}

// surveyTargets returns the members, and the machine whose place a recovery has taken.
func (ns *Nodes) surveyTargets() []member.Member {
	list, l := ns.Table.Members(), ns.Table.Lineage()
	if l.Origin != "" && !slices.ContainsFunc(list, func(m member.Member) bool { return m.Address == l.Origin }) {
		original := ns.Member(l.Founder)
		original.Address = l.Origin
		list = append(list, original)
	}
	return list
}

func (ns *Nodes) survey(ctx context.Context) []locate.Answer {
	return locate.Ask(ctx, ns.Table.Identity(), ns.surveyTargets(), firstHeartbeatTimeout)
}

// yieldToRecovery returns fsapi.Fenced, and has this node put its metadata aside, if the group was recovered while its
// voters were down (D17). A leader that has passed this check never gives way by itself.
func (ns *Nodes) yieldToRecovery(ctx context.Context) error {
	if !ns.history.MayFollow() || ns.Table.Identity() == nil {
		return nil
	}
	return ns.history.Yield(ctx, locate.Ask(ctx, ns.Table.Identity(), ns.Table.Members(), firstHeartbeatTimeout))
}

// watchHistories looks for other histories until ctx ends. Their nodes refuse this leader's heartbeats, and so are
// among the unreachable ones.
func (ns *Nodes) watchHistories(ctx context.Context) {
	var legacy history.LegacyWait
	for {
		var err error
		switch l := ns.Table.Lineage(); {
		case len(ns.unreachable()) > 0 || ns.others.Load() != nil:
			answers := ns.survey(ctx)
			err = ns.noteAnswers(ctx, answers)
			if l = ns.Table.Lineage(); err == nil && l.Unproven() && legacy.Over(ns.n.Config.Group, &l, answers, time.Now()) {
				err = ns.Table.Settle(ctx)
			}
		case l.MayBeTrial() && len(ns.Table.Members()) > 1 && !slices.ContainsFunc(ns.Peers(), func(p *Peer) bool { return !p.Answers() }):
			err = ns.Table.Settle(ctx)
		}
		if err != nil && ctx.Err() == nil {
			ns.n.Log.Warn("cannot record what other nodes know of the cluster's history; trying again", "err", err)
		}
		if clock.Sleep(ctx, clock.Aligned(ns.n.Clock), surveyInterval) != nil {
			return
		}
	}
}

// noteAnswers records the other histories and the removed nodes that a survey shows.
func (ns *Nodes) noteAnswers(ctx context.Context, answers []locate.Answer) error {
	group, own := ns.n.Config.Group, ns.Table.Lineage()
	rivals := own.Rivals
	if h, found := history.Living(group, own.History, answers); found {
		rivals = rivals.With(h)
	}
	var others []peer.OtherHistory
	var revoked []member.Revocation
	for i := range answers {
		a := &answers[i]
		theirs := a.Groups[group].Follows()
		if theirs == nil || theirs.Is(own.History) || a.Asked.Revoked() {
			continue
		}
		host, _, _ := net.SplitHostPort(a.Asked.Address) // it was dialled
		others = append(others, peer.OtherHistory{History: theirs.History, Host: host})
		if theirs.Rivals.Has(own.History) || theirs.Former.Has(own.History) {
			rivals = rivals.With(theirs.History)
		}
		if !rivals.Has(theirs.History) { // a rival may have removed the nodes of this side, as lost
			revoked = append(revoked, a.Groups[group].Revoked...)
		}
	}
	if len(others) == 0 {
		ns.others.Store(nil)
	} else {
		ns.others.Store(&others)
	}
	for _, h := range rivals {
		if err := ns.Table.AddRival(ctx, h); err != nil {
			return err
		}
	}
	return ns.revoke(ctx, revoked)
}

// noteReport acts on what a node that follows this leader knows of other histories.
func (ns *Nodes) noteReport(ctx context.Context, r *peer.HistoryReport) error {
	for _, other := range r.Refused {
		if err := ns.Table.AddRival(ctx, other.History); err != nil {
			return err
		}
	}
	if member.EraOf(ns.Fence()) < r.MinEra && r.MinEra < member.MaxEra {
		if err := ns.BeginTerm(ctx, fsapi.Fence(r.MinEra.FirstTerm())); err != nil {
			return err
		}
	}
	return ns.revoke(ctx, r.Revoked)
}

// revoke shuts out the members that were removed after the backup that the metadata comes from.
func (ns *Nodes) revoke(ctx context.Context, list []member.Revocation) error {
	if len(list) == 0 || ns.o.Member != nil { // a further group learns it from the cluster map
		return nil
	}
	revoked, err := ns.Table.Revoke(ctx, list, ns.o.Term != nil)
	if err != nil {
		return err
	}
	for _, m := range revoked {
		ns.n.Log.Warn("a node was removed after the backup of this metadata, and stays refused", "node", m.Name)
		ns.syncPeers()
		ns.disconnect(m.NodeID)
	}
	return nil
}

// historyProblems reports each other history that nodes follow, or whose leader calls them.
func (ns *Nodes) historyProblems() (out []problem.Problem) {
	others := ns.otherHistories()
	for _, p := range ns.Peers() {
		if _, status, _, err := p.Status(); err == nil {
			others = append(others, status.History.Refused...)
		}
	}
	var all member.Histories
	for _, o := range others {
		all = all.With(o.History)
	}
	group, own := ns.n.Config.Group, ns.Table.Lineage()
	everyNodeFollows := len(ns.unreachable()) == 0
	for _, h := range all {
		if everyNodeFollows && !own.Rivals.Has(h) { // they have changed over since the survey
			continue
		}
		var hosts []string
		for _, o := range others {
			if o.Is(h) {
				hosts = append(hosts, o.Host)
			}
		}
		slices.Sort(hosts)
		giveUp := fmt.Sprintf("run %s on each node of this side", history.AdoptCommand(group, h))
		if ns.o.Term == nil && group == 0 {
			giveUp = fmt.Sprintf("stop this server, and run %s on any node that follows it", history.AdoptCommand(group, h))
		}
		p := problem.New("history_conflict", problem.Warning, h.String(),
			"since a recovery, the metadata has two histories: %s here, and %s at %s. Each may have newer changes that the other lacks",
			own.History, h, strings.Join(slices.Compact(hosts), ", ")).
			WithAdvice("If one is a trial, stop its server. To keep this one, run %s on each node of the other side. To keep the other, %s.",
				history.AdoptCommand(group, own.History), giveUp)
		p.Line = p.Text + " " + p.Todo
		out = append(out, p)
	}
	return out
}

// adoptHistory implements 'strake cluster adopt' on a node that leads.
func (a *Admin) adoptHistory(ctx context.Context, req api.ClusterAdopt) (api.ClusterChanged, error) {
	if own := a.ns.Table.Lineage(); own.String() == req.History && own.MayBeTrial() { // nodes up to 0.24.0 lack this command
		if err := a.ns.Table.Settle(ctx); err != nil {
			return api.ClusterChanged{}, err
		}
	}
	out, err := a.ns.history.Adopt(ctx, req, a.ns.otherHistories())
	if err == nil && a.term == nil && a.ns.history.Left() { // with voters, the agent restarts
		a.ns.stepDown()
	}
	return out, err
}

// otherHistories returns the result of the last survey.
func (ns *Nodes) otherHistories() []peer.OtherHistory {
	if found := ns.others.Load(); found != nil {
		return slices.Clone(*found)
	}
	return nil
}
