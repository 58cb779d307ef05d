package datadir

import (
	"context"
	"errors"
	"time"

	"github.com/strakefs/strake/internal/backend/kv/bucket"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A server uploads its changes within five seconds, and by default renews the writer lock as often.
const (
	writerWatch = 12 * time.Second
	writerPoll  = 2 * time.Second
)

// WriterActive watches the store's bucket for some seconds, and reports whether a server has changed the metadata or renewed
// the writer lock. It misses an idle server without that lock, and returns false if the bucket cannot be read.
func (n *Node) WriterActive(ctx context.Context) bool {
	journal, err := n.SharedPart(ctx, BucketMeta)
	if err != nil {
		return false
	}
	defer func() { _ = journal.Close() }() // nothing was written
	lock, err := n.SharedPart(ctx, writerLockPart)
	if err != nil {
		return false
	}
	defer func() { _ = lock.Close() }() // likewise
	var end string
	var version object.Version
	for waited := time.Duration(0); ; waited += writerPoll {
		next, err := bucket.JournalEnd(ctx, journal, end)
		held, lockErr := lock.Stat(ctx, writerLockKey)
		if err != nil || lockErr != nil && !errors.Is(lockErr, fsapi.NotExist) {
			return false
		}
		if waited > 0 && (next != end || held.Version != version) {
			return true
		}
		end, version = next, held.Version
		if waited >= writerWatch || clock.Sleep(ctx, n.Clock, writerPoll) != nil {
			return false
		}
	}
}
