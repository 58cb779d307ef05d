package damage

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

type unreadableMeta struct{ Meta }

func (unreadableMeta) SegmentState(context.Context, fsapi.SegmentID) (*meta.SegmentState, int64, error) {
	return nil, 0, fsapi.IO
}

func TestSegmentsReportsReadErrors(t *testing.T) {
	r := New(Options{Meta: unreadableMeta{}, MemoryOnly: true, Clock: clock.Real, Log: slog.New(slog.DiscardHandler)})
	r.Add(t.Context(), fsapi.SegmentID{1}, 1, ByScrub, fsapi.Corrupt)
	if list, err := r.Segments(t.Context()); !errors.Is(err, fsapi.IO) {
		t.Errorf("got %v, %v", list, err)
	}
}
