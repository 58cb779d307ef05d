package s3

import (
	"context"
	"encoding/json"
	"errors"
	"net/url"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Limits of listeners. Each reads the feed by itself, and holds one batch at a time.
const (
	maxListeners     = 256
	maxUserListeners = 64
	defaultPing      = 10 * time.Second
)

// MinIO's actions for listening. A policy need not allow them, but may deny them.
const (
	listenToBucket = "s3:ListenBucketNotification"
	listenToAll    = "s3:ListenNotification"
)

// listenerLimiter limits event listeners, in total and per account. Safe for concurrent use.
type listenerLimiter struct {
	mu        sync.Mutex
	total     int            // guarded by mu
	byAccount map[string]int // guarded by mu
}

func (l *listenerLimiter) acquire(account string) (release func(), err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.total >= maxListeners || l.byAccount[account] >= maxUserListeners {
		return nil, apiErrorf("SlowDown", "At most %d clients may listen for events, and %d of one user: end some, or use a webhook",
			maxListeners, maxUserListeners)
	}
	if l.byAccount == nil {
		l.byAccount = map[string]int{}
	}
	l.total++
	l.byAccount[account]++
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.total--
		if l.byAccount[account]--; l.byAccount[account] == 0 {
			delete(l.byAccount, account)
		}
	}, nil
}

// listener streams events to one client (MinIO's ListenBucketNotification). It sends only keys that the user could list.
type listener struct {
	q         *request
	rule      eventRule
	ping      time.Duration
	keepAlive string   // sent every ping interval
	groups    []uint32 // the metadata groups whose feeds it reads
}

// serveEvents streams the events of one bucket, or of all, until the client disconnects. On any error it aborts the
// connection, so that the client knows that it missed events.
func serveEvents(q *request) error {
	l, err := newListener(q)
	if err != nil {
		return err
	}
	if err := l.authorize(); err != nil {
		return err
	}
	release, err := q.listeners.acquire(q.user.Account())
	if err != nil {
		return err
	}
	defer release()
	ctx, cancel := context.WithCancel(q.ctx)
	var following sync.WaitGroup
	defer following.Wait()
	defer cancel()
	batches, ended := make(chan []objectEvent), make(chan error, len(l.groups))
	for _, group := range l.groups {
		feed := q.opts.feedOf(group, false)
		last, err := feed.Last(ctx)
		if err != nil {
			return err
		}
		following.Go(func() { ended <- l.followFeed(ctx, feed, last+1, batches) })
	}
	ofBuckets, unsubscribe := q.bucketEvents.subscribe(q.bucketName)
	defer unsubscribe()

	q.w.Header().Set("Content-Type", "text/event-stream") // which proxies do not buffer
	q.w.Header().Set("Cache-Control", "no-store")
	q.w.Header().Set("X-Accel-Buffering", "no")
	tick := time.NewTicker(l.ping)
	defer tick.Stop()
	for err = l.send(nil); err == nil; {
		select {
		case list := <-batches:
			err = l.sendEvents(list)
		case e, open := <-ofBuckets:
			err = errBehind
			if open {
				err = l.sendEvents([]objectEvent{e})
			}
		case <-tick.C:
			if err = l.checkFeedCoverage(); err == nil {
				err = l.send([]byte(l.keepAlive))
			}
		case err = <-ended:
		}
	}
	return l.disconnect(err)
}

func newListener(q *request) (*listener, error) {
	l := &listener{
		q: q, rule: eventRule{Events: q.query["events"], Prefix: q.query.Get("prefix"), Suffix: q.query.Get("suffix")},
		ping: defaultPing, keepAlive: " ",
	}
	if text := q.query.Get("ping"); text != "" {
		n, err := strconv.Atoi(text)
		if err != nil || n < 1 {
			return nil, apiErrorf("InvalidArgument", "ping is %q: want a number of seconds", text)
		}
		l.ping, l.keepAlive = time.Duration(min(n, 60))*time.Second, `{"Records":[]}`+"\n"
	}
	subscribes := func(name string) bool { return (&eventRule{Events: l.rule.Events}).matches(name, "") }
	if !slices.ContainsFunc([]string{objectCreated, objectRemoved, markerCreated, bucketCreated, bucketRemoved}, subscribes) {
		return nil, apiErrorf("NotImplemented",
			"Strake supports none of the events %q: listen for s3:ObjectCreated:* or s3:ObjectRemoved:*. 'strake audit' shows reads.", l.rule.Events)
	}
	return l, nil
}

// authorize requires permission to list the keys. The revocationGuard ends the stream if that is revoked.
func (l *listener) authorize() error {
	q, action := l.q, access.ListBucket
	listenAction := listenToBucket
	if q.user.Name == "" {
		return apiErrorf("AccessDenied", "Sign the request to listen for events")
	}
	if q.bucket == nil {
		action, listenAction = "s3:ListAllMyBuckets", listenToAll
	}
	q.query = url.Values{"prefix": {l.rule.Prefix}} // a policy must not mistake this for a listing with a delimiter
	if err := q.authorize(action, ""); err != nil {
		return err
	}
	if err := q.authorizeWith(listenAction, "", nil, true); err != nil {
		return err
	}
	return l.checkFeedCoverage()
}

// checkFeedCoverage chooses the feeds that may carry the requested buckets. Called again, it fails if there are others now.
func (l *listener) checkFeedCoverage() (err error) {
	if l.q.opts.Feed == nil {
		return apiErrorf("NotImplemented", "This server has no feed of changes")
	}
	groups := []uint32{0}
	if l.q.bucket == nil || l.q.bucket.path == "" { // a volume may move to any group
		if groups, err = l.q.opts.groupNumbers(l.q.ctx); err != nil {
			return err
		}
	}
	if l.groups != nil && !slices.Equal(groups, l.groups) {
		return fsapi.Errorf(fsapi.Busy, "a metadata group was added or removed")
	}
	l.groups = groups
	return nil
}

// followFeed reads a feed until it fails or ctx ends.
func (l *listener) followFeed(ctx context.Context, feed GroupFeed, from uint64, batches chan<- []objectEvent) error {
	name := l.q.bucketName
	t := &eventTranslator{
		door: l.q.Door, feed: feed, limit: maxListenerDeferred,
		// No policy is left to say who may see the former keys of a renamed bucket. Its own removal is an event.
		wantsBucket: func(b *bucket) bool { return !b.isRenamed() && (name == "" || b.name == name) },
	}
	return feed.Follow(ctx, from, func(seq uint64, changes []fsapi.Change) error {
		if b := l.q.bucket; b != nil { // looking a change up may cost calls to another group
			changes = slices.DeleteFunc(slices.Clone(changes), func(c fsapi.Change) bool { return l.q.opts.Feed.VolumeName(c.Volume) != b.volume })
		}
		list, err := t.translate(ctx, seq, changes)
		if err != nil || len(list) == 0 {
			return err
		}
		select {
		case batches <- list:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	})
}

// sendEvents sends a line for each event that the client wants and may see.
func (l *listener) sendEvents(list []objectEvent) error {
	user, err := l.q.guard.user()
	if err != nil {
		return err
	}
	var text []byte
	for i := range list {
		h := &list[i]
		visible, err := l.isVisible(user, h)
		if err != nil {
			return err
		}
		if !visible {
			continue
		}
		e := h.toRecord(&l.q.opts)
		e.Name, e.S3.Object.Key = "s3:"+e.Name, h.object.Key // unlike in S3's messages
		if h.name == objectCreated && mayReadMetadata(l.q, user, h.bucket, h.object) {
			e.S3.Object.Type, e.S3.Object.Meta = h.object.Record.ContentType, userMetadata(&h.object.Record)
		}
		line, err := json.Marshal(struct{ Records []eventRecord }{[]eventRecord{e}})
		if err != nil {
			return fsapi.Wrap(fsapi.Other, err, "encode an event")
		}
		text = append(append(text, line...), '\n')
	}
	if len(text) == 0 {
		return nil
	}
	return l.send(text)
}

// isVisible reports whether the client wants an event, and a listing would show its key to the user.
func (l *listener) isVisible(user *iam.Identity, h *objectEvent) (bool, error) {
	if !l.rule.matches(h.name, h.object.Key) {
		return false, nil
	}
	may := func(action, prefix string) bool {
		r := &iam.Request{Action: action, Resource: h.bucket.name, Context: l.q.conditionKeys()}
		r.Context["s3:prefix"] = []string{prefix}
		return h.bucket.authorizer.May(user, r, action == listenToBucket) == nil
	}
	if !may(access.ListBucket, l.rule.Prefix) && !may(access.ListBucket, h.object.Key) || !may(listenToBucket, l.rule.Prefix) {
		return false, nil
	}
	cred := user.As(doorName)
	if cred.Uid == 0 || h.object.Key == "" {
		return true, nil
	}
	if h.modeUnknown {
		return false, nil
	}
	err := checkAncestorModes(l.q.ctx, h.bucket, cred, h.dir)
	if err != nil && ifTransient(err) == nil {
		return false, nil
	}
	return err == nil, err
}

// checkAncestorModes checks the modes of a directory and those above it in a bucket, as a listing of that directory does.
func checkAncestorModes(ctx context.Context, b *bucket, cred *fsapi.Cred, dir fsapi.Ino) (err error) {
	const read, search = 4, 1
	for want := uint32(read | search); ; want = search {
		if err := b.fs.Access(ctx, cred, dir, want); err != nil || dir == b.root.Ino || dir == fsapi.RootIno {
			return err
		}
		if dir, _, err = b.fs.Parent(ctx, dir); err != nil {
			return err
		}
	}
}

// send writes and flushes text, within ioTimeout.
func (l *listener) send(text []byte) error {
	l.q.responseStarted = true
	return sendNow(l.q.w, text)
}

// disconnect returns the error that aborts the stream, and logs it if the client fell behind.
func (l *listener) disconnect(err error) error {
	if errors.Is(err, fsapi.NotExist) || errors.Is(err, os.ErrDeadlineExceeded) {
		l.q.opts.Log.Warn("s3: a client that listens for events fell behind, and is cut off",
			"user", l.q.user.Name, "bucket", l.q.bucketName, "err", err)
	}
	return apiErrorf("SlowDown", "%v", err)
}
