package health

import (
	"fmt"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/problem"
)

const kindUnreachable = "drive_away"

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

// withoutEchoes drops the problems that only repeat that a drive is unreachable: its metadata is behind, or work waits
// for it.
func withoutEchoes(list []problem.Problem) []problem.Problem {
	unreachable := map[string]bool{}
	for i := range list {
		if list[i].Kind == kindUnreachable {
			unreachable[list[i].Subject] = true
		}
	}
	return slices.DeleteFunc(list, func(p problem.Problem) bool {
		switch p.Kind {
		case "drive_metadata_behind":
			return unreachable[p.Subject]
		case "copies_failing", "copies_waiting", "job_failed":
			// The error of a placement lists the drives that it could not use.
			retried := p.Kind != "job_failed" || strings.HasPrefix(p.Todo, retriedAdvice)
			for name := range unreachable {
				if retried && (strings.Contains(p.Line, name+" is suspect") || strings.Contains(p.Line, name+" is offline")) {
					return true
				}
			}
		}
		return false
	})
}

// asOneOutage joins the unreachable drives and their consequences into one problem for status, which comes first and ends
// with its advice. Notices and metrics keep them apart, because the consequences can be more urgent, and begin later.
func asOneOutage(list []problem.Problem, drives []api.Drive) []problem.Problem {
	var causes, effects, advice, tiers []string
	var rest []problem.Problem
	for _, p := range list {
		if p.Kind == kindUnreachable {
			why := strings.TrimPrefix(p.Line, "drive "+p.Subject+": ")
			causes, advice = append(causes, fmt.Sprintf("drive %s is unreachable: %s", p.Subject, why)), append(advice, p.Todo)
			if i := slices.IndexFunc(drives, func(d api.Drive) bool { return d.Name == p.Subject }); i >= 0 {
				tiers = append(tiers, drives[i].Tier)
			}
		}
	}
	if len(causes) == 0 {
		return list
	}
	for _, p := range list {
		switch {
		case p.Kind == kindUnreachable:
		case p.Kind == kindLost && strings.HasPrefix(p.Todo, bringBack):
			effects = append(effects, p.Line) // its advice says how to list the files
		case (p.Kind == kindMissing || p.Kind == kindWaiting) && strings.HasPrefix(p.Todo, bringBack),
			p.Kind == kindBehind && strings.HasSuffix(p.Line, notCatchingUp) && slices.Contains(tiers, p.Subject):
			effects = append(effects, p.Text)
		default:
			rest = append(rest, p)
		}
	}
	todo := strings.Join(advice, " ")
	outage := problem.New(kindUnreachable, problem.Warning, "", "%s. %s", strings.Join(causes, "; "), strings.Join(append(effects, todo), " "))
	return slices.Insert(rest, 0, outage.WithAdvice("%s", todo))
}
