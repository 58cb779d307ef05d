package bucket

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/twin"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Lease enforces a single writer on object stores without conditional writes. It is weaker than fencing: it assumes
// that clocks run at about the same rate and that abandoned requests do not arrive much later. A late write from a
// suspended machine can corrupt the store.
type Lease struct {
	// Duration is how long an unresponsive writer keeps the lease; 0 means DefaultLeaseDuration. The writer renews it
	// four times in that period.
	Duration time.Duration
}

// DefaultLeaseDuration is the default of Lease.Duration.
const DefaultLeaseDuration = time.Minute

// leasedStore wraps an object store whose lease this process holds. It emulates conditions with a Stat before the
// write, and never writes under an expired lease.
type leasedStore struct {
	object.Store
	client   *bucketClient
	duration time.Duration
	ownerID  []byte // random prefix of the lease object
	previous []byte // the lease that takeLease found, or nil

	used atomic.Bool // something was written or deleted since the last heartbeat

	stop context.CancelFunc
	done sync.WaitGroup

	mu        sync.Mutex
	renewals  uint64    // guarded by mu
	renewedAt time.Time // when the last renewal that succeeded began; guarded by mu
	lostErr   error     // set once the lease is lost or released; guarded by mu
}

var _ object.Store = (*leasedStore)(nil)

// takeLease acquires the lease, after waiting for an existing one to expire. It returns fsapi.Busy if the holder renews it.
func takeLease(ctx context.Context, r *bucketClient, o *Options) (*leasedStore, error) {
	l := &leasedStore{Store: o.Objects, client: r, duration: o.Lease.Duration}
	if l.duration == 0 {
		l.duration = DefaultLeaseDuration
	}
	id := r.newSalt()
	l.ownerID = id[:]
	var err error
	if l.previous, err = l.read(ctx, keyLease); err != nil {
		return nil, err
	}
	if l.previous != nil {
		if err := l.awaitExpiry(ctx); err != nil {
			return nil, err
		}
	}
	// If two processes race, one overwrites the other, whose second renewal then fails.
	if err := l.renew(ctx); err != nil {
		return nil, err
	}
	if err := l.sleep(ctx, l.duration/4); err != nil {
		return nil, err
	}
	if err := l.renew(ctx); err != nil {
		return nil, err
	}
	ctx, l.stop = context.WithCancel(context.Background())
	l.done.Go(func() { l.heartbeat(ctx) })
	return l, nil
}

// awaitExpiry waits 1.25 lease durations, and returns fsapi.Busy if the lease or the heartbeat has changed meanwhile.
func (l *leasedStore) awaitExpiry(ctx context.Context) error {
	beatBefore, err := l.read(ctx, keyHeartbeat)
	if err != nil {
		return err
	}
	if err := l.sleep(ctx, l.duration+l.duration/4); err != nil {
		return err
	}
	beat, err := l.read(ctx, keyHeartbeat)
	if err != nil {
		return err
	}
	now, err := l.read(ctx, keyLease)
	if err != nil {
		return err
	}
	if now != nil && (!bytes.Equal(now, l.previous) || !bytes.Equal(beat, beatBefore)) {
		return l.errHeld()
	}
	return nil
}

func (l *leasedStore) errHeld() error {
	return fsapi.Errorf(fsapi.Busy, "kv: %s is served by another machine, which renews its lease: stop it first", l.Info().URL)
}

func (l *leasedStore) sleep(ctx context.Context, d time.Duration) error {
	if clock.Sleep(ctx, l.client.clock, d) != nil {
		return fsapi.Errorf(fsapi.Interrupted, "kv: waiting for the lease of %s: %w", l.Info().URL, context.Cause(ctx))
	}
	return nil
}

// read returns the lease or the heartbeat, or nil if there is none.
func (l *leasedStore) read(ctx context.Context, key string) ([]byte, error) {
	b, _, err := object.ReadAll(ctx, l.Store, key, 0, 4<<10)
	if errors.Is(err, fsapi.NotExist) {
		return nil, nil
	}
	if errors.Is(err, fsapi.Corrupt) { // it expires like that of an unknown holder
		return []byte{}, nil
	}
	return b, err
}

// renew rewrites the lease. If another process has it, the first renewal returns fsapi.Busy, and later ones fsapi.Fenced.
func (l *leasedStore) renew(ctx context.Context) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.lostErr != nil {
		return l.lostErr
	}
	began := l.client.clock.Now()
	current, err := l.read(ctx, keyLease)
	if err != nil {
		return err
	}
	// Only a lease that has expired may be replaced. Another may have been written since the last read, or that read
	// may have missed it: a versioned Ceph bucket can answer 404 for an object that is being replaced.
	if l.renewals == 0 && current != nil && !bytes.Equal(current, l.previous) {
		return l.errHeld()
	}
	if l.renewals > 0 && !bytes.HasPrefix(current, l.ownerID) {
		l.lostErr = fsapi.Errorf(fsapi.Fenced, "kv: %s: another machine has taken the lease: this process refuses every further write", l.Info().URL)
		return l.lostErr
	}
	l.renewals++
	if _, err := object.PutBytes(ctx, l.Store, keyLease, binary.LittleEndian.AppendUint64(bytes.Clone(l.ownerID), l.renewals), object.Condition{}); err != nil {
		return err
	}
	l.renewedAt = began
	return nil
}

// idleRenewal is the pause between the renewals of an idle writer, by which it learns that it has lost the lease.
const idleRenewal = time.Hour

// heartbeat renews the lease while it is used. A renewal takes a read, and providers cap those, so an idle writer only
// replaces keyHeartbeat. That keeps others out but grants nothing: the next write renews the lease first.
func (l *leasedStore) heartbeat(ctx context.Context) {
	for clock.Sleep(ctx, l.client.clock, l.duration/4) == nil {
		l.mu.Lock()
		idle := !l.used.Swap(false) && l.lostErr == nil && l.client.clock.Now().Sub(l.renewedAt) < idleRenewal
		l.mu.Unlock()
		if idle {
			beat := l.client.newSalt()
			_, _ = object.PutBytes(ctx, l.Store, keyHeartbeat, beat[:], object.Condition{}) // the next one follows soon
		} else if err := l.renew(ctx); errors.Is(err, fsapi.Fenced) {
			return
		}
	}
}

// ensureFresh renews the lease unless at least half of its duration remains.
func (l *leasedStore) ensureFresh(ctx context.Context) error {
	l.used.Store(true)
	l.mu.Lock()
	fresh := l.lostErr == nil && l.client.clock.Now().Sub(l.renewedAt) < l.duration/2
	l.mu.Unlock()
	if fresh {
		return nil
	}
	return l.renew(ctx)
}

// Put implements object.Store.
func (l *leasedStore) Put(ctx context.Context, key string, body io.ReaderAt, size int64, cond object.Condition) (object.Version, error) {
	if err := l.ensureFresh(ctx); err != nil {
		return "", err
	}
	if cond != (object.Condition{}) {
		v, err := twin.Version(ctx, l.Store, key)
		if err != nil {
			return "", err
		}
		if v != cond.Version() {
			return "", fsapi.Errorf(fsapi.Precondition, "%s: put %s: the object has version %q", l.Info().URL, key, v)
		}
	}
	// Abandon the request before the lease can expire.
	ctx, cancel := context.WithTimeout(ctx, l.duration/2)
	defer cancel()
	return l.Store.Put(ctx, key, body, size, object.Condition{})
}

// Delete implements object.Store.
func (l *leasedStore) Delete(ctx context.Context, keys ...string) error {
	if err := l.ensureFresh(ctx); err != nil {
		return err
	}
	return l.Store.Delete(ctx, keys...)
}

// release ends the lease, so that the next writer need not wait.
func (l *leasedStore) release() error {
	l.stop()
	l.done.Wait()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.lostErr != nil {
		return nil
	}
	l.lostErr = fsapi.Errorf(fsapi.Closed, "kv: the engine is closed")
	ctx, cancel := context.WithTimeout(context.Background(), l.duration/4)
	defer cancel()
	current, err := l.read(ctx, keyLease)
	if err == nil && bytes.HasPrefix(current, l.ownerID) {
		err = l.Store.Delete(ctx, keyLease, keyHeartbeat)
	}
	if err != nil {
		return fmt.Errorf("release the lease: %w", err)
	}
	return nil
}
