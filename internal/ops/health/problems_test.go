package health

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/problem"
)

func TestUnreachableDriveIsNotAlsoBehind(t *testing.T) {
	of := func(kind, drive string) problem.Problem { return problem.New(kind, problem.Warning, drive, "text") }
	got := markOutage([]problem.Problem{of(kindUnreachable, "cloud"), of(kindDriveBehind, "cloud"), of(kindDriveBehind, "nas")}, nil)
	if len(got) != 2 || got[0].Kind != kindUnreachable || got[1].Subject != "nas" || got[1].Outage != "" {
		t.Errorf("%+v", got)
	}
}

// A NAS gives its point up with the full bucket behind it, and is not full itself.
func TestOnlyTheFullTierIsCalledFull(t *testing.T) {
	warm := upkeep.PointStatus{Tier: "warm", GaveUp: true, FullTier: "cold"}
	for want, cold := range map[string]upkeep.PointStatus{
		"tier cold was full, and has given up":                     {Tier: "cold", GaveUp: true, FullTier: "cold"},
		"tier warm has no complete state since tier cold was full": {Tier: "cold"},
	} {
		if got := pointProblems([]upkeep.PointStatus{warm, cold}); len(got) != 1 || !strings.HasPrefix(got[0].Line, want) {
			t.Errorf("%+v, want only %q", got, want)
		}
	}
}

// Work that waits for an unreachable drive is no problem of its own. Work that fails for another reason is.
func TestOneOutageIsOneProblem(t *testing.T) {
	cloud := api.Drive{Name: "cloud", Tier: "cold", Location: "s3://b", State: "online", Error: "no answer"}
	failing := func(why string) problem.Problem {
		return problem.New("copies_failing", problem.Warning, "", "1 segments lack copies: 0 can take it (%s)", why)
	}
	list := slices.Concat(
		redundancyProblems(&api.Redundancy{Degraded: api.Amount{Segments: 1, Bytes: 1 << 20}}, []string{"cloud"}, nil, "replace it", ""),
		pointProblems([]upkeep.PointStatus{{Tier: "cold", Stuck: true}}),
		[]problem.Problem{unreachableProblem(&cloud), failing("cloud is suspect"), failing("nas has 0 bytes left")})
	got := asOneOutage(markOutage(list, []api.Drive{cloud}))
	const want = "drive cloud is unreachable: no answer. 1.0 MiB have fewer copies than they should. Tier cold has no complete state"
	if len(got) != 2 || !strings.HasPrefix(got[0].Line, want) || !strings.Contains(got[1].Line, "nas has 0 bytes") {
		t.Fatalf("%+v", got)
	}
	if advice := problemAdvice(got)[got[0].Line]; !strings.HasPrefix(advice, "See that") || !strings.HasSuffix(got[0].Line, advice) {
		t.Errorf("the advice is %q", advice)
	}

	drives := []api.Drive{{Name: "cloud", State: "online"}, {Name: "nas", State: "online"}}
	if markUnreachable(drives, []api.Drive{cloud}); drives[0].State != "suspect" || drives[0].Error == "" || drives[1].State != "online" {
		t.Errorf("%+v", drives)
	}
}

// A node's outage covers its drives, also in further groups. What is worse, or has another cause, keeps its own alert.
func TestRolesInNodeOutage(t *testing.T) {
	warning := func(kind, subject, text, todo string) problem.Problem {
		return problem.New(kind, problem.Warning, subject, "%s", text).WithAdvice("%s", todo)
	}
	lost := redundancyProblems(&api.Redundancy{Lost: api.Amount{Segments: 1}}, []string{"n2/main"}, nil, "", "")[0]
	away := warning(leader.KindAway, "n2", "node n2 is unreachable", "Start it.")
	for _, c := range []struct {
		problem.Problem
		role     problem.Role
		inStatus int
	}{
		{warning(leader.KindVoters, "", "2 of the 3 voters are in sync", ""), problem.Effect, 1},
		{warning(leader.KindOneCopy, "", "until node n2 is back, writes wait", ""), problem.Effect, 1},
		{warning(leader.KindOneCopy, "", "until node n3 is uncordoned, writes wait", ""), "", 2},
		{warning(leader.KindGroup+kindMissing, "1", "group 1: fewer copies", bringBack+"drive n2/main."), problem.Effect, 1},
		{warning(kindMissing, "", "fewer copies", "Their rebuild is paused."), "", 2},
		{warning(leader.KindGroup+kindDriveBehind, "1 n2/main", "behind", ""), problem.Echo, 1},
		{warning(kindDriveBehind, "n3/main", "behind", ""), "", 2},
		{warning("job_failed", "rescue", "n2/main is unreachable", retriedAdvice), problem.Echo, 1},
		{warning("job_failed", "relayout", "n2/main is unreachable", "Start it again."), "", 2},
		{warning("copies_failing", "", "free some space, bring back unreachable drives, or add drives", ""), problem.Effect, 1},
		{warning(kindWaiting, "", "programs wait", bringBack+"the drives."), "", 1},
		{lost, "", 1},
	} {
		list := markOutage([]problem.Problem{away, c.Problem}, []api.Drive{{Name: "n2/main", Location: "n2:/disk"}})
		if list[0].Outage != problem.Cause || list[1].Outage != c.role || len(asOneOutage(list)) != c.inStatus {
			t.Errorf("%s (%s) has the role %q, and status lists %q", c.Kind, c.Line, list[1].Outage, problemLines(asOneOutage(list)))
		}
	}
}

// Files that wait for the metadata do not repeat why that cannot be written.
func TestUnsavedSaysWhatToDo(t *testing.T) {
	u := &Unsaved{Files: 1, Bytes: 5, Paths: []string{"/a"}, Failed: errors.New("write log: no space left")}
	if p := unsavedProblem(u, true); strings.Contains(p.Text, "no space") || strings.Contains(p.Todo, "drives") {
		t.Errorf("%+v", p)
	}
	if p := unsavedProblem(u, false); !strings.Contains(p.Text, "no space") || !strings.Contains(p.Todo, "drives") {
		t.Errorf("%+v", p)
	}
}
