package drives

import (
	"errors"
	"testing"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/rollback"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A drive whose claim cannot be read may hold history that a restore missed, so it must not pass as compared.
func TestUnreadableClaimFailsComparison(t *testing.T) {
	r := newClaimRig(t)
	r.open(func(n *rig) {
		r.must(n.o.Meta.PutSetting(t.Context(), claimSetting+r.id.String(), []byte("{")))
		g := n.Table.Guard
		err := g.compareHistory(t.Context(), meta.DriveRecord{ID: r.id}, nil, *g.n.Owner(), rollback.Mark{}, true)
		if !errors.Is(err, fsapi.Corrupt) {
			t.Errorf("got %v, want fsapi.Corrupt", err)
		}
	})
}
