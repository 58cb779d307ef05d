package health

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/problem"
)

func TestUnreachableDriveIsNotAlsoBehind(t *testing.T) {
	of := func(kind, drive string) problem.Problem { return problem.New(kind, problem.Warning, drive, "text") }
	got := withoutEchoes([]problem.Problem{of(kindUnreachable, "cloud"), of("drive_metadata_behind", "cloud"), of("drive_metadata_behind", "nas")})
	if len(got) != 2 || got[0].Kind != kindUnreachable || got[1].Subject != "nas" {
		t.Errorf("%+v", got)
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
	got := asOneOutage(withoutEchoes(list), []api.Drive{cloud})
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
