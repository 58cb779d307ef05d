package agent

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/rollback"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

// The keyring in the Raft log is usually the newest. It can be stale after 'strake cluster recover' on a voter
// whose log was behind, or if an earlier release added voters to a recovered store, which still had the lost
// cluster's record. This file repairs it from newer copies, so that no key is lost.

// currentKeyring returns the keyring for a new term: logged, merged with any newer copy. file is the node's
// keyring file, or nil. onlyVoter is the node's name if it is the only voter, and otherwise "". Only a sole voter
// also reads the copies on its drives, since that would delay a failover.
func currentKeyring(ctx context.Context, n *datadir.Node, m *meta.Store, logged, file []byte, onlyVoter string) (current []byte, err error) {
	if current, err = mergeNewer(ctx, n, m, logged, file); err != nil || onlyVoter == "" {
		return current, err
	}
	recs, err := m.Drives(ctx)
	if err != nil {
		return nil, err
	}
	ledger, err := rollback.OpenLedger(ctx, m)
	if err != nil {
		return nil, err
	}
	// A drive that a recovery missed may have the keyring of another history.
	recs = slices.DeleteFunc(recs, func(rec meta.DriveRecord) bool {
		r := ledger.Record(rec.ID)
		return r.Preserved() || r.Fork.Stamp != 0
	})
	found := make(chan []byte, 1)
	go func() { found <- keyringOnDrives(ctx, n, recs, onlyVoter) }()
	select {
	case data := <-found:
		merged, err := mergeNewer(ctx, n, m, current, data)
		if err == nil {
			return merged, nil
		}
		n.Log.Warn("a drive has a newer keyring that cannot be used", "err", err)
	case <-n.Clock.After(drives.OpenTimeout): // a disk hangs
	case <-ctx.Done():
	}
	return current, nil
}

// keyringOnDrives returns the newest keyring on the drives of a node; nil if none is readable.
func keyringOnDrives(ctx context.Context, n *datadir.Node, recs []meta.DriveRecord, self string) []byte {
	var open []drive.Drive
	for _, rec := range recs {
		if node, path, ok := drives.SplitNodePath(rec.Where); ok && node == self {
			rec.Kind, rec.Where = drives.KindDir, path
		}
		if rec.Kind != drives.KindDir || drives.WantedState(rec) == drive.Retired {
			continue
		}
		if d, err := dir.Open(dir.Options{FS: n.FS, Path: rec.Where, Expect: rec.ID, Name: rec.Name, ReadOnly: true}); err == nil {
			defer func() { _ = d.Close() }() // nothing was written
			open = append(open, d)
		}
	}
	copies, _ := checkpoint.Keyrings(ctx, open) // the store reports failed drives when it opens them
	return keyring.Newest(copies)
}

// mergeNewer returns logged, merged with other if that has a higher generation. Before merging, it saves a copy
// of logged, which may not open with the current password.
func mergeNewer(ctx context.Context, n *datadir.Node, m *meta.Store, logged, other []byte) ([]byte, error) {
	have, _ := keyring.Generation(logged) // 0 if it is damaged
	offered, _ := keyring.Generation(other)
	if offered <= have {
		return logged, nil
	}
	keks, err := n.KEKs(func(w keyring.Wrapper) keyring.Wrapper { return w })
	if err != nil {
		return nil, err
	}
	newer, err := keyring.ParseWith(ctx, other, keks...)
	if err != nil {
		return nil, err
	}
	defer func() { _ = newer.Close() }() // it only wipes
	if _, err := member.OpenTable(ctx, m, newer.StoreKey(), n.Clock); err != nil {
		return nil, fsapi.Wrap(fsapi.KindOf(err), err, "check that the newer keyring belongs to this store")
	}
	n.Log.Warn("the keyring in the metadata is out of date: repairing it", "generation", have, "newer", offered)
	if err := datadir.SetKeyringAside(n, logged); err != nil {
		return nil, err
	}
	older, err := newer.OpenCopy(ctx, logged, keks...)
	if errors.Is(err, fsapi.IO) || errors.Is(err, fsapi.TimedOut) { // a key service may answer later
		return nil, err
	}
	if err != nil {
		return other, nil
	}
	merged, err := keyring.Merge(older, newer)
	if err != nil {
		return nil, errors.Join(err, older.Close())
	}
	return merged.Bytes(), errors.Join(older.Close(), merged.Close())
}
