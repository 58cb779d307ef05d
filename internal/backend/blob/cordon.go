package blob

import (
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A cordon keeps new data off a node while other nodes can take it. If they cannot, the cordoned node takes a copy: a write
// must not wait or fail, or have too few copies, beside a drive that works (D14).

// SetCordoned sets the function that reports whether a drive works, and is read-only just because its node is cordoned. Call it
// before the set is used.
func (s *DriveSet) SetCordoned(is func(fsapi.DriveID) bool) { s.cordoned = is }

func (s *DriveSet) isCordoned(m *driveEntry) bool {
	return drive.State(m.state.Load()) == drive.ReadOnly && s.cordoned != nil && s.cordoned(m.id)
}

// countCordoned returns how many drives of a tier take segments only with PlacementRequest.UseCordoned.
func (s *DriveSet) countCordoned(tier string) (n int) {
	for _, m := range s.members() {
		if s.isCordoned(m) && m.Info().Tier == tier {
			n++
		}
	}
	return n
}
