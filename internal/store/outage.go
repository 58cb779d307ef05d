package store

import (
	"cmp"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs/local"
)

// newOutages returns the state that the volumes of n share to wait for unavailable storage.
func newOutages(n *Store) *local.Outages {
	return &local.Outages{ReadWait: n.Config.Read.OutageWait, Probe: func() { n.Drives.ProbeSoon() }, SyncBlocked: func(copies []policy.Copy, ackRemote bool) error {
		err := n.Drives.Set.Outage(copies...)
		for i, c := range copies {
			if ackRemote && n.Drives.CheckRemoteAck(copies[i:i+1]) == nil {
				err = cmp.Or(err, n.Drives.Set.Outage(c))
			}
		}
		if err == nil && n.SharedEngine != nil {
			if cause := n.SharedEngine.Outage(); cause != nil {
				err = fsapi.Codef(fsapi.IO, fsapi.CodeOutage, "the metadata cannot be stored: %v", cause)
			}
		}
		return err
	}}
}
