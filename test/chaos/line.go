package chaos

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
)

// line is a network link that concurrent uploads share evenly. Safe for concurrent use.
type line struct {
	rate    atomic.Int64 // bytes per second
	uploads atomic.Int64 // in progress
}

// carry blocks while n bytes pass, or until ctx ends. A nil line takes no time.
func (l *line) carry(ctx context.Context, n int) {
	if l == nil {
		return
	}
	l.uploads.Add(1)
	defer l.uploads.Add(-1)
	const packet = 4 << 10
	for ; n > 0 && ctx.Err() == nil; n -= packet {
		share := l.rate.Load() / l.uploads.Load()
		_ = clock.Sleep(ctx, clock.Real, time.Duration(min(n, packet))*time.Second/time.Duration(max(share, 1))) // the loop checks ctx
	}
}
