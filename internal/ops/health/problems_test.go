package health

import (
	"errors"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/problem"
)

func TestUnreachableDriveIsNotAlsoBehind(t *testing.T) {
	of := func(kind, drive string) problem.Problem { return problem.New(kind, problem.Warning, drive, "text") }
	got := withoutEchoes([]problem.Problem{of(kindUnreachable, "cloud"), of("drive_metadata_behind", "cloud"), of("drive_metadata_behind", "nas")})
	if len(got) != 2 || got[0].Kind != kindUnreachable || got[1].Subject != "nas" {
		t.Errorf("%+v", got)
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
