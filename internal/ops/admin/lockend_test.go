package admin

import (
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
)

func TestLockEndIsTheLaterOfClientAndServer(t *testing.T) {
	e, err := mem.Open(mem.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close()
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	var h snapshotAdmin
	if h.meta, err = meta.Open(t.Context(), e, meta.Options{Clock: clocktest.NewManual(now)}); err != nil {
		t.Fatal(err)
	}
	for client, want := range map[int]int{-10: 1, 10: 10} {
		if got, err := h.lockEnd(now.AddDate(0, 0, client), 24*time.Hour); err != nil || !got.Equal(now.AddDate(0, 0, want)) {
			t.Errorf("the client says day %d: got %v (%v), want day %d", client, got, err, want)
		}
	}
}
