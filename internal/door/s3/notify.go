package s3

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/sigv4"
	"github.com/strakefs/strake/internal/vfs"
)

// Feed follows committed changes of all volumes. fn gets each batch's changes in order; the
// call ends with ctx, with fn's error, or with fsapi.NotExist where from is no longer retained.
type Feed interface {
	Last() uint64
	Follow(ctx context.Context, from uint64, fn func(seq uint64, changes []fsapi.Change) error) error
	VolumeName(id fsapi.VolumeID) string
}

// Marks keep how far each webhook has heard.
type Marks interface {
	Setting(ctx context.Context, name string) ([]byte, error) // fsapi.NotExist
	PutSetting(ctx context.Context, name string, value []byte) error
}

// Hook is where a webhook listens.
type Hook struct {
	URL   string
	Token string // sent as a bearer token; "": none
}

// Pauses between attempts to reach a webhook, which double from the first to the last.
const (
	firstPause = time.Second
	lastPause  = time.Minute
	hookTime   = 30 * time.Second // for one attempt
	markEvery  = time.Second
)

// Notify tells a webhook of what happens to objects, through whatever door, until ctx ends. It
// goes on where it was when the server ended: what it was not sure of comes again. A webhook
// that does not answer is tried until it does; what the feed forgets meanwhile is lost, which
// the log says.
func (d *Door) Notify(ctx context.Context, name string) {
	n := &notifier{d: d, name: name, hook: d.o.Hooks[name], client: &http.Client{Timeout: hookTime}}
	for ctx.Err() == nil {
		err := n.follow(ctx)
		if errors.Is(err, fsapi.NotExist) {
			d.o.Log.Warn("s3: a webhook was unreachable for so long that it misses events", "webhook", name)
			n.next = d.o.Feed.Last() + 1
			continue
		}
		if ctx.Err() == nil {
			d.o.Log.Warn("s3: following changes for a webhook failed", "webhook", name, "err", err)
			_ = clock.Sleep(ctx, d.o.Clock, firstPause) // the loop ends with ctx
		}
	}
}

// notifier tells one webhook.
type notifier struct {
	d      *Door
	name   string
	hook   Hook
	client *http.Client
	next   uint64    // batch of the feed; 0: not known yet
	marked time.Time // when next was recorded last
}

func (n *notifier) mark() string { return "s3/webhook/" + n.name }

func (n *notifier) follow(ctx context.Context) error {
	if n.next == 0 {
		text, err := n.d.o.Marks.Setting(ctx, n.mark())
		switch {
		case errors.Is(err, fsapi.NotExist):
			n.next = n.d.o.Feed.Last() + 1
		case err != nil:
			return err
		default:
			if n.next, err = strconv.ParseUint(string(text), 10, 64); err != nil {
				return fsapi.Wrap(fsapi.Corrupt, err, "read "+n.mark())
			}
		}
	}
	return n.d.o.Feed.Follow(ctx, n.next, func(seq uint64, changes []fsapi.Change) error {
		events, err := n.events(ctx, changes)
		if err = cmp.Or(err, ctx.Err()); err != nil { // some may be missing
			return err
		}
		if len(events) > 0 {
			if err := n.tell(ctx, events); err != nil {
				return err
			}
		}
		n.next = seq + 1
		if now := n.d.o.Clock.Now(); len(changes) > 0 && now.Sub(n.marked) >= markEvery { // a mark is a batch without changes
			n.marked = now
			return n.d.o.Marks.PutSetting(ctx, n.mark(), strconv.AppendUint(nil, n.next, 10))
		}
		return nil
	})
}

// tell sends events until the webhook has taken them.
func (n *notifier) tell(ctx context.Context, events []event) error {
	body, err := json.Marshal(map[string]any{"Records": events})
	if err != nil {
		return fsapi.Wrap(fsapi.Other, err, "encode events")
	}
	for pause := firstPause; ; pause = min(2*pause, lastPause) {
		err := n.send(ctx, body)
		if err == nil || ctx.Err() != nil {
			return errors.Join(err, ctx.Err())
		}
		if pause == firstPause {
			n.d.o.Log.Warn("s3: a webhook does not take events; trying again until it does", "webhook", n.name, "err", err)
		}
		_ = clock.Sleep(ctx, n.d.o.Clock, pause) // the next attempt ends with ctx
	}
}

func (n *notifier) send(ctx context.Context, body []byte) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, n.hook.URL, bytes.NewReader(body))
	if err != nil {
		return err
	}
	r.Header.Set("Content-Type", "application/json")
	if n.hook.Token != "" {
		r.Header.Set("Authorization", "Bearer "+n.hook.Token)
	}
	resp, err := n.client.Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	_, _ = io.Copy(io.Discard, io.LimitReader(resp.Body, 64<<10)) // so that the connection is used again
	if resp.StatusCode/100 != 2 {
		return fmt.Errorf("it answers %s", resp.Status)
	}
	return nil
}

// event is a record as S3 has it.
type event struct {
	Version string    `json:"eventVersion"`
	Source  string    `json:"eventSource"`
	Region  string    `json:"awsRegion"`
	Time    time.Time `json:"eventTime"`
	Name    string    `json:"eventName"`
	S3      struct {
		Schema string `json:"s3SchemaVersion"`
		Rule   string `json:"configurationId"`
		Bucket struct {
			Name string `json:"name"`
			ARN  string `json:"arn"`
		} `json:"bucket"`
		Object struct {
			Key       string `json:"key"` // escaped as in URLs
			Size      int64  `json:"size,omitempty"`
			ETag      string `json:"eTag,omitempty"`
			Version   string `json:"versionId,omitempty"`
			Sequencer string `json:"sequencer"`
		} `json:"object"`
	} `json:"s3"`
}

// events are what the webhook is to hear of some changes. An error is one that passes: what
// happened cannot be looked up now.
func (n *notifier) events(ctx context.Context, changes []fsapi.Change) (list []event, err error) {
	seen := map[string]bool{}
	for _, c := range changes {
		if c.Type != fsapi.TypeRegular || c.Kind == fsapi.ChangeAttr {
			continue
		}
		q := &request{Door: n.d, ctx: ctx, r: &http.Request{Header: http.Header{}, URL: &url.URL{}}, who: iam.Nobody(), cred: n.d.root}
		name, o, err := q.changed(n.d.o.Feed.VolumeName(c.Volume), &c)
		if err != nil && fsapi.Transient(err) {
			return nil, err
		}
		if err != nil || o == nil || seen[name+o.key] {
			continue // it is no object, or has gone since: another event tells of that
		}
		seen[name+o.key] = true
		for i := range q.b.settings.Hooks {
			if r := &q.b.settings.Hooks[i]; r.Hook == n.name && r.hears(name, o.key) {
				list = append(list, n.event(q, name, r, o))
			}
		}
	}
	return list, nil
}

func (n *notifier) event(q *request, name string, r *hookRule, o *object) event {
	e := event{Version: "2.1", Source: "strake:s3", Region: n.d.o.Region, Time: n.d.o.Clock.Now().UTC(), Name: name}
	e.S3.Schema, e.S3.Rule = "1.0", r.ID
	e.S3.Bucket.Name, e.S3.Bucket.ARN = q.b.name, "arn:aws:s3:::"+q.b.name
	e.S3.Object.Key, e.S3.Object.Sequencer = sigv4.Escape(o.key, true), fmt.Sprintf("%016X", o.attr.Change)
	if strings.HasPrefix(name, "ObjectCreated") {
		e.S3.Object.Size, e.S3.Object.ETag = o.size(), o.rec.etag(&o.attr)
	}
	if q.b.settings.Versioning != "" {
		e.S3.Object.Version = o.version()
	}
	return e
}

// changed says what a change is for S3, and opens its bucket; nil where it is nothing.
func (q *request) changed(volume string, c *fsapi.Change) (name string, o *object, err error) {
	fs, home, err := q.o.Volumes.Volume(volume)
	if err != nil {
		return "", nil, err
	}
	dir, last := c.Dir, c.Name
	if c.Kind == fsapi.ChangeContent {
		if dir, last, err = fs.Parent(q.ctx, c.Ino); err != nil {
			return "", nil, err
		}
	}
	path, err := vfs.PathOf(q.ctx, fs, dir)
	if err != nil {
		return "", nil, err
	}
	names := strings.Split(strings.Trim(path, "/")+"/"+last, "/")
	if names[0] == "" {
		names = names[1:]
	}
	bucket := volume
	if _, first, err := q.o.Volumes.Volume(""); err == nil && first == home {
		bucket, names = names[0], names[1:]
	}
	if len(names) == 0 {
		return "", nil, nil
	}
	if q.b, err = q.openBucket(bucket); err != nil || len(q.b.settings.Hooks) == 0 {
		return "", nil, err
	}
	return q.happened(c, names)
}

// happened says what a change of the file with some names in the bucket is.
func (q *request) happened(c *fsapi.Change, names []string) (string, *object, error) {
	name := "ObjectCreated:Put"
	if n := len(names); n > 2 && names[n-3] == versionsName { // only a marker tells of something new
		attr, err := q.b.fs.Getattr(q.ctx, c.Ino)
		if err != nil {
			return "", nil, err
		}
		o := &object{attr: attr, old: names[n-1]}
		if err := q.load(o); err != nil || !o.rec.Deleted {
			return "", nil, err
		}
		o.key, err = q.keyOf(append(names[:n-3:n-3], names[n-2]))
		return "ObjectRemoved:DeleteMarkerCreated", o, err
	}
	if strings.HasPrefix(names[len(names)-1], fsapi.TempPrefix) { // another door still receives it
		return "", nil, nil
	}
	key, err := q.keyOf(names)
	if err != nil || key == "" {
		return "", nil, err
	}
	if c.Kind == fsapi.ChangeRemove {
		if _, err := q.find(key); err == nil { // another file took its place, of which another event tells
			return "", nil, nil
		}
		return "ObjectRemoved:Delete", &object{place: place{key: key}}, nil
	}
	o, err := q.find(key)
	return name, o, err
}

// keyOf is the key that some names stand for; "" where they stand for none.
func (q *request) keyOf(names []string) (string, error) {
	parts := make([]string, 0, len(names))
	at := q.b.root.Ino
	for i, name := range names {
		if i == len(names)-1 && name == selfName {
			break
		}
		part, ok := partOf(name)
		if ok && !isHash(name) {
			parts = append(parts, part)
		}
		if i == len(names)-1 && !isHash(name) {
			if !ok {
				return "", nil
			}
			break
		}
		a, err := q.b.fs.Lookup(q.ctx, q.root, at, name)
		if err != nil {
			return "", err
		}
		if at = a.Ino; isHash(name) {
			v, err := q.b.fs.Getxattr(q.ctx, q.root, at, nameXattr)
			if err != nil {
				return "", err
			}
			parts = append(parts, string(v))
		} else if !ok {
			return "", nil
		}
	}
	return strings.Join(parts, "/"), nil
}
