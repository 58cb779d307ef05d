package s3

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Feed follows committed changes of all volumes. fn gets each batch's changes in order; the
// call ends with ctx, with fn's error, or with fsapi.NotExist where from is no longer retained.
type Feed interface {
	Last() uint64
	Follow(ctx context.Context, from uint64, fn func(seq uint64, changes []fsapi.Change) error) error
	VolumeName(id fsapi.VolumeID) string
}

// CursorStore persists each webhook's position in the change feed.
type CursorStore interface {
	Setting(ctx context.Context, name string) ([]byte, error) // fsapi.NotExist
	PutSetting(ctx context.Context, name string, value []byte) error
}

// Webhook is a webhook endpoint.
type Webhook struct {
	URL   string
	Token string // sent as a bearer token; "": none
}

// Timing of webhook deliveries. The backoff doubles after each failure.
const (
	minBackoff     = time.Second
	maxBackoff     = time.Minute
	hookTimeout    = 30 * time.Second // for one attempt
	cursorInterval = time.Second
)

// RunWebhook delivers the object events of all doors to the named webhook until ctx ends. Delivery is in order and at least
// once: it retries without limit, and resumes from a stored cursor after a restart. Events that the feed drops in the
// meantime are lost, which it logs.
func (d *Door) RunWebhook(ctx context.Context, name string) {
	n := &notifier{door: d, name: name, hook: d.opts.Webhooks[name], client: &http.Client{Timeout: hookTimeout}}
	for ctx.Err() == nil {
		err := n.followFeed(ctx)
		if errors.Is(err, fsapi.NotExist) {
			d.opts.Log.Warn("s3: a webhook was unreachable for so long that it misses events", "webhook", name)
			n.nextSeq = d.opts.Feed.Last() + 1
			continue
		}
		if ctx.Err() == nil {
			d.opts.Log.Warn("s3: following changes for a webhook failed", "webhook", name, "err", err)
			_ = clock.Sleep(ctx, d.opts.Clock, minBackoff) // the loop ends with ctx
		}
	}
}

// notifier delivers events to one webhook.
type notifier struct {
	door    *Door
	name    string
	hook    Webhook
	client  *http.Client
	nextSeq uint64    // feed batch to resume from; 0 until loaded
	savedAt time.Time // when nextSeq was last stored
}

func (n *notifier) cursorKey() string { return "s3/webhook/" + n.name }

func (n *notifier) followFeed(ctx context.Context) error {
	if n.nextSeq == 0 {
		text, err := n.door.opts.Cursors.Setting(ctx, n.cursorKey())
		switch {
		case errors.Is(err, fsapi.NotExist):
			n.nextSeq = n.door.opts.Feed.Last() + 1
		case err != nil:
			return err
		default:
			if n.nextSeq, err = strconv.ParseUint(string(text), 10, 64); err != nil {
				return fsapi.Wrap(fsapi.Corrupt, err, "read "+n.cursorKey())
			}
		}
	}
	t := &eventTranslator{door: n.door, limit: maxWebhookDeferred, wantsBucket: func(b *bucket) bool { return len(b.settings.Webhooks) > 0 }}
	return n.door.opts.Feed.Follow(ctx, n.nextSeq, func(seq uint64, changes []fsapi.Change) error {
		list, err := t.translate(ctx, seq, changes)
		if err != nil {
			return err
		}
		if events := n.matchingRecords(list); len(events) > 0 {
			if err := n.deliver(ctx, events); err != nil {
				return err
			}
		}
		if t.deferredCount > 0 { // deferred removals must be read again after an error or restart
			return nil
		}
		n.nextSeq = seq + 1
		if now := n.door.opts.Clock.Now(); len(changes) > 0 && now.Sub(n.savedAt) >= cursorInterval { // storing the cursor is itself a batch, without changes
			n.savedAt = now
			return n.door.opts.Cursors.PutSetting(ctx, n.cursorKey(), strconv.AppendUint(nil, n.nextSeq, 10))
		}
		return nil
	})
}

// deliver posts events until the webhook accepts them or ctx ends.
func (n *notifier) deliver(ctx context.Context, events []eventRecord) error {
	body, err := json.Marshal(map[string]any{"Records": events})
	if err != nil {
		return fsapi.Wrap(fsapi.Other, err, "encode events")
	}
	for pause := minBackoff; ; pause = min(2*pause, maxBackoff) {
		err := n.post(ctx, body)
		if err == nil || ctx.Err() != nil {
			return errors.Join(err, ctx.Err())
		}
		if pause == minBackoff {
			n.door.opts.Log.Warn("s3: a webhook does not take events; trying again until it does", "webhook", n.name, "err", err)
		}
		_ = clock.Sleep(ctx, n.door.opts.Clock, pause) // the next attempt ends with ctx
	}
}

func (n *notifier) post(ctx context.Context, body []byte) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, n.hook.URL, bytes.NewReader(body))
	if err != nil {
		return err
	}
	r.Header.Set("Content-Type", "application/json")
	if n.hook.Token != "" {
		r.Header.Set("Authorization", "Bearer "+n.hook.Token)
	}
	resp, err := n.client.Do(r)
	if u, ok := errors.AsType[*url.Error](err); ok { // the URL may hold a secret, and the error goes to the log
		return fmt.Errorf("%s: %w", r.URL.Host, u.Err)
	}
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

// matchingRecords returns one record for each event and each of this webhook's rules that selects it.
func (n *notifier) matchingRecords(list []objectEvent) (events []eventRecord) {
	for i := range list {
		h := &list[i]
		for j := range h.bucket.settings.Webhooks {
			if r := &h.bucket.settings.Webhooks[j]; r.Webhook == n.name && r.matches(h.name, h.object.Key) {
				e := h.toRecord(&n.door.opts)
				e.S3.Rule = r.ID
				events = append(events, e)
			}
		}
	}
	return events
}
