package leader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/auth/certs"
	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/kv/raft"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/door/fuse/mounttab"
	"github.com/strakefs/strake/internal/store/drives"
)

// KindAway is the kind of problem of an unreachable node.
const KindAway = "node_away"

// Problems reports what is wrong with the nodes, and with the shared settings.
func (ns *Nodes) Problems(ctx context.Context) (out []problem.Problem) {
	c, err := ns.Describe()
	if err != nil {
		return ns.settings.problems()
	}
	out = slices.Concat(ns.historyProblems(), ns.settings.problems(),
		ns.voterProblems(), ns.adminStateProblems(), clockProblems(c.Nodes), ns.togetherProblems(ctx), slowProblems(ns), mountProblems(ns))
	if p, ok := oneCopyFinding(ns); ok && p.Level != problem.Info {
		out = append(out, p)
	}
	for i := range c.Nodes {
		v := &c.Nodes[i]
		if old := tooOld(ns, member.NodeID(v.NodeID)); old != nil {
			out = append(out, problem.New(KindAway, problem.Warning, v.Name, "%s", old.Cause()).WithAdvice("%s.", member.UpgradeAdvice))
		} else if v.State == api.NodeUnreachable && v.Since != nil && !ns.mayBeOff(ctx, v.Name) {
			out = append(out, problem.New(KindAway, problem.Warning, v.Name, "node %s is unreachable: %s", v.Name, v.Error).
				WithAdvice("Check that the machine runs, that 'strake serve' runs on it, and that %s can be reached from here. "+
					"If it was reinstalled, or another machine is to take its place, "+
					"join that with an invite of 'strake cluster invite --replace %s'. If it is gone for good, %s",
					v.Address, v.Name, removalAdvice(ctx, ns, v.Name)))
		}
		if end := v.CertificateExpires; end != nil && end.Sub(ns.n.Clock.Now()) < certs.EndsSoon {
			out = append(out, problem.New("node_certificate", problem.Warning, v.Name, "the certificate of node %s ends on %s", v.Name,
				end.Format(time.DateOnly)).
				WithAdvice("Strake renews it while the node is reachable: start it. After that day, the node must join again with a new invite."))
		}
		for _, text := range v.Problems {
			out = append(out, problem.New("node_drive", problem.Warning, v.Name, "node %s: %s", v.Name, text).
				WithAdvice("Mount the disk there, or correct the [[drive]] in the configuration of that node and restart it."))
		}
	}
	return out
}

// mountProblems reports the nodes' mounts that keep failing, and the bind mounts of those that have ended.
func mountProblems(ns *Nodes) (out []problem.Problem) {
	for _, p := range ns.Peers() {
		_, status, _, err := p.Status()
		if err != nil {
			continue
		}
		name := ns.Member(p.Number).Name
		if out = append(out, mounttab.DeadBindProblems(status.DeadBinds, "on node "+name+", ")...); len(status.MountTrouble) > 0 {
			out = append(out, problem.New("node_mount", problem.Warning, name, "node %s cannot mount %s", name, strings.Join(status.MountTrouble, "; ")).
				WithAdvice("Remove the cause on that node, or change its fuse.mount. Strake tries again every few seconds."))
		}
	}
	return out
}

// tooOld returns the error of a node's last heartbeat if that failed because its release is too old, and
// otherwise nil.
func tooOld(ns *Nodes, n member.NodeID) (old *member.TooOldError) {
	if p := ns.Peer(n); p != nil {
		old, _ = errors.AsType[*member.TooOldError](p.Unreachable())
	}
	return old
}

// removalAdvice is how a dead node is removed, as the end of a sentence. A voter that the administrator has
// named must be replaced first.
func removalAdvice(ctx context.Context, ns *Nodes, name string) string {
	steps := fmt.Sprintf("'strake cluster remove %s'.", name)
	if s, err := ns.o.Tally().Summary(ctx); err == nil && s.Classes[redundancy.Lost].Segments+s.Classes[redundancy.Unverified].Segments > 0 {
		steps += " If it had the only copy of some files, that command lists them, and needs --lose to give them up."
	}
	if m, err := ns.Table.ByName(name); err != nil || !m.Voter || ns.o.Term == nil || ns.Table.Rules().ChoosesVoters() {
		return "run " + steps
	}
	leader, _ := ns.Table.Leader()
	var voters []string
	spare := ""
	for _, m := range ns.Table.Members() {
		switch {
		case m.Name == name:
		case m.Voter || m.Leader:
			voters = append(voters, m.Name)
		case spare == "" && m.AdminState == member.InService && ns.checkVoter(leader, m) == nil:
			spare = m.Name
		}
	}
	steps = fmt.Sprintf("run 'strake cluster voters %s %s', then %s", strings.Join(voters, " "), cmp.Or(spare, "NEW"), steps)
	if spare == "" {
		return "another voter must take its place: add a node NEW with 'strake cluster invite', " + steps
	}
	return "another voter must take its place: " + steps
}

// mayBeOff reports whether a node is drained and empty, so that being unreachable is not a problem.
func (ns *Nodes) mayBeOff(ctx context.Context, name string) bool {
	m, err := ns.Table.ByName(name)
	if err != nil || m.AdminState != member.Draining {
		return false
	}
	held, _ := ns.usage(ctx, m)
	return held == 0
}

// clockProblems reports skewed clocks. The median counts as right, even against the leader's clock; of two
// nodes, either may be wrong.
func clockProblems(list []api.ClusterNode) (out []problem.Problem) {
	var there []*api.ClusterNode
	for i := range list {
		if list[i].State == api.NodeOnline {
			there = append(there, &list[i])
		}
	}
	slices.SortStableFunc(there, func(a, b *api.ClusterNode) int { return int(min(max(a.ClockAhead-b.ClockAhead, -1), 1)) })
	if len(there) == 0 {
		return nil
	}
	right := there[len(there)/2].ClockAhead
	if first, last := there[0], there[len(there)-1]; len(there) == 2 && last.ClockAhead-first.ClockAhead > MaxClockSkew {
		return []problem.Problem{problem.New("node_clock", problem.Warning, last.Name, "the clocks of %s and %s are %v apart", first.Name,
			last.Name, last.ClockAhead-first.ClockAhead).
			WithAdvice("See with 'date' which is wrong, and set it there, as with 'timedatectl set-ntp true'.")}
	}
	for _, v := range there {
		if off := v.ClockAhead - right; off.Abs() > MaxClockSkew {
			word := "ahead"
			if off < 0 {
				word = "behind"
			}
			out = append(out, problem.New("node_clock", problem.Warning, v.Name, "the clock of node %s is %v %s", v.Name, off.Abs(), word).
				WithAdvice("Set it there, as with 'timedatectl set-ntp true'."))
		}
	}
	return out
}

// KindTogether is the kind of togetherProblems, which are known only after all copies were counted.
const KindTogether = "copies_together"

// togetherProblems reports data whose copies are all on one node although other nodes have drives. Data whose
// policy asks for one copy is not reported.
func (ns *Nodes) togetherProblems(ctx context.Context) (out []problem.Problem) {
	s, err := ns.o.Tally().Summary(ctx)
	if err != nil || !slices.ContainsFunc(fsapi.Tiers(), func(tier string) bool { return ns.CountWritable(tier, "") > 1 }) {
		return nil
	}
	for _, m := range ns.Table.Members() {
		if sum := s.Units[redundancy.Machine][m.Name].Colocated; sum.Segments > 0 {
			p := problem.New(KindTogether, problem.Warning, m.Name, "all copies of %s are on node %s, and would be lost with it",
				units.FormatSize(sum.Bytes), m.Name)
			out = append(out, p.WithAdvice("Strake moves them apart once a day, if other nodes have room on the same tier. "+
				"'strake job start spread' does it now."))
		}
	}
	return out
}

// ReportsUnreachable reports whether Problems lists the node of the drive at where as unreachable, so that the
// drive needs no report of its own.
func (ns *Nodes) ReportsUnreachable(where string) bool {
	name, _, ok := drives.SplitNodePath(where)
	return ok && IsUnreachable(ns, name)
}

// Kinds of problems with the voters.
const (
	KindVoters        = "voters"         // the metadata would not survive the next failure
	KindVotersMissing = "voters_missing" // not all voters have the metadata yet
)

// voterProblems reports voters that are out of sync, and a quorum that one more failure would break.
func (ns *Nodes) voterProblems() (out []problem.Problem) {
	if ns.o.Term == nil {
		return ns.lostFailoverProblems()
	}
	if why := ns.voterErr.Load(); why != nil {
		out = append(out, problem.New(KindVotersMissing, problem.Warning, "", "not all voters can take over: %s", *why).
			WithAdvice("Strake tries again by itself. 'strake cluster status' shows which can."))
	}
	votes, there := len(ns.o.Term.RaftNode().Status().Members.Voters), 0
	for _, p := range ns.Peers() {
		if ns.inSync(p) {
			there++
		}
		_, status, _, err := p.Status()
		if m := ns.Member(p.Number); err == nil && m.Learner {
			out = append(out, learnerProblems(m.Name, &status)...)
			continue
		}
		if err == nil {
			out = append(out, ownProblems(ns.Member(p.Number).Name, &status)...)
		}
		out = append(out, dryRunProblems(ns, p)...)
		if err == nil && status.Full && status.Trouble == "" && p.Number != ns.o.Term.Number() {
			out = append(out, fullVoterProblem(ns, ns.Member(p.Number).Name))
		}
	}
	if votes < 3 || there > votes/2+1 {
		return out
	}
	return append(out, problem.New(KindVoters, problem.Warning, "",
		"%d of the %d voters are in sync: if one more fails, the store is unavailable until it is back", there, votes).
		WithAdvice("%s", voterAwayAdvice))
}

// lostFailoverProblems reports that a restore has ended the votes that an administrator had given. The autopilot and group 0
// give back the others.
func (ns *Nodes) lostFailoverProblems() []problem.Problem {
	former := member.Names(member.Where(ns.Table.Members(), func(m member.Member) bool { return (m.Voter || m.Leader) && !m.Revoked() }))
	if len(former) < 3 || ns.o.Member != nil || ns.Table.Rules().ChoosesVoters() || ns.Table.Lineage().Era == 0 {
		return nil
	}
	p := problem.New(KindVotersMissing, problem.Warning, "", "the cluster has had no failover since its metadata was restored").
		WithAdvice("When the nodes run again, name the voters: 'strake cluster voters %s'.", strings.Join(former, " "))
	p.Line = p.Text + " " + p.Todo
	return []problem.Problem{p}
}

// ownProblems returns the problems that a voter reports about itself.
func ownProblems(name string, status *peer.NodeStatus) (out []problem.Problem) {
	const processor = "See with 'top' what uses its processors, and whether it swaps. In a container or virtual machine, raise its CPU limit."
	advice := "Check that the disk of its data directory works and has free space. Its drives stay in use, and it catches up by itself."
	if status.Starved {
		out = append(out, problem.New("node_starved", problem.Warning, name, "voter %s is slow: %s", name, status.Strain).WithAdvice(processor))
	}
	if strings.Contains(status.Trouble, raft.OverloadedText) {
		advice = processor
	}
	if status.Trouble != "" {
		out = append(out, problem.New("voter_failed", problem.Warning, name, "voter %s is out of sync: %s", name, status.Trouble).WithAdvice("%s", advice))
	}
	return out
}

const voterAwayAdvice = "Bring back the unreachable voters, replace them with 'strake cluster invite --replace NAME', " +
	"or name others with 'strake cluster voters'."
