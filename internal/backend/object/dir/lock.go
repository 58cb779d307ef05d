package dir

import (
	"context"
	"errors"
	"path"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/osfs"
)

// lockWait is the maximum interval for polling a lock that another process holds. osfs has no blocking lock.
const lockWait = 50 * time.Millisecond

// lock excludes other calls and processes from replacing objects. held is false if the mount has no locks; then
// only the calls of this process are excluded.
func (b *bucket) lock(ctx context.Context) (unlock func(), held bool, err error) {
	b.mu.Lock()
	for wait := time.Millisecond; ; wait = min(2*wait, lockWait) {
		l, err := b.fs.Lock(path.Join(b.root, lockFile))
		switch {
		case err == nil:
			return func() {
				l.Close() // nothing is written to it
				b.mu.Unlock()
			}, true, nil
		case osfs.Lockless(err):
			return b.mu.Unlock, false, nil
		case !errors.Is(err, syscall.EWOULDBLOCK):
			b.mu.Unlock()
			return nil, false, classify(err, "lock")
		}
		if err := clock.Sleep(ctx, clock.Real, wait); err != nil {
			b.mu.Unlock()
			return nil, false, err
		}
	}
}
