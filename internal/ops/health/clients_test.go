package health

import (
	"testing"

	"github.com/strakefs/strake/internal/door/session"
)

func TestOutdatedClients(t *testing.T) {
	got := OutdatedClients([]session.Info{
		{Host: "old", Release: "v0.24.0"}, {Host: "old", Release: "v0.9.0"}, {Host: "reader", Release: "v0.24.0", ReadOnly: true},
		{Host: "new", Release: "v0.26.0"}, {Host: "not back since a restart"},
	})
	if len(got) != 1 || got[0].Subject != "old" {
		t.Errorf("the problems are %v, want one for the machine old", got)
	}
}
