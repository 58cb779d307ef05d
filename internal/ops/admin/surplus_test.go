package admin

import (
	"testing"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// The command that keeps surplus copies must drop no others.
func TestCopiesToKeep(t *testing.T) {
	cfg := config.Default()
	cfg.Volume.Policy = "copies=hot:2"
	n := openStore(t, cfg, t.TempDir(), "one", "two")
	copies := func(text string) policy.Copies {
		p, err := policy.Parse("copies=" + text)
		if err != nil {
			t.Fatal(err)
		}
		return p.Copies
	}
	for _, c := range []struct{ former, surplus, current, want string }{
		{"hot:2", "hot:2", "hot:1", "hot:2"},
		{"hot:2", "hot:2", "hot:1,warm:1", "hot:2,warm:1"},
		{"hot:3", "hot:3,cold:1", "hot:1", "hot:3,cold:1"},
		{"", "hot:2", "hot:1", policy.Inherit},
		{"", "hot:2", "warm:1", "hot:2,warm:1"},
	} {
		g := &meta.Grace{Volume: 1, Ino: fsapi.RootIno, Undo: c.former, Held: copies(c.surplus)}
		if got := copiesToKeep(t.Context(), n.Meta, g, copies(c.current)); got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
