package webdav

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/keymutex"
)

// Limits and maintenance intervals of the lock table.
const (
	defaultTimeout = time.Hour
	maxTimeout     = 24 * time.Hour
	maxLocks       = 10_000
	expireEvery    = time.Second
	maintainEvery  = 5 * time.Second
)

// key is a path in a volume, without symlinks.
type key struct{ volume, path string }

// parent returns the key of k's directory. ok is false for the root.
func (k key) parent() (up key, ok bool) {
	if k.path == "" {
		return k, false
	}
	return key{k.volume, parentOf(k.path)}, true
}

// within reports whether k is o or a descendant of o.
func (k key) within(o key) bool {
	return k.volume == o.volume && (k.path == o.path || strings.HasPrefix(k.path, o.path+"/"))
}

// lock is a write lock. Only timeout, expires, stored and removed change; lockTable.mu guards them.
type lock struct {
	key    key
	token  string
	deep   bool // Depth: infinity
	shared bool
	owner  *element // the client's owner element, or nil
	href   string   // the lock root
	holder
	principal *access.Principal // of the holder

	timeout time.Duration
	expires time.Time
	stored  bool // a record may exist
	removed bool
	unwatch func() // stops watching the credential for revocation
}

// lockTable implements the parts of WebDAV locking that the volume's lock service lacks: tokens, timeouts, and
// locks on collections and unmapped URLs. Two unexpired locks cover the same path only if both are shared. It
// is safe for concurrent use.
type lockTable struct {
	o      *Options
	paths  keymutex.Mutex // held while the fileLock of a path or the record of a token changes; taken before mu
	owners atomic.Uint64  // the last owner ID assigned to a fileLock
	watch  lockWatch

	mu     sync.Mutex
	byKey  map[key][]*lock   // guarded by mu
	held   map[key]*fileLock // guarded by mu
	count  int               // of locks; guarded by mu
	closed bool              // guarded by mu
}

func newLockTable(o *Options) *lockTable {
	return &lockTable{
		o: o, byKey: map[key][]*lock{}, held: map[key]*fileLock{},
		watch: lockWatch{replaced: make(chan key, maxReplaced), stops: map[string]func(){}},
	}
}

// expire periodically removes expired locks until ctx is done.
func (t *lockTable) expire(ctx context.Context) {
	for clock.Sleep(ctx, clock.Aligned(t.o.Clock), expireEvery) == nil {
		_, _ = t.remove(ctx, func(*lock) bool { return false }) // restore discards an expired record that is left behind
	}
}

// maintain periodically calls lockFile for each locked path until ctx is done, because other doors may replace
// the files.
func (t *lockTable) maintain(ctx context.Context) {
	defer t.watch.reset()
	for pause := maintainEvery / 32; ; pause = min(2*pause, maintainEvery) { // other metadata groups may still be starting
		t.watch.reset() // lockFile watches those that are still locked
		t.mu.Lock()
		keys := slices.Collect(maps.Keys(t.byKey))
		t.mu.Unlock()
		for _, k := range keys {
			_ = t.lockFile(ctx, k, false) // the next round tries again
		}
		if clock.Sleep(ctx, t.o.Clock, pause) != nil {
			return
		}
	}
}

// close unlocks all files, and leaves the records to the next server.
func (t *lockTable) close() {
	t.mu.Lock()
	t.closed = true
	t.mu.Unlock()
	ctx, released := context.WithTimeout(context.Background(), 2*time.Second) // a metadata group that is down must not delay the stop
	go func() {
		defer released()
		_, _ = t.remove(ctx, func(*lock) bool { return true }) // which stores nothing now
	}()
	<-ctx.Done()
}

// remove removes all expired locks and those for which gone returns true, and returns their number. An error
// means that a record could not be deleted, so that a restart may restore the lock.
func (t *lockTable) remove(ctx context.Context, gone func(*lock) bool) (n int, err error) {
	ctx, now := context.WithoutCancel(ctx), t.o.Clock.Now()
	var removed []*lock
	t.mu.Lock()
	for k, list := range t.byKey {
		t.byKey[k] = slices.DeleteFunc(list, func(l *lock) bool {
			if l.removed = !now.Before(l.expires) || gone(l); l.removed {
				removed = append(removed, l)
			}
			return l.removed
		})
		if len(t.byKey[k]) == 0 {
			delete(t.byKey, k)
		}
	}
	t.count -= len(removed)
	t.mu.Unlock()
	for _, l := range removed {
		err = cmp.Or(t.store(ctx, l), err) // first, or a failover could restore it over the next holder's lock
		_ = t.lockFile(ctx, l.key, false)  // can fail only for remaining locks, which maintain retries
		l.unwatch()
	}
	return len(removed), err
}

// release removes the locks in a tree that has been deleted or moved.
func (t *lockTable) release(ctx context.Context, tree key) {
	_, _ = t.remove(ctx, func(l *lock) bool { return l.key.within(tree) }) // the sync of the directory reports a failure
}

// coveringLocked returns the unexpired locks on k and the depth-infinity locks on its ancestors. REQUIRES mu.
func (t *lockTable) coveringLocked(k key) (list []*lock) {
	now := t.o.Clock.Now()
	for at, ok := k, true; ok; at, ok = at.parent() {
		for _, l := range t.byKey[at] {
			if (l.deep || at == k) && now.Before(l.expires) {
				list = append(list, l)
			}
		}
	}
	return list
}

// covering returns copies of the locks that cover k.
func (t *lockTable) covering(k key) []lock {
	t.mu.Lock()
	defer t.mu.Unlock()
	var list []lock
	for _, l := range t.coveringLocked(k) {
		list = append(list, *l)
	}
	return list
}

// covers reports whether the lock with the given token covers k.
func (t *lockTable) covers(k key, token string) bool {
	return slices.ContainsFunc(t.covering(k), func(l lock) bool { return l.token == token })
}

// lockedDescendants returns the lock roots strictly below tree.
func (t *lockTable) lockedDescendants(tree key) (list []key) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for k := range t.byKey {
		if k != tree && k.within(tree) {
			list = append(list, k)
		}
	}
	return list
}

// conflict returns a lock that conflicts with l, or nil. REQUIRES mu.
func (t *lockTable) conflict(l *lock) *lock {
	refuses := func(o *lock) bool { return !o.shared || !l.shared }
	for _, o := range t.coveringLocked(l.key) {
		if refuses(o) {
			return o
		}
	}
	if !l.deep {
		return nil
	}
	now := t.o.Clock.Now()
	for k, list := range t.byKey {
		for _, o := range list {
			if k.within(l.key) && refuses(o) && now.Before(o.expires) {
				return o
			}
		}
	}
	return nil
}

// add inserts l, and arranges for its removal when the holder loses the permission to write its path.
func (t *lockTable) add(l *lock) error {
	held, done := t.o.Access.HoldWhile(context.Background(), l.principal, func(ctx context.Context, _ *access.Grant) error {
		fs, err := t.view(l)
		if err != nil {
			return err
		}
		return fs.May(ctx, l.key.path, strings.HasSuffix(l.href, "/"), access.PutObject)
	})
	l.unwatch = done
	if err := t.insert(l); err != nil {
		done()
		return err
	}
	context.AfterFunc(held, func() {
		if access.Revoked(held) != nil {
			_, _ = t.remove(held, func(o *lock) bool { return o == l }) // restore checks the credential, too
		}
	})
	return nil
}

func (t *lockTable) insert(l *lock) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch o := t.conflict(l); {
	case t.closed:
		return fsapi.Errorf(fsapi.Closed, "the server is stopping")
	case o != nil:
		return &statusError{status: http.StatusLocked, cond: "no-conflicting-lock", href: o.href, err: fsapi.WouldBlock}
	case t.count >= maxLocks:
		return refuse(http.StatusServiceUnavailable, "there are %d locks already: try again later", maxLocks)
	}
	t.byKey[l.key] = append(t.byKey[l.key], l)
	t.count++
	return nil
}

// acquire grants and persists a new lock, and returns a copy. It fails if a lock of any door conflicts.
func (t *lockTable) acquire(ctx context.Context, l *lock) (lock, error) {
	l.token, l.expires = "urn:uuid:"+uuid(), t.o.Clock.Now().Add(l.timeout)
	granted := *l
	if err := t.add(l); err != nil {
		return granted, err
	}
	err := t.lockFile(ctx, l.key, true)
	if err == nil {
		err = t.store(ctx, l)
	}
	if err != nil {
		_, _ = t.remove(ctx, func(o *lock) bool { return o == l })
	}
	return granted, err
}

// refresh restarts a lock's timeout, persists it and returns a copy. A timeout of 0 keeps the previous value.
// It returns nil if the named holder has no lock with that token that covers k.
func (t *lockTable) refresh(ctx context.Context, k key, token, who string, timeout time.Duration) (*lock, error) {
	t.mu.Lock()
	for _, l := range t.coveringLocked(k) {
		if l.token == token && l.Who == who {
			l.timeout = cmp.Or(timeout, l.timeout)
			l.expires = t.o.Clock.Now().Add(l.timeout)
			c := *l
			t.mu.Unlock()
			return &c, t.store(ctx, l)
		}
	}
	t.mu.Unlock()
	return nil, nil // no such lock
}

// list describes the locks for 'strake lock list'.
func (t *lockTable) list() (list []api.Lock) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for k, locks := range t.byKey {
		for _, l := range locks {
			x := api.Lock{Volume: k.volume, Path: cmp.Or(k.path, "/"), Type: "write", End: -1, Door: doorName, Client: l.Name, Expires: l.expires}
			if l.shared {
				x.Type = "read"
			}
			list = append(list, x)
		}
	}
	return list
}

func uuid() string {
	var b [16]byte
	rand.Read(b[:])
	b[6], b[8] = b[6]&0x0f|0x40, b[8]&0x3f|0x80 // version 4 (RFC 9562, 5.4)
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}
