package limit_test

import (
	"testing"

	"github.com/strakefs/strake/internal/backend/drive/limit"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/units"
)

func TestSharedLine(t *testing.T) {
	l := limit.NewLine(clock.Real, limit.DefaultBackgroundShare)
	l.Set(units.Rates{Read: 1, Write: 1 << 20}, units.Timetable{})
	alone := l.Write.Piece()
	if l.ShareWith(5, 3); l.Write.Piece() != alone/4 || l.Read.Piece() == 0 {
		t.Errorf("pieces have %d and %d bytes, want a limit and %d", l.Read.Piece(), l.Write.Piece(), alone/4)
	}
}
