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

// maxRemembered bounds the values of a stream that Follow can recognise after a repetition.
const maxRemembered = 1 << 20

// Follow is Call for an endpoint that streams; fn gets each value. If a patient client starts the stream again at
// another leader, fn does not get the values that it has had.
func Follow[Event any](ctx context.Context, c *Client, method, path string, req any, fn func(Event) error) error {
	seed, attempt := maphash.MakeSeed(), 0
	had := map[uint64]int{}                           // the attempt that brought each value first
	restarts := c.patient && path != apiv1.Trace.Path // which goes on with the present
	var failed error                                  // by fn, which is no reason to repeat
	err := c.exchange(ctx, method, path, req, func(resp *http.Response) (progress bool, _ error) {
		if attempt++; len(had) >= maxRemembered {
			return false, fsapi.Errorf(fsapi.IO, "the leader changed during a long answer: run the command again")
		}
		for d := json.NewDecoder(resp.Body); failed == nil; {
			var raw json.RawMessage
			if err := d.Decode(&raw); errors.Is(err, io.EOF) {
				break
			} else if err != nil {
				return progress, c.readError(err)
			}
			if sum := maphash.Bytes(seed, raw); had[sum] != 0 && had[sum] < attempt {
				continue
			} else if restarts && len(had) < maxRemembered {
				had[sum] = attempt
			}
			var ev Event
			if err := json.Unmarshal(raw, &ev); err != nil {
				return progress, c.readError(err)
			}
			progress, failed = true, fn(ev)
		}
		return progress, nil
	})
	if failed != nil {
		return failed
	}
	return err
}

// readError is the error for an answer that could not be read to its end.
func (c *Client) readError(err error) error {
	switch {
	case isCut(err):
		return c.cutError()
	case errors.Is(err, context.Canceled):
		return c.unreachable(err)
	}
	return fsapi.Wrap(fsapi.Other, err, "decode the server's answer")
}

func (c *Client) cutError() error {
	return fsapi.Errorf(fsapi.IO, "the server at %s %w, as when it stops or the leader changes", c.where, ErrNoAnswer)
}

// Fetch is Do for a GET whose answer is read whole. A patient client asks again if that is cut off.
func (c *Client) Fetch(ctx context.Context, path string, q url.Values, header http.Header) (body []byte, answer http.Header, err error) {
	for a := firstAttempt(); ; {
		resp, err := c.Do(ctx, http.MethodGet, path, q, header, nil)
		if err != nil {
			return nil, nil, err
		}
		text := bytes.NewBuffer(make([]byte, 0, max(16<<10, min(resp.ContentLength, 1<<20)+bytes.MinRead)))
		_, err = text.ReadFrom(resp.Body)
		if _ = resp.Body.Close(); err == nil {
			return text.Bytes(), resp.Header, nil
		}
		if err = c.readError(err); !c.patient || !interrupted(err) || !a.again(ctx) {
			return nil, nil, err
		}
	}
}
