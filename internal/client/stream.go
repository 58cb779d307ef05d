package client

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"hash/maphash"
	"io"
	"net/http"
	"net/url"

	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// maxSeenEvents bounds the events that Follow remembers in order to drop duplicates after a retry.
const maxSeenEvents = 1 << 20

// Follow is the untyped form of Stream. It calls fn with each event, and stops at its first error. If a retrying
// client restarts the stream at another leader, events that an earlier attempt delivered are dropped.
func Follow[Event any](ctx context.Context, c *Client, method, path string, req any, fn func(Event) error) error {
	seed, attempt := maphash.MakeSeed(), 0
	seen := map[uint64]int{}                        // by hash, the attempt that first delivered an event
	dedupe := c.retries && path != apiv1.Trace.Path // a trace never replays events
	var fnErr error                                 // kept from exchange, which might retry
	err := c.exchange(ctx, method, path, req, func(resp *http.Response) (progress bool, _ error) {
		attempt++
		if len(seen) >= maxSeenEvents {
			return false, fsapi.Errorf(fsapi.IO, "the leader changed during a long answer: run the command again")
		}
		for d := json.NewDecoder(resp.Body); fnErr == nil; {
			var raw json.RawMessage
			if err := d.Decode(&raw); errors.Is(err, io.EOF) {
				break
			} else if err != nil {
				return progress, c.readError(err)
			}
			if sum := maphash.Bytes(seed, raw); seen[sum] != 0 && seen[sum] < attempt {
				continue
			} else if dedupe && len(seen) < maxSeenEvents {
				seen[sum] = attempt
			}
			var ev Event
			if err := json.Unmarshal(raw, &ev); err != nil {
				return progress, c.readError(err)
			}
			progress = true
			fnErr = fn(ev)
		}
		return progress, nil
	})
	if fnErr != nil {
		return fnErr
	}
	return err
}

// readError converts an error from reading or decoding a response body.
func (c *Client) readError(err error) error {
	switch {
	case isDisconnect(err):
		return c.disconnectError()
	case errors.Is(err, context.Canceled):
		return c.transportError(err)
	}
	return fsapi.Wrap(fsapi.Other, err, "decode the server's answer")
}

func (c *Client) disconnectError() error {
	return fsapi.Errorf(fsapi.IO, "the server at %s %w, as when it stops or the leader changes", c.name, ErrNoAnswer)
}

// Fetch returns the whole response to a GET. A retrying client retries if the response is cut off.
func (c *Client) Fetch(ctx context.Context, path string, q url.Values, header http.Header) ([]byte, http.Header, error) {
	for a := newRetrier(); ; {
		resp, err := c.Do(ctx, http.MethodGet, path, q, header, nil)
		if err != nil {
			return nil, nil, err
		}
		text := bytes.NewBuffer(make([]byte, 0, max(16<<10, min(resp.ContentLength, 1<<20)+bytes.MinRead)))
		_, err = text.ReadFrom(resp.Body)
		_ = resp.Body.Close()
		if err == nil {
			return text.Bytes(), resp.Header, nil
		}
		if err = c.readError(err); !c.retries || !interrupted(err) || !a.retry(ctx) {
			return nil, nil, err
		}
	}
}
