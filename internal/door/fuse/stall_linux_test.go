package fuse

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

func TestStallDelaysOnlyOneSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &pageWriter{r: &raw{}}
		stuck := func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		}
		p.beginWrite()
		start := time.Now()
		for range 3 {
			if err := p.unlessStalled(t.Context(), stallTimeout, stuck); !errors.Is(err, fsapi.TimedOut) {
				t.Errorf("during the stall: %v", err)
			}
		}
		if took := time.Since(start); took != stallTimeout {
			t.Errorf("three calls took %v", took)
		}
		p.endWrite()
		p.beginWrite()
		if err := p.unlessStalled(t.Context(), stallTimeout, func(context.Context) error { return nil }); err != nil {
			t.Errorf("after the stall: %v", err)
		}
	})
}
