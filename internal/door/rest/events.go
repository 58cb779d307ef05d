package rest

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

var changeNames = map[fsapi.ChangeKind]string{
	fsapi.ChangeCreate: "create", fsapi.ChangeRemove: "remove", fsapi.ChangeRename: "rename",
	fsapi.ChangeContent: "content", fsapi.ChangeAttr: "attr",
}

// keepAlive is how often an idle feed says that it lives, so that proxies and
// clients notice a dead connection.
const keepAlive = 15 * time.Second

// events streams changes as server-sent events (WHATWG HTML, 9.2). The id of
// an event is its batch's number: a client that resumes may see the last
// batch's events again, never miss one.
func (d *Door) events(w http.ResponseWriter, r *http.Request, q eventsQuery) error {
	if Member(r.Context()) { // an event is not checked against the modes of directories
		return fsapi.Errorf(fsapi.Access, "the feed of changes is for tokens and administrators")
	}
	from, err := d.eventsFrom(r, q)
	if err != nil {
		return err
	}
	shown, err := d.eventFilter(r.Context(), q.Volume)
	if err != nil {
		return err
	}
	s := &sse{w: w, ctl: http.NewResponseController(w)}
	type item struct {
		seq     uint64
		changes []fsapi.Change
	}
	items := make(chan item)
	done := make(chan error, 1)
	ctx := r.Context()
	go func() {
		done <- d.o.Feed.Follow(ctx, from, func(seq uint64, changes []fsapi.Change) error {
			select {
			case items <- item{seq, changes}:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		})
	}()
	tick := time.NewTicker(keepAlive)
	defer tick.Stop()
	opened := time.NewTimer(10 * time.Millisecond) // an answer at once, unless Follow refuses at once
	defer opened.Stop()
	for {
		select {
		case it := <-items:
			for i := range it.changes {
				c, ok := shown(it.changes[i])
				if !ok {
					continue
				}
				if err := s.send(d.eventOf(it.seq, &c)); err != nil {
					return drain(ctx.Done(), done)
				}
			}
		case <-tick.C:
			s.comment()
		case <-opened.C:
			s.comment()
		case err := <-done:
			if ctx.Err() != nil || s.started {
				return nil
			}
			return err
		}
	}
}

// eventFilter returns what gives each change as the caller may see it. only is the volume asked for; "": all.
func (d *Door) eventFilter(ctx context.Context, only string) (func(fsapi.Change) (fsapi.Change, bool), error) {
	confined := callerOf(ctx).grant.Confined()
	if confined && d.keptElsewhere(only) {
		return nil, fsapi.Errorf(fsapi.NotSupported, "another group keeps volume %s, and its events cannot be limited to a directory: use a token that was made without --path", only)
	}
	return func(c fsapi.Change) (fsapi.Change, bool) {
		volume := d.o.Feed.VolumeName(c.Volume)
		if only != "" && volume != only || Within(ctx, volume) != nil {
			return c, false
		}
		if !confined {
			return c, true
		}
		view, err := d.view(ctx, volume)
		if err != nil || volume == "" { // a deleted volume has no name, and is not the default one
			return c, false
		}
		return view.Shown(ctx, c)
	}, nil
}

// drain waits for the follower, which ends with the request's context.
func drain(ctxDone <-chan struct{}, done <-chan error) error {
	<-ctxDone
	<-done
	return nil
}

func (d *Door) eventsFrom(r *http.Request, q eventsQuery) (uint64, error) {
	s := cmp.Or(r.Header.Get("Last-Event-ID"), q.From)
	if s == "" {
		return d.o.Feed.Last() + 1, nil
	}
	n, err := strconv.ParseUint(s, 10, 64)
	if err != nil {
		return 0, fsapi.Errorf(fsapi.Invalid, "%q is not the id of an event", s)
	}
	return n, nil
}

func (d *Door) eventOf(seq uint64, c *fsapi.Change) api.Event {
	return api.Event{
		Seq: seq, Kind: changeNames[c.Kind], Ino: c.Ino.Serial(), Dir: c.Dir.Serial(), Name: c.Name, RawName: api.Raw(c.Name),
		FromDir: c.FromDir.Serial(), From: c.From, RawFrom: api.Raw(c.From), Door: vfs.ShownDoor(c.Door), Type: api.TypeName(c.Type), Volume: d.o.Feed.VolumeName(c.Volume),
	}
}

// sse writes server-sent events.
type sse struct {
	w       http.ResponseWriter
	ctl     *http.ResponseController
	started bool
}

func (s *sse) start() {
	if !s.started {
		s.started = true
		s.w.Header().Set("Content-Type", "text/event-stream")
		s.w.Header().Set("Cache-Control", "no-store")
	}
}

func (s *sse) send(e api.Event) error {
	s.start()
	b, err := json.Marshal(e)
	if err != nil {
		return err
	}
	if _, err := fmt.Fprintf(s.w, "id: %d\nevent: %s\ndata: %s\n\n", e.Seq, e.Kind, b); err != nil {
		return err
	}
	return s.ctl.Flush()
}

// comment is a line that clients ignore; a failed write shows in the context.
func (s *sse) comment() {
	s.start()
	_, _ = fmt.Fprint(s.w, ":\n\n")
	_ = s.ctl.Flush()
}
