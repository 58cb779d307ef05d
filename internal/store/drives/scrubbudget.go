package drives

import (
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// ScrubBudget returns what scheduled scrubs may download (D26). The default limits protect the bill, so they give way where
// downloads are free. Limits that the owner has set always hold.
func ScrubBudget(t *Table) upkeep.ScrubBudget {
	c := &t.n.Config
	b := upkeep.ScrubBudget{Sample: c.Scrub.Sample, Download: int64(c.Scrub.Download), Share: t.Sharing.ScrubShare}
	if c.OriginOf("scrub.sample") == config.FromDefault && c.OriginOf("scrub.download") == config.FromDefault {
		b.Free = func(id fsapi.DriveID) bool {
			rec, _ := t.Record(id)
			return rec.Kind == KindBucket && t.n.FreeDownloads(rec.Name, rec.Where)
		}
	}
	return b
}
