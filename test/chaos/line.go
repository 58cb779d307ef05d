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

// lineDeadline is the timeout of calls over a line. Uploads to a real bucket get hours, too.
const lineDeadline = time.Hour

const packetBytes = 4 << 10

// carry blocks while n bytes pass, or until ctx ends. A nil line takes no time.
func (l *line) carry(ctx context.Context, n int) {
	if l == nil {
		return
	}
	l.uploads.Add(1)
	defer l.uploads.Add(-1)
	for ; n > 0 && ctx.Err() == nil; n -= packetBytes {
		share := l.rate.Load() / l.uploads.Load()
		_ = clock.Sleep(ctx, clock.Real, time.Duration(min(n, packetBytes))*time.Second/time.Duration(max(share, 1))) // the loop checks ctx
	}
}
