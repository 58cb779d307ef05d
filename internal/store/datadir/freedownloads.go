package datadir

import (
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/store/billing"
)

// FreeDownloads is billing.FreeDownloads for the bucket drive of a name at the URL where, with the configured prices.
func (n *Node) FreeDownloads(name, where string) bool {
	return billing.FreeDownloads(&api.BucketUse{Bucket: n.Meter.BucketOf(where), Drives: []string{name}}, n.Config.Prices)
}
