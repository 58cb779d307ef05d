package notice

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Heartbeat is a dead man's switch: a URL whose service raises an alarm when it is no longer requested.
type Heartbeat struct {
	URL      string // may hold a secret: no error names it. "": none
	Interval time.Duration
}

const (
	// heartbeatName stands for the heartbeat among the receivers. Their own names have no spaces.
	heartbeatName = "the heartbeat URL"
	// heartbeatTries is the number of requests in a row that must fail before that is a problem.
	heartbeatTries = 3
	// heartbeatRetry is the pause after a failure. It is short, so that one lost request raises no alarm.
	heartbeatRetry = 5 * time.Second
)

// Alive says that the server has just checked itself. Each request of the heartbeat needs one call, so that a server
// which hangs, and could send no alert, falls silent too. It does not block.
func (n *Notifier) Alive() {
	select {
	case n.alive <- struct{}{}:
	default:
	}
}

// runHeartbeat requests the heartbeat's URL until ctx ends.
func (n *Notifier) runHeartbeat(ctx context.Context) {
	for failures := 0; ; {
		select {
		case <-ctx.Done():
			return
		case <-n.alive:
		}
		err, pause := n.o.Heartbeat.request(ctx), n.o.Heartbeat.Interval
		if failures++; err == nil {
			failures = 0
		}
		if err != nil && failures < heartbeatTries {
			pause = min(pause, heartbeatRetry)
		} else if ctx.Err() == nil {
			n.setStatus(&Receiver{Name: heartbeatName}, err)
		}
		if clock.Sleep(ctx, n.o.Clock, pause) != nil {
			return
		}
	}
}

func (h Heartbeat) request(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, sendTimeout/2)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, h.URL, http.NoBody)
	if err != nil {
		return fsapi.Errorf(fsapi.Invalid, "the url is not understood")
	}
	req.Header.Set("User-Agent", "strake")
	req.Header.Set("Cache-Control", "no-cache")
	req.Close = true
	resp, err := http.DefaultClient.Do(req)
	if u, ok := errors.AsType[*url.Error](err); ok {
		err = u.Err // without the URL
	}
	if err != nil {
		return fsapi.Errorf(fsapi.IO, "%s: %w", req.URL.Host, err)
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 != 2 {
		return fsapi.Errorf(fsapi.IO, "%s answers %s", req.URL.Host, resp.Status)
	}
	return nil
}
