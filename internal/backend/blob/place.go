package blob

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/erasure"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// chosen is a copy with the drives it is to be written to.
type chosen struct {
	spec   policy.Copy
	drives []drive.Drive
}

// place picks the drives of the first wanted copy that can be placed: the
// others follow later. Where none can, the error says what each lacks. near is Wish.Near.
func (s *Store) place(ctx context.Context, want []policy.Copy, size int64, bad []fsapi.DriveID, near string) (chosen, error) {
	var errs []error
	for _, c := range want {
		ds, err := s.o.Drives.Place(ctx, Wish{Tier: c.Tier, N: c.Width(), Min: c.Need(), Size: driveBytes(c, size), Avoid: bad, Near: near, Busy: s.inbound.now()})
		if err == nil {
			if apart := s.apart(c); countNodes(ds) < apart {
				err = fsapi.Errorf(fsapi.NoDevice, "a segment must be on %d nodes, and drives of tier %s have room on %d: bring back unreachable nodes, or add drives", apart, c.Tier, countNodes(ds))
			}
		}
		if err == nil {
			return chosen{c, ds}, nil
		}
		errs = append(errs, err)
		if s.o.NoRoom != nil && errors.Is(err, fsapi.NoSpace) {
			s.o.NoRoom(c.Tier)
		}
	}
	return chosen{}, fsapi.Wrap(fsapi.KindOf(errs[0]), errors.Join(errs...), "place a segment")
}

// apart is on how many nodes a copy must be before it counts as written.
func (s *Store) apart(c policy.Copy) int {
	if s.o.Apart == nil {
		return 0
	}
	return min(s.o.Apart(c.Tier), c.Width())
}

// countNodes is on how many nodes drives are.
func countNodes(list []drive.Drive) int {
	seen := map[string]bool{}
	for _, d := range list {
		seen[d.Info().Node] = true
	}
	return len(seen)
}

// driveBytes is about what a segment of size bytes takes on each drive of a
// copy.
func driveBytes(c policy.Copy, size int64) int64 {
	if c.K == 0 {
		return size
	}
	return erasure.For(c.K, c.M, max(size, 1)).BlobSize(0)
}
