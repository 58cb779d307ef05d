package store

import (
	"cmp"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/vfs/local"
)

// newOutages returns the state that the volumes of n share to wait for unavailable storage.
func newOutages(n *Store) *local.Outages {
	return &local.Outages{
		ReadWait:    n.Config.Read.OutageWait,
		LogInterval: n.logInterval(),
		LogInBucket: n.Config.Engine.Bucket(),
		Probe:       func() { n.Drives.ProbeSoon() },
		ReadBlocked: func() error { return drives.ReadsHang(n.Drives) },
		SyncBlocked: func(copies []policy.Copy, ackRemote bool) error { return syncBlocked(n, copies, ackRemote) },
	}
}

// syncBlocked returns the outage for which an fsync of data with these copies would have to wait, or nil. An
// fsync needs one writable copy, the copies in buckets if ackRemote is set, and the metadata engine.
func syncBlocked(n *Store, copies []policy.Copy, ackRemote bool) error {
	first := blob.AckCopies(copies)
	err := cmp.Or(n.Drives.Set.Outage(first...), drives.WritesHang(n.Drives, first...))
	for i, c := range copies {
		if ackRemote && n.Drives.CheckRemoteAck(copies[i:i+1]) == nil {
			err = cmp.Or(err, n.Drives.Set.Outage(c), drives.WritesHang(n.Drives, c))
		}
	}
	if err == nil && n.SharedEngine != nil {
		if cause := n.SharedEngine.Outage(); cause != nil {
			err = fsapi.Codef(fsapi.IO, fsapi.CodeOutage, "the metadata is unreachable: %v", cause)
		}
	}
	return err
}
