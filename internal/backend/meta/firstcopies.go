package meta

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/policy"
)

// FirstCopyTolerance returns the most drives that the first copy of any policy may lose, and the tiers of the first copies that may
// lose one. It reads the policies of all volumes, and as many of directories and files as UsesTier does.
func (s *Store) FirstCopyTolerance(ctx context.Context) (drives int, tiers []string, err error) {
	err = s.engine.View(ctx, func(r kv.Reader) error {
		seen := 0
		visit := func(p policy.Policy, err error) (more bool, _ error) {
			if seen++; len(p.Copies) > 0 && p.Copies[0].FaultTolerance() > 0 {
				if drives = max(drives, p.Copies[0].FaultTolerance()); !slices.Contains(tiers, p.Copies[0].Tier) {
					tiers = append(tiers, p.Copies[0].Tier)
				}
			}
			return err == nil, err
		}
		if err := scanVolumes(r, func(v volumeRecord) (bool, error) { return visit(v.Policy, nil) }); err != nil {
			return err
		}
		return scanPrefix(r, []byte{tabPolicy}, func(k, val []byte) (bool, error) {
			more, err := visit(decodePolicy(k, val))
			return more && seen < maxTierPolicies, err
		})
	})
	return drives, tiers, err
}

// IsPlacementKey reports whether a key holds a storage policy or the record of a drive.
func IsPlacementKey(key []byte) bool {
	return key[0] == tabVolume || key[0] == tabPolicy || key[0] == tabDrive
}
