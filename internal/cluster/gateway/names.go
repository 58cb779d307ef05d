package gateway

import (
	"context"
	"errors"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
)

var _ access.NameOwners = (*Volumes)(nil)

// nameCheck caches that a volume is not shadowed by a directory of the same name in the root of the default
// volume. No door can create such a directory while the volume has that name, so the result is valid until the
// catalog changes.
type nameCheck struct {
	of *volume
	at time.Time
}

// nameCheckAge expires a nameCheck anyway, because a restore may bring such a directory back.
const nameCheckAge = 5 * time.Second

// OwnsName implements access.NameOwners, so that requests for a bucket of a further group cost the first group nothing.
func (vs *Volumes) OwnsName(ctx context.Context, name string) bool {
	vs.mu.RLock()
	v, defaultVolume := vs.byName[name], vs.byName[vs.defaultName]
	vs.mu.RUnlock()
	if v == nil || defaultVolume == nil {
		return false
	}
	check := nameCheck{v.now.Load(), time.Now()}
	if check.of.Group == 0 || string(check.of.Name) != name {
		return false
	}
	if last := v.named.Load(); last != nil && last.of == check.of && check.at.Sub(last.at) < nameCheckAge {
		return true
	}
	_, err := defaultVolume.served.Lookup(ctx, fsapi.Root, fsapi.RootIno, name)
	if !errors.Is(err, fsapi.NotExist) {
		return false
	}
	v.named.Store(&check)
	return true
}
