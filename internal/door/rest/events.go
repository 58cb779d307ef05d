package rest

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

var changeNames = map[fsapi.ChangeKind]string{
	fsapi.ChangeCreate: "create", fsapi.ChangeRemove: "remove", fsapi.ChangeRename: "rename",
	fsapi.ChangeContent: "content", fsapi.ChangeAttr: "attr",
}

// keepAlive is the interval of heartbeats on the feed, by which proxies and clients detect a dead connection.
const keepAlive = 15 * time.Second

// serveEvents streams changes as server-sent events (WHATWG HTML, 9.2). An event's id is its transaction's sequence
// number. Delivery is at least once: a client that resumes may see the last transaction again.
func (d *Door) serveEvents(w http.ResponseWriter, r *http.Request, q eventsQuery) error {
	if IsNonAdminUser(r.Context()) { // an event is not checked against the modes of directories
		return fsapi.Errorf(fsapi.Access, "the feed of changes is for tokens and administrators")
	}
	from, err := d.firstEventSeq(r, q)
	if err != nil {
		return err
	}
	filter, err := d.eventFilter(r.Context(), q.Volume)
	if err != nil {
		return err
	}
	w.Header().Set(api.FirstEventHeader, strconv.FormatUint(from, 10))
	s := &sseWriter{w: w, ctl: http.NewResponseController(w)}
	type item struct {
		seq     uint64
		changes []fsapi.Change
	}
	items := make(chan item)
	done := make(chan error, 1)
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	existed := q.Volume != "" && !d.lacksVolume(ctx, q.Volume)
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
	opened := time.NewTimer(10 * time.Millisecond) // send the headers soon, but let Follow fail first
	defer opened.Stop()
	for {
		if existed && (d.lacksVolume(ctx, q.Volume) || d.inOtherGroup(q.Volume)) { // it was renamed, removed or moved, and the feed would stay silent
			cancel()
			return awaitFollower(ctx.Done(), done)
		}
		select {
		case it := <-items:
			for i := range it.changes {
				c, ok := filter(it.changes[i])
				if !ok {
					continue
				}
				e := d.eventOf(it.seq, &c)
				if q.Paths {
					d.addPaths(ctx, &e, &c)
				}
				if err := s.send(e); err != nil {
					return awaitFollower(ctx.Done(), done)
				}
			}
		case <-tick.C:
			s.sendKeepAlive()
		case <-opened.C:
			s.sendKeepAlive()
		case err := <-done:
			if ctx.Err() != nil || s.started {
				return nil
			}
			return err
		}
	}
}

// lacksVolume reports whether the caller has no volume of a name.
func (d *Door) lacksVolume(ctx context.Context, name string) bool {
	_, err := d.openView(ctx, name)
	return errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.Access)
}

// eventFilter returns a function that drops or redacts the changes that the caller may not see. only selects a volume;
// "" selects all.
func (d *Door) eventFilter(ctx context.Context, only string) (func(fsapi.Change) (fsapi.Change, bool), error) {
	confined := callerOf(ctx).grant.Confined()
	if confined && d.inOtherGroup(only) {
		return nil, fsapi.Errorf(fsapi.NotSupported, "another group keeps volume %s, and its events cannot be limited to a directory: use a token that was made without --path", only)
	}
	return func(c fsapi.Change) (fsapi.Change, bool) {
		volume := d.o.Feed.VolumeName(c.Volume)
		if only != "" && volume != only || CheckVolume(ctx, volume) != nil {
			return c, false
		}
		if !confined {
			return c, true
		}
		view, err := d.openView(ctx, volume)
		if err != nil || volume == "" { // a deleted volume has no name, and is not the default one
			return c, false
		}
		return view.Shown(ctx, c)
	}, nil
}

// awaitFollower waits for the follower, which ends with the request's context.
func awaitFollower(ctxDone <-chan struct{}, done <-chan error) error {
	<-ctxDone
	<-done
	return nil
}

func (d *Door) firstEventSeq(r *http.Request, q eventsQuery) (uint64, error) {
	s := cmp.Or(r.Header.Get("Last-Event-ID"), q.From)
	if s == "" {
		last, err := d.o.Feed.Last(r.Context())
		return last + 1, err
	}
	n, err := strconv.ParseUint(s, 10, 64)
	if err != nil {
		return 0, fsapi.Errorf(fsapi.Invalid, "%q is not the id of an event", s)
	}
	return n, nil
}

func (d *Door) eventOf(seq uint64, c *fsapi.Change) api.Event {
	return api.Event{
		Seq: seq, Kind: changeNames[c.Kind], Ino: c.Ino.Serial(), Dir: c.Dir.Serial(), Name: c.Name, RawName: api.RawIfNotUTF8(c.Name),
		FromDir: c.FromDir.Serial(), From: c.From, RawFrom: api.RawIfNotUTF8(c.From), Door: vfs.DoorDisplayName(c.Door), Type: api.TypeName(c.Type), Volume: d.o.Feed.VolumeName(c.Volume),
	}
}

// addPaths sets the paths of an event that can still be resolved, and that the caller may see.
func (d *Door) addPaths(ctx context.Context, e *api.Event, c *fsapi.Change) {
	view, err := d.openView(ctx, e.Volume)
	if err != nil || e.Volume == "" { // a deleted volume has no name, and is not the default one
		return
	}
	resolve := func(ino fsapi.Ino, name string) (string, []byte) {
		p := access.ShownPath(ctx, view, ino, name, c.Type)
		return p, api.RawIfNotUTF8(p)
	}
	e.Path, e.RawPath = resolve(cmp.Or(c.Dir, c.Ino), c.Name)
	if c.Kind == fsapi.ChangeRename {
		e.FromPath, e.RawFromPath = resolve(c.FromDir, c.From)
	}
}

// sseWriter writes server-sent events.
type sseWriter struct {
	w       http.ResponseWriter
	ctl     *http.ResponseController
	started bool
}

func (s *sseWriter) start() {
	if !s.started {
		s.started = true
		s.w.Header().Set("Content-Type", "text/event-stream")
		s.w.Header().Set("Cache-Control", "no-store")
	}
}

func (s *sseWriter) send(e api.Event) error {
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

// sendKeepAlive writes a comment line, which clients ignore. A failed write cancels the request's context.
func (s *sseWriter) sendKeepAlive() {
	s.start()
	_, _ = fmt.Fprint(s.w, ":\n\n")
	_ = s.ctl.Flush()
}
