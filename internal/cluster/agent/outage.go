package agent

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/strakefs/strake/internal/cluster/locate"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
)

// outage holds a node's diagnosis of why it cannot reach the leader.
type outage struct {
	survey locate.Survey
	err    error // of the request to the leader
	cutOff error // set if other nodes reach the leader
}

// kindNoLeader is the kind of an outage's finding.
const kindNoLeader = "no_leader"

const (
	surveyAfter = 500 * time.Millisecond // without an answer of the leader
	askPause    = 250 * time.Millisecond // between two requests during an election
)

// errUnanswered is why a request to the leader was given up.
var errUnanswered = fsapi.Errorf(fsapi.NoDevice, "it does not answer")

// askOrSurvey sends a health request to the leader, allowing timeout for each attempt, and surveys the other
// nodes if the reply is slow. It retries for up to retryFor, but only while enough voters answer to elect a
// leader. It returns an outage if no leader was reached, and an error if the leader returned one or ctx ended.
func askOrSurvey(ctx context.Context, l *Agent, q peer.HealthRequest, timeout, retryFor time.Duration) (peer.Health, *outage, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type reply struct {
		health peer.Health
		err    error
	}
	replies, surveys := make(chan reply, 1), make(chan locate.Survey, 1)
	ask := func(pause time.Duration) {
		_ = clock.Sleep(ctx, l.Clock, pause) // the request fails then, too
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		v, err := callOnce[peer.Health](ctx, l.leaderLink(), peer.OpHealth, q)
		replies <- reply{v, err}
	}
	survey := func() {
		if clock.Sleep(ctx, l.Clock, surveyAfter) == nil {
			surveys <- l.search.finder.Survey(ctx)
		}
	}
	go ask(0)
	go survey()
	o, begun, surveyed, asking := &outage{err: errUnanswered}, l.Clock.Now(), false, true
	for asking || !surveyed {
		select {
		case <-ctx.Done():
			return peer.Health{}, nil, errStopping
		case r := <-replies:
			if r.err != nil && ctx.Err() != nil {
				return peer.Health{}, nil, errStopping
			}
			if !isLeaderUnavailable(r.err) {
				return r.health, nil, r.err
			}
			if o.err, asking = r.err, l.Clock.Now().Sub(begun) < retryFor; asking {
				go ask(askPause)
			}
		case o.survey = <-surveys:
			// A leader that still sends heartbeats may only be slow.
			if surveyed = true; !o.survey.HasLeaderOrQuorum() && (!errors.Is(o.err, errUnanswered) || l.Clock.Now().Sub(l.heartbeatTime()) > surveyAfter+time.Second) {
				asking = false
				break
			}
			go survey()
		}
	}
	o.cutOff = cutOff(ctx, l, &o.survey)
	return peer.Health{}, o, nil
}

// errStopping is the reply to a cancelled request. A client can only receive it if the server did the cancelling.
var errStopping = fsapi.Errorf(fsapi.Interrupted, "this node's server is stopping, or restarting in a new role: try again in some seconds")

// isLeaderUnavailable reports whether a request failed because no leader is serving.
func isLeaderUnavailable(err error) bool {
	switch fsapi.KindOf(err) {
	case fsapi.NoDevice, fsapi.TimedOut, fsapi.Interrupted, fsapi.Fenced, fsapi.Closed:
		return true
	case fsapi.NotSupported: // it stepped down during the handshake
		return true
	}
	return false
}

// finding describes the outage as seen from node l, with a remedy.
func (o *outage) finding(l *Agent) api.ClusterFinding {
	self := l.member.Name()
	f := api.ClusterFinding{Kind: kindNoLeader, Level: string(problem.Critical)}
	f.Text = "the leader of the cluster cannot be reached from node " + self + ", so the store's health is unknown: " + problem.OneLine(o.err)
	switch _, voters := o.survey.Votes(); {
	case o.survey.Leader != "":
		f.Remedy = "The leader runs at " + o.survey.Leader + ", and may be starting: try again soon, or read its log."
	case o.survey.TooOld != nil && !o.survey.HasLeaderOrQuorum(): // the cluster may run without this node, and must not be recovered
		f.Text, f.Remedy = "node "+self+" takes no part in the cluster: "+o.survey.TooOld.Cause(), member.UpgradeAdvice+"."
	case o.cutOff != nil:
		f.Text, f.Remedy = problem.OneLine(o.cutOff), "The group itself works. Check the network and the firewall between node "+self+" and the group's voters."
	case o.survey.HasLeaderOrQuorum() && l.replica != nil && l.replica.locked.Load():
		f.Text, f.Remedy = "the cluster has no leader, and node "+self+" is locked", "On one voter, "+l.Dir.UnlockAdvice()+"."
	case o.survey.HasLeaderOrQuorum():
		f.Text = "the cluster has no leader, though enough voters answer node " + self
		f.Remedy = "An election may be under way: try again soon. Otherwise check that the voters reach each other, and read their logs."
	case voters > 0:
		f.Text, f.Remedy = o.survey.Outage()
	default:
		f.Remedy = "Start the leader. If its address has changed, run 'strake cluster find ADDRESS' with the new one."
	}
	return f
}

// nodes returns the members as this node has found them; none if it knows no member table.
func (o *outage) nodes() (list []api.ClusterNode) {
	for i := range o.survey.Nodes {
		n := &o.survey.Nodes[i]
		v := api.ClusterNode{
			NodeID: uint32(n.NodeID), Name: n.Name, Voter: n.Voter, Role: n.Role.Name(), Address: cmp.Or(n.At, n.Address), Site: n.Site, Rack: n.Rack,
			State: api.NodeOnline, Version: n.Greeting.Version, AdminState: string(n.AdminState),
		}
		if n.At == "" || n.Unconfirmed {
			v.State, v.Address = api.NodeUnreachable, n.Address
		}
		if n.Err != nil {
			v.Error = problem.OneLine(n.Err)
		}
		list = append(list, v)
	}
	return list
}
