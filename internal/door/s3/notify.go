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
	"github.com/strakefs/strake/internal/door/httpdoor"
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

// RunWebhook delivers the object events of all doors to the named webhook until ctx ends. Delivery is at least once, and
// in order within a metadata group: it retries without limit, and resumes from stored cursors after a restart. Events
// that a feed drops in the meantime are lost, which it logs.
func (d *Door) RunWebhook(ctx context.Context, name string) {
	httpdoor.FollowGroups(ctx, d.opts.Groups, nil, d.opts.groupNumbers, func(ctx context.Context, group uint32) {
		n := &notifier{
			door: d, name: name, hook: d.opts.Webhooks[name], client: &http.Client{Timeout: hookTimeout}, group: group,
			feed: d.opts.feedOf(group, true),
		}
		n.run(ctx)
	})
}

// notifier delivers the events of one metadata group to one webhook.
type notifier struct {
	door   *Door
	name   string
	hook   Webhook
	client *http.Client
	group  uint32
	feed   GroupFeed

	nextSeq  uint64    // feed batch to resume from; 0 until loaded
	savedSeq uint64    // the stored cursor; 0: none
	savedAt  time.Time // when it was stored
}

func (n *notifier) run(ctx context.Context) {
	log := n.door.opts.Log.With("webhook", n.name)
	for reported := ""; ctx.Err() == nil; {
		err := n.followFeed(ctx)
		if errors.Is(err, fsapi.NotExist) {
			if n.nextSeq > 1 {
				log.Warn("s3: a webhook was unreachable for so long that it misses events", "err", err)
			}
			if err = n.skipToEnd(ctx); err == nil {
				continue
			}
		}
		if ctx.Err() == nil && err.Error() != reported {
			reported = err.Error()
			log.Warn("s3: following changes for a webhook failed", "err", err)
		}
		_ = clock.Sleep(ctx, n.door.opts.Clock, minBackoff) // the loop ends with ctx
	}
}

func cursorKey(webhook string, group uint32) string {
	if group == 0 {
		return "s3/webhook/" + webhook
	}
	return fmt.Sprintf("s3/group-webhook/%d/%s", group, webhook)
}

// WebhookCursor returns the first batch of a metadata group whose events a webhook may not have received; 0 if it has
// not begun.
func WebhookCursor(ctx context.Context, cursors CursorStore, webhook string, group uint32) (uint64, error) {
	text, err := cursors.Setting(ctx, cursorKey(webhook, group))
	if errors.Is(err, fsapi.NotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	seq, err := strconv.ParseUint(string(text), 10, 64)
	return seq, fsapi.Wrap(fsapi.Corrupt, err, "read "+cursorKey(webhook, group))
}

// skipToEnd continues with the next batch of the feed. It stores that at once, so that a failover loses no later event.
func (n *notifier) skipToEnd(ctx context.Context) error {
	last, err := n.feed.Last(ctx)
	if err != nil {
		return err
	}
	n.nextSeq = last + 1
	return n.save(ctx)
}

func (n *notifier) save(ctx context.Context) error {
	err := n.door.opts.Cursors.PutSetting(ctx, cursorKey(n.name, n.group), strconv.AppendUint(nil, n.nextSeq, 10))
	if err == nil {
		n.savedSeq = n.nextSeq
	}
	return err
}

func (n *notifier) followFeed(ctx context.Context) (err error) {
	if n.nextSeq == 0 {
		if n.savedSeq, err = WebhookCursor(ctx, n.door.opts.Cursors, n.name, n.group); err != nil {
			return err
		}
		if n.nextSeq = n.savedSeq; n.nextSeq == 0 && n.group == 0 {
			if err := n.skipToEnd(ctx); err != nil {
				return err
			}
		}
		n.nextSeq = max(n.nextSeq, 1) // a new group may have got events before it was noticed
	}
	send := func(list []objectEvent) error {
		if events := n.matchingRecords(list); len(events) > 0 {
			return n.deliver(ctx, events)
		}
		return nil
	}
	t := &eventTranslator{
		door: n.door, feed: n.feed, limit: maxWebhookDeferred, overflow: send,
		wantsBucket: func(b *bucket) bool { return len(b.settings.Webhooks) > 0 },
	}
	return n.feed.Follow(ctx, n.nextSeq, func(seq uint64, changes []fsapi.Change) error {
		list, err := t.translate(ctx, seq, changes)
		if err != nil {
			return err
		}
		if err := send(list); err != nil {
			return err
		}
		if !t.isSettled() { // this batch must be read again after an error or restart
			return nil
		}
		n.nextSeq = seq + 1
		moved := len(changes) > 0 || n.group != 0 && n.nextSeq != n.savedSeq // storing a cursor is itself a batch of group 0, without changes
		if now := n.door.opts.Clock.Now(); moved && now.Sub(n.savedAt) >= cursorInterval {
			n.savedAt = now
			return n.save(ctx)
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
