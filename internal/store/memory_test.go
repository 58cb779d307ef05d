package store

import (
	"testing"

	"github.com/strakefs/strake/internal/core/config"
)

func TestImagesIn(t *testing.T) {
	for _, c := range []struct {
		limit config.Size
		want  int
	}{{0, 2}, {256 << 20, 2}, {768 << 20, 2}, {12 << 30, 32}} {
		cfg := config.Default()
		cfg.Memory.Limit = c.limit
		if n := segmentBuffers(&cfg); n != c.want {
			t.Errorf("%d segments at a time in %v, want %d", n, c.limit, c.want)
		}
	}
}
