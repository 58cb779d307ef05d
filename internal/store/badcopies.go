package store

import (
	"context"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/damage"
)

// openDamage loads the register of damaged copies.
func (n *Store) openDamage(ctx context.Context) *damage.Register {
	r := damage.New(damage.Options{Meta: n.Meta, MemoryOnly: n.Follower != nil || n.Drives.Guard.ReadOnly(), Clock: n.Clock, Log: n.Log})
	r.Load(ctx)
	return r
}

// noteBadCopy implements blob.Options.OnBadPart. It keeps a part that a read found damaged in the register
// until it is repaired.
func (n *Store) noteBadCopy(b blob.BadPart) {
	n.Log.Error("a stored replica is bad", "segment", b.Segment, "drive", b.Drive, "repaired", b.Repaired, "err", b.Err)
	ctx := context.Background() // the register bounds its writes
	if !b.Repaired {
		n.Damage.Add(ctx, b.Segment, b.Drive, damage.ByRead, b.Err)
		return
	}
	n.Damage.Clear(ctx, b.Segment, b.Drive)
	n.o.Repaired(n.Drives.Label(b.Drive))
}
