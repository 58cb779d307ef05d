package client

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"iter"
	"net/http"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// ErrEventsLost is the error for a position that is not in the server's feed.
var ErrEventsLost = errors.New("the server no longer has these events")

// NextEvent returns the position in the feed at which the changes from now on begin.
func (c *Client) NextEvent(ctx context.Context, volume string) (uint64, error) {
	v, err := c.feedVolume(ctx, volume)
	if err != nil {
		return 0, err
	}
	resp, first, err := c.openFeed(ctx, v.Name, 0)
	if err != nil {
		return 0, err
	}
	return first, resp.Body.Close()
}

// Events yields the changes of a volume with their paths, from a position on; 0 is the present. It connects again when
// the connection is cut, and then repeats the events of the last transaction. The last value is an error.
func (c *Client) Events(ctx context.Context, volume string, from uint64) iter.Seq2[*api.Event, error] {
	return func(yield func(*api.Event, error) bool) {
		if err := c.followFeed(ctx, volume, from, func(e *api.Event) bool { return yield(e, nil) }); err != nil {
			yield(nil, err)
		}
	}
}

// followFeed passes events to fn, and reconnects as needed. It returns nil only if fn has returned false. If the
// volume has moved to another metadata group, positions no longer apply, and it returns ErrEventsLost.
func (c *Client) followFeed(ctx context.Context, volume string, from uint64, fn func(*api.Event) bool) error {
	var group string // the metadata group whose log from refers to; "" until the first connection
	a := newRetrier()
	follow := func() error {
		v, err := c.feedVolume(ctx, volume)
		if err != nil {
			return err
		}
		resp, first, err := c.openFeed(ctx, v.Name, from)
		if err != nil {
			return err
		}
		now := cmp.Or(resp.Header.Get(api.EventGroupHeader), strconv.Itoa(int(v.Group))) // earlier releases send none
		if group != "" && group != now {
			_ = resp.Body.Close()
			return ErrEventsLost
		}
		from, group = first, now
		defer func() { a = newRetrier() }()
		return c.readFeed(resp, func(e *api.Event) bool {
			from = e.Seq
			return fn(e)
		})
	}
	for {
		if err := follow(); err == nil || !Unavailable(err) || !a.retry(ctx) {
			return err
		}
	}
}

// feedVolume resolves the name of a volume. The feed cannot: it takes "" for all volumes, and accepts unknown
// names.
func (c *Client) feedVolume(ctx context.Context, volume string) (api.Volume, error) {
	v, err := Invoke(ctx, c, apiv1.ShowVolume, api.Named{Name: volume})
	if errors.Is(err, fsapi.Access) { // a token for one directory, whose feed the server filters
		_, err = c.Meta(ctx, volume, "/") // the token may be for another volume
		return api.Volume{Name: volume}, err
	}
	return v, err
}

// openFeed starts the feed of a volume that feedVolume has named, and returns the position at which it begins.
func (c *Client) openFeed(ctx context.Context, volume string, from uint64) (*http.Response, uint64, error) {
	q := apiv1.EventsQuery{Volume: volume, Paths: true}
	if from != 0 {
		q.From = strconv.FormatUint(from, 10)
	}
	resp, err := Send(ctx, c, apiv1.Events, "", q, nil, nil)
	switch {
	case errors.Is(err, fsapi.NotExist):
		return nil, 0, ErrEventsLost
	case errors.Is(err, fsapi.Invalid) && strings.Contains(err.Error(), `unknown query parameter "paths"`): // older servers send no code
		return nil, 0, fsapi.Errorf(fsapi.NotSupported,
			"the server at %s sends no paths with its events: upgrade it to release 0.17.0 or later", c.name)
	case err != nil:
		return nil, 0, err
	}
	first, err := strconv.ParseUint(resp.Header.Get(api.FirstEventHeader), 10, 64)
	if err != nil {
		_ = resp.Body.Close()
		return nil, 0, c.wrongServerError(resp.Header, resp.Status)
	}
	return resp, first, nil
}

// readFeed passes server-sent events to fn, and closes the response. It returns nil only if fn has returned false.
func (c *Client) readFeed(resp *http.Response, fn func(*api.Event) bool) error {
	defer resp.Body.Close()
	for in := bufio.NewReader(resp.Body); ; {
		line, err := in.ReadBytes('\n')
		if err != nil {
			return c.disconnectError()
		}
		data, ok := bytes.CutPrefix(line, []byte("data: "))
		if !ok {
			continue
		}
		var e api.Event
		if err := json.Unmarshal(data, &e); err != nil {
			return c.readError(err)
		}
		if !fn(&e) {
			return nil
		}
	}
}
