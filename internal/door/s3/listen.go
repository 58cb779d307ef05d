package s3

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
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

// listeners counts them by account. Safe for concurrent use.
type listeners struct {
	mu  sync.Mutex
	all int            // guarded by mu
	of  map[string]int // guarded by mu
}

func (s *listeners) enter(account string) (leave func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all >= maxListeners || s.of[account] >= maxUserListeners {
		return nil, refuse("SlowDown", "At most %d clients may listen for events, and %d of one user: end some, or use a webhook", maxListeners, maxUserListeners)
	}
	if s.of == nil {
		s.of = map[string]int{}
	}
	s.all++
	s.of[account]++
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.all--
		if s.of[account]--; s.of[account] == 0 {
			delete(s.of, account)
		}
	}, nil
}

// listener streams events to one client, as MinIO's ?events does.
type listener struct {
	q    *request
	rule hookRule
	ping time.Duration
	idle string // is sent while nothing happens
}

// listen sends the events of a bucket, or of all, until the client leaves. Every other end cuts the connection, which
// tells the client that it misses events.
func listen(q *request) error {
	l, err := newListener(q)
	if err != nil {
		return err
	}
	if err := l.admit(); err != nil {
		return err
	}
	leave, err := q.listening.enter(q.who.Account())
	if err != nil {
		return err
	}
	defer leave()
	ctx, cancel := context.WithCancel(q.ctx)
	var following sync.WaitGroup
	defer following.Wait()
	defer cancel()
	from, batches, ended := q.o.Feed.Last()+1, make(chan []happening), make(chan error, 1)
	following.Go(func() { ended <- l.follow(ctx, from, batches) })

	q.w.Header().Set("Content-Type", "text/event-stream") // which proxies do not buffer
	q.w.Header().Set("Cache-Control", "no-store")
	q.w.Header().Set("X-Accel-Buffering", "no")
	tick := time.NewTicker(l.ping)
	defer tick.Stop()
	for err = l.send(nil); err == nil; {
		select {
		case list := <-batches:
			err = l.tell(list)
		case <-tick.C:
			if err = l.complete(); err == nil {
				err = l.send([]byte(l.idle))
			}
		case err = <-ended:
		}
	}
	return l.cutOff(err)
}

func newListener(q *request) (*listener, error) {
	l := &listener{q: q, rule: hookRule{Events: q.query["events"], Prefix: q.query.Get("prefix"), Suffix: q.query.Get("suffix")}, ping: defaultPing, idle: " "}
	if text := q.query.Get("ping"); text != "" {
		n, err := strconv.Atoi(text)
		if err != nil || n < 1 {
			return nil, refuse("InvalidArgument", "ping is %q: want a number of seconds", text)
		}
		l.ping, l.idle = time.Duration(min(n, 60))*time.Second, `{"Records":[]}`+"\n"
	}
	comes := func(name string) bool { return (&hookRule{Events: l.rule.Events}).hears(name, "") }
	if !slices.ContainsFunc([]string{objectCreated, objectRemoved, markerCreated, bucketCreated, bucketRemoved}, comes) {
		return nil, refuse("NotImplemented", "Strake tells of none of the events %q: listen for s3:ObjectCreated:* or s3:ObjectRemoved:*. 'strake audit' shows reads.", l.rule.Events)
	}
	return l, nil
}

// admit asks for the right to list what the events name. The request's hold ends it when that is taken away.
func (l *listener) admit() error {
	q, action := l.q, access.ListBucket
	own := listenToBucket
	if q.who.Name == "" {
		return refuse("AccessDenied", "Sign the request to listen for events")
	}
	if q.b == nil {
		action, own = "s3:ListAllMyBuckets", listenToAll
	}
	q.query = url.Values{"prefix": {l.rule.Prefix}} // a policy must not take it for a listing of one level
	if err := q.allow(action, ""); err != nil {
		return err
	}
	if err := q.allowGranted(own, "", nil, true); err != nil {
		return err
	}
	return l.complete()
}

// complete fails unless the feed has the changes of every bucket that is listened to.
func (l *listener) complete() error {
	switch o := &l.q.o; {
	case o.Feed == nil:
		return refuse("NotImplemented", "This server has no feed of changes")
	case l.q.b != nil && o.Silent != nil:
		return o.Silent(l.q.b.volume)
	case l.q.b == nil && o.Away != nil && len(o.Away(l.q.ctx)) > 0:
		return refuse("NotImplemented", "Further metadata groups keep some buckets, and give no events: listen to single buckets of the first group")
	}
	return nil
}

// follow reads the feed until it fails or ctx ends.
func (l *listener) follow(ctx context.Context, from uint64, batches chan<- []happening) error {
	name := l.q.bucketName
	t := &translator{d: l.q.Door, most: maxListenerWaiting, trees: true, wanted: func(b *bucket) bool { return name == "" || b.name == name }}
	return t.d.o.Feed.Follow(ctx, from, func(seq uint64, changes []fsapi.Change) error {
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

// tell sends a line for each event that the client wants and may see.
func (l *listener) tell(list []happening) error {
	who, err := l.q.held.user()
	if err != nil {
		return err
	}
	var text []byte
	for i := range list {
		h := &list[i]
		shown, err := l.shows(who, h)
		if err != nil {
			return err
		}
		if !shown {
			continue
		}
		e := h.event(&l.q.o)
		e.Name, e.S3.Object.Key = "s3:"+e.Name, h.o.key // unlike in S3's messages
		if h.name == objectCreated && mayReadMetadata(l.q, who, h.b, h.o) {
			e.S3.Object.Type, e.S3.Object.Meta = h.o.rec.Type, h.o.rec.userMetadata()
		}
		line, err := json.Marshal(struct{ Records []event }{[]event{e}})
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

// shows reports whether the client wants an event, and a listing would show its key to the user.
func (l *listener) shows(who *iam.Identity, h *happening) (bool, error) {
	if !l.rule.hears(h.name, h.o.key) {
		return false, nil
	}
	may := func(action, prefix string) bool {
		r := &iam.Request{Action: action, Resource: h.b.name, Context: l.q.conditions()}
		r.Context["s3:prefix"] = []string{prefix}
		return h.b.rules.May(who, r, action == listenToBucket) == nil
	}
	if !may(access.ListBucket, l.rule.Prefix) && !may(access.ListBucket, h.o.key) || !may(listenToBucket, l.rule.Prefix) {
		return false, nil
	}
	cred := who.As(door)
	if cred.Uid == 0 || h.o.key == "" {
		return true, nil
	}
	if h.dark {
		return false, nil
	}
	err := mayOpenUpward(l.q.ctx, h.b, cred, h.dir)
	if err != nil && !fsapi.Transient(err) {
		return false, nil
	}
	return err == nil, err
}

// mayOpenUpward checks the modes of a directory and those above it in a bucket, as a listing of that directory does.
func mayOpenUpward(ctx context.Context, b *bucket, cred *fsapi.Cred, dir fsapi.Ino) (err error) {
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

// send sends text at once, to a client that takes it within pieceTime.
func (l *listener) send(text []byte) error {
	if err := l.q.writeBytes(text); err != nil {
		return err
	}
	conn := http.NewResponseController(l.q.w)
	_ = conn.SetWriteDeadline(deadline(true)) // a connection that cannot has none
	defer func() { _ = conn.SetWriteDeadline(deadline(false)) }()
	return conn.Flush()
}

// cutOff logs why a listener ends, unless its client has left or the server stops.
func (l *listener) cutOff(err error) error {
	if errors.Is(err, fsapi.NotExist) || errors.Is(err, os.ErrDeadlineExceeded) {
		l.q.o.Log.Warn("s3: a client that listens for events fell behind, and is cut off", "user", l.q.who.Name, "bucket", l.q.bucketName, "err", err)
	}
	return refuse("SlowDown", "%v", err)
}
