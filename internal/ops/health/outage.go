package health

import (
	"fmt"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/store/drives"
)

const (
	kindUnreachable = "drive_away"
	kindDriveBehind = "drive_metadata_behind"
)

// bringBack begins the advice of every problem that ends when the unreachable drives return.
const bringBack = "Bring back "

// unreachableProblem reports a drive that has an error.
func unreachableProblem(d *api.Drive) problem.Problem {
	why := strings.TrimPrefix(d.Error, "drive "+d.Name+": ")
	return problem.New(kindUnreachable, problem.Warning, d.Name, "drive %s: %s", d.Name, why).
		WithText("Drive %s (%s) is unreachable: %s. The error is: %s", d.Name, d.Location, unreachableCause(d), why).
		WithAdvice("%s", unreachableAdvice(d))
}

// markUnreachable keeps a drive from being listed as online beside the problem that it is not. failing is a later
// observation than list.
func markUnreachable(list, failing []api.Drive) {
	for i := range list {
		d := &list[i]
		if j := slices.IndexFunc(failing, func(f api.Drive) bool { return f.Name == d.Name }); j >= 0 && d.State == drive.Online.String() {
			d.State, d.Error = drive.Suspect.String(), failing[j].Error
		}
	}
}

// markOutage gives the unreachable drives and nodes, and the problems that follow from them, their roles in the outage. failing
// lists at least the drives that have an error.
func markOutage(list []problem.Problem, failing []api.Drive) []problem.Problem {
	var o outage
	for i := range list {
		switch p := &list[i]; p.Kind {
		case kindUnreachable:
			p.Outage, o.drives = problem.Cause, append(o.drives, p.Subject)
		case leader.KindAway:
			p.Outage, o.nodes = problem.Cause, append(o.nodes, p.Subject)
		}
	}
	if len(o.drives)+len(o.nodes) == 0 {
		return list
	}
	list = slices.DeleteFunc(list, func(p problem.Problem) bool { return p.Kind == kindDriveBehind && slices.Contains(o.drives, p.Subject) })
	for i := range failing {
		d := &failing[i]
		if node, _, _ := drives.SplitNodePath(d.Location); slices.Contains(o.nodes, node) || slices.Contains(o.drives, d.Name) {
			o.drives, o.tiers = append(o.drives, d.Name), append(o.tiers, d.Tier)
		}
	}
	for i := range list {
		if p := &list[i]; p.Outage == "" && p.Level == problem.Warning {
			p.Outage = o.roleOf(*p)
		}
	}
	return list
}

// outage names what is unreachable. drives includes those of the nodes, and tiers are those of the drives.
type outage struct{ nodes, drives, tiers []string }

// roleOf returns the role of a warning, which may be one of a further metadata group.
func (o *outage) roleOf(p problem.Problem) problem.Role {
	kind, further := strings.CutPrefix(p.Kind, leader.KindGroup)
	if further { // its subject begins with the group's number
		_, p.Subject, _ = strings.Cut(p.Subject, " ")
	}
	role, follows := problem.Effect, false
	switch kind {
	case kindWaiting: // programs that hang are worse than an unreachable drive
	case kindDriveBehind:
		role, follows = problem.Echo, slices.Contains(o.drives, p.Subject)
	case "copies_failing", "copies_waiting", "job_failed":
		if kind != "job_failed" || strings.HasPrefix(p.Todo, retriedAdvice) {
			return o.roleOfWork(p.Line)
		}
	case kindBehind:
		follows = strings.HasSuffix(p.Line, notCatchingUp) && slices.Contains(o.tiers, p.Subject)
	case leader.KindOneCopy:
		follows = slices.ContainsFunc(o.nodes, func(name string) bool { return strings.Contains(p.Line, "node "+name+" is back") })
	case leader.KindVoters:
		follows = len(o.nodes) > 0
	default:
		follows = strings.HasPrefix(p.Todo, bringBack)
	}
	if !follows {
		return ""
	}
	return role
}

// roleOfWork returns the role of work that has failed and is retried. text includes its error.
func (o *outage) roleOfWork(text string) problem.Role {
	for _, name := range o.drives { // the error of a placement lists the drives that it could not use
		for _, state := range []string{"suspect", "offline", "unreachable"} {
			if strings.Contains(text, name+" is "+state) {
				return problem.Echo
			}
		}
	}
	if strings.Contains(text, "bring back unreachable") { // it may have another cause, so its text is shown
		return problem.Effect
	}
	return ""
}

// asOneOutage joins the causes of an outage and their consequences into one problem for status, which comes first and ends
// with its advice. That includes unreadable data and waiting programs, which get alerts of their own.
func asOneOutage(list []problem.Problem) []problem.Problem {
	if !slices.ContainsFunc(list, isCause) {
		return list
	}
	var causes, effects, advice []string
	var rest []problem.Problem
	writes := ""
	for _, p := range list {
		kind := strings.TrimPrefix(p.Kind, leader.KindGroup)
		switch {
		case isCause(p):
			if why, ok := strings.CutPrefix(p.Line, "drive "+p.Subject+": "); ok {
				p.Line = fmt.Sprintf("drive %s is unreachable: %s", p.Subject, why)
			}
			causes, advice = append(causes, p.Line), append(advice, p.Todo)
		case p.Outage == problem.Echo:
		case kind == leader.KindOneCopy && p.Outage == problem.Effect: // what becomes of writes belongs in the first sentence
			writes = "; " + p.Line + ". " + strings.TrimSuffix(p.Todo, ".")
		case kind == kindLost && strings.HasPrefix(p.Todo, bringBack):
			effects = append(effects, p.Text, p.Todo) // its advice says how to list the files
		case p.Outage == problem.Effect, kind == kindWaiting:
			effects = append(effects, p.Text)
		default:
			rest = append(rest, p)
		}
	}
	todo := strings.Join(advice, " ")
	joined := problem.New(kindUnreachable, problem.Warning, "", "%s%s. %s", strings.Join(causes, "; "), writes, strings.Join(append(effects, todo), " "))
	return slices.Insert(rest, 0, joined.WithAdvice("%s", todo))
}

func isCause(p problem.Problem) bool { return p.Outage == problem.Cause }
