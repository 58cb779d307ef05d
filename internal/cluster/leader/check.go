package leader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/cluster/voter"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/store/drives"
)

// KindGroup is the prefix of the kinds of problems of further metadata groups.
const KindGroup = "group_"

// FoldGroups drops the warnings of further groups that repeat an earlier problem of the list: a dead drive or node
// is one problem. It keeps those for which each group needs a command of its own.
func FoldGroups(list []problem.Problem) []problem.Problem {
	keyOf := func(p *problem.Problem) (key [2]string, further bool) {
		kind, further := strings.CutPrefix(p.Kind, KindGroup)
		subject, text := p.Subject, p.Text
		if further { // both begin with the group's number
			_, subject, _ = strings.Cut(subject, " ")
			_, text, _ = strings.Cut(text, ": ")
		}
		if kind == KindVoters { // groups may have different ones
			subject = text
		}
		return [2]string{kind, subject}, further
	}
	seen := map[[2]string]bool{}
	return slices.DeleteFunc(list, func(p problem.Problem) bool {
		key, further := keyOf(&p)
		again := seen[key]
		seen[key] = again || p.Level != problem.Info
		return again && p.Level == problem.Warning && (further || p.Kind == "drive_away") &&
			!slices.Contains([]string{"part", "waits", "job_failed", "drill_failed", "fsck_findings"}, key[0])
	})
}

// failureDomain is a node, a rack or a site, and the cost of losing it.
type failureDomain struct {
	api.ClusterLoss
	of   redundancy.Unit
	all  bool // it contains all members
	full bool // Obstacle is a lack of free space
}

// check implements 'strake cluster check': what the next failure would cost, and what to repair before it.
func (a *Admin) check(ctx context.Context, _ api.Empty) (out api.ClusterCheck, err error) {
	if _, ok := a.ns.Table.Leader(); !ok {
		return out, fsapi.Errorf(fsapi.NotExist, "this server is in no cluster: 'strake status' and 'strake durability' say what a single machine survives")
	}
	keys := a.keyFindings(ctx) // first, since it sends a voter what it has lost
	refreshReach(ctx, a.ns)
	if err := a.tally.Wait(ctx); err != nil {
		return out, err
	}
	sum, err := a.tally.Summary(ctx)
	if err != nil {
		return out, err
	}
	wanted, err := a.copiesWanted(ctx)
	if err != nil {
		return out, err
	}
	_ = a.drives.RefreshCapacity(ctx, a.drives.Awake()) // a drive that does not answer counts with its last value
	units := a.failureDomains(&sum)
	for i := range units {
		a.checkRebuild(&units[i], &sum, wanted)
		loss := units[i].ClusterLoss
		o := TakeoverObstacle(a.ns, func(m member.Member) bool { return PlaceOfMember(m)[units[i].of] == loss.Name })
		loss.CausesOutage = loss.CausesOutage || o != nil && o.Stops
		out.Losses = append(out.Losses, loss)
	}
	found, err := a.o.Problems(ctx)
	if err != nil {
		return out, err
	}
	found = slices.DeleteFunc(found, func(p problem.Problem) bool { // the findings below replace them
		return slices.Contains([]string{KindVoters, api.WeakMetadata, api.WeakData}, p.Kind) || strings.HasPrefix(p.Kind, KindGroup)
	})
	weak, err := a.policyFindings(ctx, found)
	if err != nil {
		return out, err
	}
	groups, groupLost := a.o.Groups.Check(ctx, out.Losses)
	coming := a.pendingVoters()
	if len(coming) > 0 && !slices.ContainsFunc(found, func(p problem.Problem) bool { return p.Kind == KindVotersMissing }) {
		found = append(found, problem.New(KindVotersMissing, problem.Warning, "",
			"%s cannot take over yet: Strake is copying the metadata there", strings.Join(coming, ", ")).
			WithAdvice("Wait until 'strake cluster check' exits with 0. With much metadata that takes minutes."))
	}
	found = slices.Concat(found, weak, a.lossFindings(units, &sum, len(coming) > 0), a.apartFindings(wanted), a.versionFindings(), keys, groups)
	if p, ok := oneCopyFinding(a.ns); ok && p.Level == problem.Info { // a warning is among the problems
		found = append(found, p)
	}
	if sum.Stale {
		found = append(found, problem.New("counting", problem.Warning, "",
			"the count of copies may be out of date: a drive came or went, or a metadata record is unreadable").
			WithAdvice("Run the check again in a moment. If this remains, the metadata may be damaged."))
	}
	found = FoldGroups(found)
	slices.SortStableFunc(found, func(x, y problem.Problem) int {
		return slices.Index(problem.Levels(), y.Level) - slices.Index(problem.Levels(), x.Level)
	})
	out.Findings = []api.ClusterFinding{}
	out.Health = api.HealthOK
	for _, p := range found {
		out.Findings = append(out.Findings, api.ClusterFinding{Kind: p.Kind, Level: string(p.Level), Subject: p.Subject, Text: p.Text, Remedy: p.Todo})
		if p.Level != problem.Info && out.Health == api.HealthOK {
			out.Health = api.HealthAttention
		}
	}
	if sum.Classes[redundancy.Lost].Segments > 0 || a.o.Ready() != nil || groupLost {
		out.Health = api.HealthLost
	}
	return out, nil
}

// policyFindings reports the storage policies that would not survive the loss of a node, unless they are already
// in found. It examines policies rather than stored data, because users run the check before they write any.
func (a *Admin) policyFindings(ctx context.Context, found []problem.Problem) (out []problem.Problem, err error) {
	v, err := a.o.Survival.Judge(ctx)
	if err != nil {
		return nil, err
	}
	for _, w := range v.Weaknesses {
		reported := slices.ContainsFunc(found, func(p problem.Problem) bool { return p.Kind == w.Kind && p.Subject == w.Subject })
		if w.Failure == api.LossNode && w.Kind != api.WeakMetadata && w.Kind != api.WeakData && !reported {
			out = append(out, WeaknessProblem(w))
		}
	}
	return out, nil
}

// WeaknessProblem reports a weakness as a problem.
func WeaknessProblem(w api.Weakness) problem.Problem {
	p := problem.New(w.Kind, problem.Warning, w.Subject, "%s", w.Text).WithAdvice("%s", w.Remedy)
	p.Line = w.Text + ". " + w.Remedy
	return p
}

// pendingVoters names the voters of the member table that have no vote in Raft yet.
func (a *Admin) pendingVoters() (names []string) {
	if a.term == nil {
		if _, err := voter.OpenState(a.n.FS, a.n.Dir.Voter()); err != nil { // otherwise the server is about to restart under Raft
			return nil
		}
	}
	for _, m := range a.ns.Table.Members() {
		if m.Voter && !m.Leader && !a.ns.isVoter(m.NodeID) {
			names = append(names, "node "+m.Name)
		}
	}
	return names
}

// copiesWanted returns the distinct copies that policies and stored segments ask for.
func (a *Admin) copiesWanted(ctx context.Context) (list [][]fsapi.CopySpec, err error) {
	seen := map[string]bool{}
	add := func(c []fsapi.CopySpec) {
		if key := policy.Copies(c).String(); !seen[key] {
			seen[key], list = true, append(list, c)
		}
	}
	policies, err := a.o.Survival.Policies(ctx)
	if err != nil {
		return nil, err
	}
	for _, p := range policies {
		add(p.Copies)
	}
	held, err := a.o.CopiesInUse(ctx)
	for _, h := range held {
		add(h)
	}
	return list, err
}

// failureDomains returns all nodes, then the racks and sites that have names.
func (a *Admin) failureDomains(sum *redundancy.Summary) (list []failureDomain) {
	members := a.ns.Table.Members()
	for of, kind := range []string{api.LossNode, api.LossRack, api.LossSite} {
		names := map[string]int{}
		for _, m := range members {
			if name := PlaceOfMember(m)[of]; name != "" {
				names[name]++
			}
		}
		for _, m := range members {
			name := PlaceOfMember(m)[of]
			if names[name] == 0 {
				continue
			}
			loss := sum.Units[of][name]
			left, need := a.ns.VotesWithout(func(o member.Member) bool { return PlaceOfMember(o)[of] == name })
			list = append(list, failureDomain{
				ClusterLoss: api.ClusterLoss{
					Kind: kind, Name: name, CausesOutage: left < need, Unreadable: api.Amount(loss.Unreadable),
					Unprotected: api.Amount(loss.Unprotected),
				},
				of: redundancy.Unit(of), all: names[name] == len(members),
			})
			delete(names, name)
		}
	}
	return list
}

// checkRebuild finds out whether the data of a failure domain could be rebuilt on the remaining drives.
func (a *Admin) checkRebuild(u *failureDomain, sum *redundancy.Summary, wanted [][]fsapi.CopySpec) {
	gone := func(rec *meta.DriveRecord) bool { return a.ns.Within(rec)[u.of] == u.Name }
	lost := map[string]int64{} // by tier
	for _, d := range a.drives.List() {
		if gone(&d.DriveRecord) {
			lost[d.Tier] += sum.Drives[d.ID].Parts.Bytes
		}
	}
	for _, tier := range fsapi.Tiers() {
		if lost[tier] == 0 {
			continue
		}
		u.RebuildBytes += lost[tier]
		left := a.drives.FreeOn(tier, func(id fsapi.DriveID) int64 { return sum.Drives[id].Evictable.Bytes }, gone)
		for _, copies := range wanted {
			i := slices.IndexFunc(copies, func(c fsapi.CopySpec) bool { return c.Tier == tier && c.Width() > len(left) })
			if i >= 0 && u.Obstacle == "" {
				u.Obstacle = fmt.Sprintf("copies=%s needs %d of the drives of tier %s, and %d would be left", policy.Copies(copies),
					copies[i].Width(), tier, len(left))
			}
		}
		if room := drives.TotalFree(left); room < lost[tier] && u.Obstacle == "" {
			u.full = true
			u.Obstacle = fmt.Sprintf("%s of tier %s would have to be written again, and the other drives have room for %s",
				units.FormatSize(lost[tier]), tier, units.FormatSize(room))
		}
	}
}

// lossFindings reports the failures that would stop the store or make data unreadable. Findings about a rack or
// site are only informative, since of two racks one always has the majority, and are omitted if a single node has
// the same effect. coming is set while new voters are catching up.
func (a *Admin) lossFindings(domains []failureDomain, sum *redundancy.Summary, coming bool) (out []problem.Problem) {
	stops := func(u *failureDomain) bool { return u.CausesOutage }
	loses := func(u *failureDomain) bool { return u.Unreadable.Segments > 0 }
	if which := failing(domains, stops, api.LossNode); which != "" {
		out = append(out, a.stopFinding(which, coming))
	} else if which := failing(domains, stops, api.LossRack, api.LossSite); which != "" {
		out = append(out, problem.New(KindVoters, problem.Info, "",
			"if %s fails, all files are unavailable until it is back: it has a majority of the voters", which).
			WithAdvice("Choose voters in three places, with 'strake cluster voters'."))
	}
	todo := "Ask for another copy with 'strake drive mirror' (and --volume NAME). Where the policy asks for two, " +
		"'strake job start relayout VOLUME' gives them to older data, the trash and snapshots, " +
		"and 'strake job start spread' moves them apart."
	if sum.Classes[redundancy.Critical].Segments > 0 {
		todo = "Bring back the unreachable drives or nodes, or wait until Strake has rebuilt their copies: 'strake status' shows the progress."
	}
	alone := failing(domains, loses, api.LossNode) != ""
	for i := range domains {
		u, level := &domains[i], problem.Warning
		if u.Kind != api.LossNode {
			level = problem.Info
		}
		if loses(u) && (u.Kind == api.LossNode || !alone && !u.all) {
			out = append(out, problem.New("loss_unreadable", level, u.Name, "if %s %s fails, %s cannot be read", u.Kind, u.Name,
				units.FormatSize(u.Unreadable.Bytes)).WithAdvice("%s", todo))
		}
	}
	return append(out, rebuildFindings(domains)...)
}

// failing returns the names, joined by "or", of the domains of the given kinds that satisfy the predicate. It
// omits a rack or site that contains all nodes.
func failing(units []failureDomain, is func(*failureDomain) bool, kinds ...string) string {
	var names []string
	for i := range units {
		if u := &units[i]; is(u) && slices.Contains(kinds, u.Kind) && (!u.all || u.Kind == api.LossNode) {
			names = append(names, u.Kind+" "+u.Name)
		}
	}
	return strings.Join(names, " or ")
}

func (a *Admin) stopFinding(which string, coming bool) problem.Problem {
	if coming {
		return problem.New(KindVoters, problem.Warning, "", "if %s fails now, all files are unavailable until it is back", which).
			WithAdvice("Wait until the new voters are in sync.")
	}
	if a.term != nil {
		return problem.New(KindVoters, problem.Warning, "", "if %s fails, all files are unavailable until it is back: too few voters would be left", which).
			WithAdvice("%s", cmp.Or(a.ns.Auto.Advice(), voterAwayAdvice))
	}
	todo := cmp.Or(a.ns.Auto.Advice(), "'strake cluster voters' replicates the metadata to two more nodes, so that one can take over.")
	return problem.New(KindVoters, problem.Warning, "", "if %s fails, all files are unavailable: it alone has the metadata", which).WithAdvice("%s", todo)
}

// rebuildFindings reports the nodes whose copies could not be rebuilt, grouped by cause. Having just as many
// drives as the copies need is a choice, and only informative.
func rebuildFindings(units []failureDomain) (out []problem.Problem) {
	seen := map[string]bool{"": true}
	for i := range units {
		why, level := units[i].Obstacle, problem.Info
		if units[i].full {
			level = problem.Warning
		}
		which := failing(units, func(u *failureDomain) bool { return u.Obstacle == why }, api.LossNode)
		if seen[why] || which == "" {
			continue
		}
		seen[why] = true
		out = append(out, problem.New("loss_remake", level, which, "if %s fails, not all copies can be rebuilt until it is back: %s", which, why).
			WithAdvice("Add drives to other nodes, or ask for fewer copies."))
	}
	return out
}

// apartFindings reports replicas that survive one node, but cannot all be on different nodes.
func (a *Admin) apartFindings(wanted [][]fsapi.CopySpec) (out []problem.Problem) {
	for _, copies := range wanted {
		for _, c := range copies {
			if nodes, name := a.ns.CountWritable(c.Tier, ""), policy.Copies(copies).String(); nodes > 1 && c.Replicas > nodes {
				out = append(out, problem.New(api.WeakCopiesTogether, problem.Info, name,
					"copies=%s cannot all be on different nodes: drives of tier %s are on %d", name, c.Tier, nodes).
					WithAdvice("Add drives of tier %s to other nodes, or ask for %d copies.", c.Tier, nodes))
			}
		}
	}
	return out
}

// versionFindings reports nodes that run different releases.
func (a *Admin) versionFindings() []problem.Problem {
	c, err := a.ns.Describe()
	if err != nil {
		return nil
	}
	by := map[string][]string{}
	for i := range c.Nodes {
		if v := &c.Nodes[i]; v.Version != "" {
			by[v.Version] = append(by[v.Version], v.Name)
		}
	}
	if len(by) < 2 {
		return nil
	}
	var texts []string
	for version, names := range by {
		texts = append(texts, version+" on "+strings.Join(names, ", "))
	}
	slices.Sort(texts)
	return []problem.Problem{problem.New("versions", problem.Info, "", "the nodes have different releases: %s", strings.Join(texts, "; ")).
		WithAdvice("They work together. Install the newest on all: until then, what is new in it is not used.")}
}

// keyFindings reports the voters that could not win an election because they cannot open the keys. It asks
// each of them now, since a configuration may have changed.
func (a *Admin) keyFindings(ctx context.Context) (out []problem.Problem) {
	if a.term == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, keysTimeout)
	defer cancel()
	out = slices.Concat(peer.Gather(a.ns.Peers(), func(p *Peer) []problem.Problem {
		m := a.ns.Member(p.Number)
		_, status, _, err := p.Status()
		if err != nil || m.Leader || m.Role == member.RoleWitness || !a.ns.isVoter(m.NodeID) {
			return nil
		}
		if err = a.ns.sendKeys(ctx, m, p, &status); err == nil || errors.Is(err, fsapi.NoDevice) { // an unreachable node is reported elsewhere
			return nil
		}
		return []problem.Problem{problem.New("voter_keys", problem.Warning, m.Name, "node %s could not become the leader: %s", m.Name, problem.OneLine(err)).
			WithAdvice("Start its server with the option that unlocks the leader's keys, such as --password-file.")}
	})...)
	slices.SortFunc(out, func(x, y problem.Problem) int { return strings.Compare(x.Subject, y.Subject) })
	return out
}
