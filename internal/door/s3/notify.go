package s3

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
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
	t := &translator{d: n.d, most: maxHookWaiting, wanted: func(b *bucket) bool { return len(b.settings.Hooks) > 0 }}
	return n.d.o.Feed.Follow(ctx, n.next, func(seq uint64, changes []fsapi.Change) error {
		list, err := t.translate(ctx, seq, changes)
		if err != nil {
			return err
		}
		if events := n.events(list); len(events) > 0 {
			if err := n.tell(ctx, events); err != nil {
				return err
			}
		}
		if t.count > 0 { // after an error or a restart, the removals that wait must be read again
			return nil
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

// events are what the webhook is to hear of some happenings.
func (n *notifier) events(list []happening) (events []event) {
	for i := range list {
		h := &list[i]
		for j := range h.b.settings.Hooks {
			if r := &h.b.settings.Hooks[j]; r.Hook == n.name && r.hears(h.name, h.o.key) {
				e := h.event(&n.d.o)
				e.S3.Rule = r.ID
				events = append(events, e)
			}
		}
	}
	return events
}
