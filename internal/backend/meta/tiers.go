package meta

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/policy"
)

// maxTierPolicies limits the policies that UsesTier reads.
const maxTierPolicies = 1 << 14

// UsesTier reports whether the policy of any volume, directory or file wants a copy on a tier. It errs towards true if
// there are too many policies to check.
func (s *Store) UsesTier(ctx context.Context, tier string) (used bool, err error) {
	err = s.engine.View(ctx, func(r kv.Reader) error {
		seen := 0
		visit := func(p policy.Policy, err error) (more bool, _ error) {
			seen++
			used = seen > maxTierPolicies || slices.ContainsFunc(p.Copies, func(c policy.Copy) bool { return c.Tier == tier })
			return !used && err == nil, err
		}
		err := scanVolumes(r, func(v volumeRecord) (bool, error) {
			return visit(v.Policy.Or(policy.Default()), nil)
		})
		if used || err != nil {
			return err
		}
		return scanPrefix(r, []byte{tabPolicy}, func(k, val []byte) (bool, error) {
			return visit(decodePolicy(k, val))
		})
	})
	return used, err
}
