package group

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/problem"
)

// machineKinds are the problems of a machine, not of a group. Only the first group reports them.
var machineKinds = []string{"node_away", "node_clock", "node_starved", "metadata_disk_full", "voter_disk_full", "metadata_disk_unknown", "disk_failing"}

// Problems returns the problems of the groups at the last poll.
func (gs *Groups) Problems(ctx context.Context) (out []problem.Problem) {
	list, err := gs.List(ctx)
	if gs.o.Config.Group != 0 { // only the first group knows where there is room
		return nil
	}
	if err != nil && ctx.Err() == nil {
		return []problem.Problem{problem.New(leader.KindGroup+"away", problem.Warning, "",
			"the state of the metadata groups is unknown, because their records cannot be read: %s", problem.OneLine(err)).
			WithAdvice("If this lasts, check the metadata with 'strake fsck'.")}
	}
	out = saturation(gs.Loads(), gs.o.Localize)
	for i := range list {
		st := &list[i]
		out = append(out, gs.ownProblems(st)...)
		for _, q := range st.problems {
			if q.IsCondition && q.Ended == nil {
				out = append(out, gs.relay(st, q.Kind, q.Level, q.Subject, q.Text, q.Remedy)...)
			}
		}
	}
	return out
}

// ownProblems returns the problems of a group that group 0 observes itself, as opposed to those that it relays.
func (gs *Groups) ownProblems(st *State) (out []problem.Problem) {
	name := fmt.Sprint(st.Number)
	for _, p := range gs.o.Nodes.Peers() {
		_, about, _, err := p.Status()
		if part, has := about.Groups[st.Number]; err == nil && has && !part.Ready && part.Error != "" {
			on := gs.o.Nodes.Member(p.Number).Name
			out = append(out, problem.New(leader.KindGroup+"part", problem.Warning, name+" on "+on,
				"group %s: node %s does not serve its part: %s", name, on, part.Error).
				WithAdvice("Strake tries again by itself. The log of node %s has more. "+
					"If that node leads group 0, let another lead with 'strake cluster move NAME'.", on))
		}
	}
	switch {
	case st.Removed || !st.Settled:
	case st.Err != nil:
		out = append(out, problem.New(leader.KindGroup+"away", problem.Critical, name, "group %s: its volumes are unavailable: %s", name,
			problem.OneLine(st.Err)).
			WithAdvice("'strake cluster status --group %d' shows its nodes.", st.Number))
	case st.Pending != "":
		out = append(out, problem.New(leader.KindGroup+"waits", problem.Warning, name, "group %s: %s", name, st.Pending).
			WithAdvice("Strake tries again by itself. 'strake cluster group list' shows how far it is."))
	}
	return out
}

// relay turns a problem that a group's leader reported into one of this store.
func (gs *Groups) relay(st *State, kind, level, subject, text, todo string) []problem.Problem {
	if level == string(problem.Info) || slices.Contains(machineKinds, kind) {
		return nil
	}
	text = gs.o.Localize(st.Number, text)
	if kind == "drive_away" { // all groups share the drive, so report it without a group
		return []problem.Problem{problem.New(kind, problem.Level(level), subject, "%s", strings.TrimSuffix(text, ".")).WithAdvice("%s", todo)}
	}
	subject = strings.TrimSpace(fmt.Sprint(st.Number, " ", subject))
	return []problem.Problem{problem.New(leader.KindGroup+kind, problem.Level(level), subject, "group %d: %s", st.Number, strings.TrimSuffix(text, ".")).
		WithAdvice("%s", gs.advice(st.Number, todo))}
}

// advice localizes a group's advice. Until the group is converted, it has its own names for drives.
func (gs *Groups) advice(number uint32, todo string) string {
	if m, _ := gs.o.Host.Map(); m == nil {
		return fmt.Sprintf("%s Commands for this group need --group %d.", todo, number)
	}
	return gs.o.Localize(number, todo)
}

// Ready fails if a group has a leader but this node cannot start its part, which it needs to forward clients
// there.
func (gs *Groups) Ready() error {
	for number, part := range gs.o.Host.States() {
		if part.Error != "" && newestReport(gs.parts(number)).Term != 0 {
			return fmt.Errorf("this node does not serve its part in group %d: %s", number, part.Error)
		}
	}
	return nil
}

// CheckTimeout limits the check of a group, which waits until all its copies are counted.
const CheckTimeout = time.Minute

// Check reports what the next failure would cost the groups' volumes, and adds that to losses. lost is true if some of
// their data cannot be read now.
func (gs *Groups) Check(ctx context.Context, losses []api.ClusterLoss) (out []problem.Problem, lost bool) {
	list, err := gs.inService(ctx)
	if err != nil {
		return nil, true
	}
	var mu sync.Mutex
	peer.Each(list, func(st State) {
		limited, cancel := context.WithTimeout(ctx, CheckTimeout)
		defer cancel()
		c, err := call(limited, gs, &Record{Number: st.Number, Settled: true}, apiv1.CheckCluster, api.Empty{})
		if err != nil {
			st.Err = err
		}
		mu.Lock()
		defer mu.Unlock()
		lost = lost || err != nil || c.Health == api.HealthLost
		addLosses(losses, c.Losses)
		out = append(out, gs.ownProblems(&st)...)
		for _, f := range c.Findings {
			out = append(out, gs.relay(&st, f.Kind, f.Level, f.Subject, f.Text, f.Remedy)...)
		}
	})
	slices.SortFunc(out, func(a, b problem.Problem) int { return strings.Compare(a.Subject+a.Line, b.Subject+b.Line) })
	return out, lost
}

// addLosses adds the costs in a further group to those of the same failures in sum.
func addLosses(sum, group []api.ClusterLoss) {
	add := func(to *api.Amount, a api.Amount) { to.Segments, to.Bytes = to.Segments+a.Segments, to.Bytes+a.Bytes }
	for _, g := range group {
		if i := slices.IndexFunc(sum, func(l api.ClusterLoss) bool { return l.Kind == g.Kind && l.Name == g.Name }); i >= 0 {
			l := &sum[i]
			add(&l.Unreadable, g.Unreadable)
			add(&l.Unprotected, g.Unprotected)
			l.RebuildBytes += g.RebuildBytes
			l.CausesOutage, l.Obstacle = l.CausesOutage || g.CausesOutage, cmp.Or(l.Obstacle, g.Obstacle)
		}
	}
}
