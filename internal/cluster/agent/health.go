package agent

import (
	"cmp"
	"context"
	"time"

	"github.com/strakefs/strake/internal/cluster/group"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
)

// Every node reports the health of the whole store (D16). Only the leader knows it, so the node asks.

// healthTimeout bounds one health request to the leader.
const healthTimeout = 5 * time.Second

// electionWait is how long cluster commands wait for a leader that is being elected or is starting.
const electionWait = 20 * time.Second

// storeNodes returns the leader's view of all nodes. If the leader is unreachable, it returns this node's own
// survey.
func (l *Agent) storeNodes(ctx context.Context, _ api.Empty) (api.Cluster, error) {
	v, o, err := askOrSurvey(ctx, l, peer.HealthRequest{Nodes: true}, healthTimeout, electionWait)
	if o == nil && err == nil && v.Nodes != nil {
		v.Nodes.Self = l.member.Name()
		return *v.Nodes, nil
	}
	if o == nil && err != nil {
		o = &outage{err: err}
	}
	own, err := l.show(ctx, api.Empty{})
	if o == nil || err != nil {
		return own, err
	}
	own.Outage = new(o.finding(l))
	if all := o.nodes(); len(all) > 0 {
		own.Nodes = all
	} else {
		lead := &own.Nodes[0]
		lead.State, lead.Error = api.NodeUnreachable, "it cannot be reached from this node, "+
			"so the state of the other nodes is not known: "+problem.OneLine(o.err)
	}
	return own, nil
}

// storeCheck asks the leader to run the cluster check. An unreachable leader is reported as a finding.
func (l *Agent) storeCheck(ctx context.Context, _ api.Empty) (api.ClusterCheck, error) {
	v, o, err := askOrSurvey(ctx, l, peer.HealthRequest{Check: true}, 2*group.CheckTimeout, electionWait)
	switch {
	case o != nil:
		return api.ClusterCheck{Health: api.HealthLost, Losses: []api.ClusterLoss{}, Findings: []api.ClusterFinding{o.finding(l)}}, nil
	case err != nil:
		return api.ClusterCheck{}, fsapi.Wrap(fsapi.KindOf(err), err, "ask the leader to check the cluster")
	case v.Check == nil:
		return api.ClusterCheck{}, l.errNotLeader()
	}
	return *v.Check, nil
}

// storeStatus returns this node's status, with the health, problems and redundancy of the whole store. While the
// leader is unreachable, it reports api.HealthLost.
func (l *Agent) storeStatus(ctx context.Context, _ api.Empty) (api.Status, error) {
	v, o, err := askOrSurvey(ctx, l, peer.HealthRequest{}, healthTimeout, healthTimeout)
	out := l.status()
	if o == nil && err == nil {
		out.Health, out.Problems, out.Redundancy, out.Survival, out.Nodes = v.Health, v.Problems, v.Redundancy, v.Survival, v.Count
		out.Kit = v.Kit
		out.Surplus, out.Buckets = v.Surplus, v.Buckets
		out.Reminders, out.Advice = v.Reminders, v.Advice
	} else {
		f := cmp.Or(o, &outage{err: err}).finding(l)
		out.Health = api.HealthLost
		out.Problems = append([]string{f.Text + ". " + f.Remedy}, out.Problems...)
	}
	reportClone(l, &out)
	out.Summary = out.Summarize()
	return out, nil
}

// reportClone adds a problem to st if this machine is a refused clone. The leader's reply cannot show that,
// because it describes the real node.
func reportClone(l *Agent, st *api.Status) {
	why := l.search.finder.Clone()
	if why == nil {
		return
	}
	st.Problems = append([]string{"this machine is a clone: " + why.Error()}, st.Problems...)
	if st.Health == api.HealthOK {
		st.Health = api.HealthAttention
	}
}
