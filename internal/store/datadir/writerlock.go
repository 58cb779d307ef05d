package datadir

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// The writer lock makes servers of one bucket wait for each other, where the later one would take the store over. It is
// advisory: the engine's fencing alone keeps the store consistent.
const (
	writerLockPart = "lock"
	writerLockKey  = "writer"
	// writerLockBeats is how often in one timeout the holder rewrites the lock, and a waiting server reads it.
	writerLockBeats = 12
)

// writerLock is one process's view of the lock object, whose content changes with each renewal.
type writerLock struct {
	store object.Store
	clock clock.Clock
	term  time.Duration
	owner string // the random beginning of this process's contents
}

// LockWriter blocks until no other server holds the writer lock of the store's bucket, or its holder has been silent for
// timeout, which must be positive. It calls waiting once if it must wait. The lock is then renewed until unlock is called.
//
// A bucket that refuses the lock, for example because it is full, is not waited for: opening the store deals with that.
func (n *Node) LockWriter(ctx context.Context, timeout time.Duration, waiting func()) (unlock func(), err error) {
	store, err := n.SharedPart(ctx, writerLockPart)
	if err != nil {
		return nil, err
	}
	l := &writerLock{store: store, clock: n.Clock, term: timeout, owner: rand.Text()}
	contended := false
	err = l.acquire(ctx, sync.OnceFunc(func() { contended = true; waiting() }))
	if err != nil {
		_ = store.Close() // nothing is buffered
		failure := fsapi.FailureOf(err)
		refused := failure == fsapi.FailureFull || failure == fsapi.FailureRefused || errors.Is(err, fsapi.NotSupported)
		if refused && !contended {
			return func() {}, nil
		}
		return nil, fsapi.Wrap(fsapi.KindOf(err), err, "wait for other writers of "+n.Config.Engine.URL)
	}
	// A server that is told to stop holds the lock until it has saved everything.
	renewing, stop := context.WithCancel(context.WithoutCancel(ctx))
	var renewer sync.WaitGroup
	renewer.Go(func() {
		for clock.Sleep(renewing, l.clock, l.term/writerLockBeats) == nil {
			l.ifHeld(func(ctx context.Context, v object.Version) error { return l.write(ctx, object.IfVersion(v)) })
		}
	})
	return func() {
		stop()
		renewer.Wait()
		l.ifHeld(func(ctx context.Context, _ object.Version) error { return store.Delete(ctx, writerLockKey) })
		_ = store.Close()
	}, nil
}

func (l *writerLock) acquire(ctx context.Context, waiting func()) error {
	var seen object.Version
	var seenAt time.Time
	for {
		o, err := l.store.Stat(ctx, writerLockKey)
		switch {
		case errors.Is(err, fsapi.NotExist):
			err = l.write(ctx, object.IfAbsent())
		case err != nil:
		case o.Version != seen: // its holder is alive
			seen, seenAt, err = o.Version, l.clock.Now(), fsapi.Precondition
		case l.clock.Now().Sub(seenAt) < l.term:
			err = fsapi.Precondition
		default: // its holder has died
			err = l.write(ctx, object.IfVersion(seen))
		}
		if !errors.Is(err, fsapi.Precondition) {
			return err
		}
		waiting()
		if err := clock.Sleep(ctx, l.clock, l.term/writerLockBeats); err != nil {
			return err
		}
	}
}

func (l *writerLock) write(ctx context.Context, cond object.Condition) error {
	_, err := object.PutIf(ctx, l.store, writerLockKey, []byte(l.owner+rand.Text()), cond)
	return err
}

// ifHeld calls do if the lock is still this process's. After a failure, the next renewal follows or the lock expires.
func (l *writerLock) ifHeld(do func(context.Context, object.Version) error) {
	ctx, cancel := context.WithTimeout(context.Background(), l.term/4)
	defer cancel()
	content, o, err := object.ReadAll(ctx, l.store, writerLockKey, 0, 4<<10)
	if err == nil && strings.HasPrefix(string(content), l.owner) {
		_ = do(ctx, o.Version)
	}
}
