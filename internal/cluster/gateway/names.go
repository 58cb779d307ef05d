package gateway

import (
	"context"
	"errors"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
)

var _ access.NameOwners = (*Volumes)(nil)

// nameCheck records that no directory hid a volume. No door can make such a directory while the volume has its name, so
// the result holds until the catalog changes.
type nameCheck struct {
	of *volume
	at time.Time
}

// nameCheckAge bounds the use of a nameCheck all the same, as a restore may bring a directory back.
const nameCheckAge = 5 * time.Second

// OwnsName implements access.NameOwners, so that requests for a bucket of a further group cost the first group nothing.
func (vs *Volumes) OwnsName(ctx context.Context, name string) bool {
	vs.mu.RLock()
	v, home := vs.byName[name], vs.byName[vs.home]
	vs.mu.RUnlock()
	if v == nil || home == nil {
		return false
	}
	check := nameCheck{v.now.Load(), time.Now()}
	if check.of.Group == 0 || string(check.of.Name) != name {
		return false
	}
	if last := v.named.Load(); last != nil && last.of == check.of && check.at.Sub(last.at) < nameCheckAge {
		return true
	}
	_, err := home.served.Lookup(ctx, fsapi.Root, fsapi.RootIno, name)
	if !errors.Is(err, fsapi.NotExist) {
		return false
	}
	v.named.Store(&check)
	return true
}
