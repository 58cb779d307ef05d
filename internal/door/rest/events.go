package rest

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

var changeNames = map[fsapi.ChangeKind]string{
	fsapi.ChangeCreate: "create", fsapi.ChangeRemove: "remove", fsapi.ChangeRename: "rename",
	fsapi.ChangeContent: "content", fsapi.ChangeAttr: "attr",
}

// keepAlive is the interval of heartbeats on the feed, by which proxies and clients detect a dead connection.
const keepAlive = 15 * time.Second

// feedPosition is the place of an event stream in the logs of its metadata groups.
type feedPosition struct {
	groups []uint32          // in order; never empty
	seq    map[uint32]uint64 // by group, the transaction at which to resume
}

// String returns the id of an event: the position in the first group, then ",GROUP:POSITION" for each other one.
func (p *feedPosition) String() string {
	id := strconv.AppendUint(nil, p.seq[p.groups[0]], 10)
	for _, group := range p.groups[1:] {
		id = fmt.Appendf(id, ",%d:%d", group, cmp.Or(p.seq[group], 1))
	}
	return string(id)
}

// feedItem is one transaction of a group.
type feedItem struct {
	group   uint32
	seq     uint64
	changes []fsapi.Change
}

// serveEvents streams changes as server-sent events (WHATWG HTML, 9.2). An event's id is a feedPosition. Delivery is at
// least once: a client that resumes may see the last transaction of each group again.
func (d *Door) serveEvents(w http.ResponseWriter, r *http.Request, q apiv1.EventsQuery) error {
	if IsNonAdminUser(r.Context()) { // an event is not checked against the modes of directories
		return fsapi.Errorf(fsapi.Access, "the feed of changes is for tokens and administrators")
	}
	var following sync.WaitGroup
	defer following.Wait()
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	ctx, err := d.asSambaUser(ctx, q.SambaUser)
	if err != nil {
		return err
	}
	groups, changed, err := d.eventGroups(ctx, q.Volume)
	if err != nil {
		return err
	}
	at, err := d.firstPosition(ctx, groups, cmp.Or(r.Header.Get("Last-Event-ID"), q.From))
	if err != nil {
		return err
	}
	w.Header().Set(api.FirstEventHeader, strconv.FormatUint(at.seq[groups[0]], 10))
	if groups[0] != 0 {
		w.Header().Set(api.EventGroupHeader, fmt.Sprint(groups[0]))
	}
	s := &sseWriter{w: w, ctl: http.NewResponseController(w), at: at}
	items, done := make(chan feedItem), make(chan error, len(groups))
	existed := q.Volume != "" && !d.lacksVolume(ctx, q.Volume)
	for group, from := range at.seq {
		following.Go(func() {
			done <- d.feedOf(group).Follow(ctx, from, func(seq uint64, changes []fsapi.Change) error {
				select {
				case items <- feedItem{group, seq, changes}:
					return nil
				case <-ctx.Done():
					return ctx.Err()
				}
			})
		})
	}
	tick := time.NewTicker(keepAlive)
	defer tick.Stop()
	opened := time.NewTimer(10 * time.Millisecond) // send the headers soon, but let Follow fail first
	defer opened.Stop()
	for !existed || !d.lacksVolume(ctx, q.Volume) { // else it was renamed or removed, and the feed would stay silent
		select {
		case it := <-items:
			if d.sendEvents(ctx, s, &q, it) != nil {
				return nil
			}
		case <-changed:
			if at.groups, changed, err = d.eventGroups(ctx, q.Volume); err != nil {
				return nil
			}
			if !slices.Equal(at.groups, groups) { // the client resumes with the feeds that it needs now
				s.sendKeepAlive()
				return nil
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
	return nil
}

func (d *Door) sendEvents(ctx context.Context, s *sseWriter, q *apiv1.EventsQuery, it feedItem) error {
	if len(it.changes) == 0 { // a progress report: the group has sent everything up to seq
		it.seq++
	}
	s.at.seq[it.group] = it.seq
	for i := range it.changes {
		c, ok := d.shownChange(ctx, q.Volume, it.changes[i])
		if ok && q.SambaUser != "" {
			c, ok = d.listableChange(ctx, c)
		}
		if !ok {
			continue
		}
		e := d.eventOf(s.at.seq[s.at.groups[0]], &c) // clients resume by Seq, too, so it always counts in one log
		if q.Paths {
			d.addPaths(ctx, &e, &c)
		}
		if err := s.send(e); err != nil {
			return err
		}
	}
	return nil
}

// eventGroups returns the metadata groups that have the events of a volume, or for "" of all the caller's volumes.
// changed is closed when the set may have changed.
func (d *Door) eventGroups(ctx context.Context, only string) (groups []uint32, changed <-chan struct{}, err error) {
	if d.o.Groups == nil {
		return []uint32{0}, nil, nil
	}
	changed = d.o.Groups.Changed()
	if only == "" && !VolumeLimited(ctx) {
		groups, err = d.o.Groups.Numbers(ctx)
	} else {
		groups = d.o.Groups.Holding(func(_ fsapi.VolumeID, name string) bool {
			return (only == "" || name == only) && CheckVolume(ctx, name) == nil
		})
	}
	if only == "" || len(groups) == 0 {
		groups = slices.Insert(groups, 0, 0)
	}
	return groups, changed, err
}

func (d *Door) feedOf(group uint32) httpdoor.GroupFeed {
	if group == 0 {
		return d.o.Feed
	}
	return d.o.Groups.Feed(group, false)
}

// lacksVolume reports whether the caller has no volume of a name.
func (d *Door) lacksVolume(ctx context.Context, name string) bool {
	_, err := d.openView(ctx, name)
	return errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.Access)
}

// shownChange drops or redacts a change that the caller may not see. only selects a volume; "" selects all.
func (d *Door) shownChange(ctx context.Context, only string, c fsapi.Change) (fsapi.Change, bool) {
	volume := d.o.Feed.VolumeName(c.Volume)
	if only != "" && volume != only || CheckVolume(ctx, volume) != nil {
		return c, false
	}
	if !callerOf(ctx).grant.Confined() {
		return c, true
	}
	view, err := d.openView(ctx, volume)
	if err != nil || volume == "" { // a deleted volume has no name, and is not the default one
		return c, false
	}
	return view.FilterChange(ctx, c)
}

// firstPosition returns where a stream begins: at the event with an id, or for "" at the present. An id that is one
// number counts in the first group, and the others begin at the present. fsapi.NotExist if a further group no longer has
// the position.
func (d *Door) firstPosition(ctx context.Context, groups []uint32, id string) (*feedPosition, error) {
	given := map[uint32]uint64{}
	for part := range strings.SplitSeq(fmt.Sprint(groups[0], ":", id), ",") {
		left, right, _ := strings.Cut(part, ":")
		group, gerr := strconv.ParseUint(left, 10, 32)
		if seq, err := strconv.ParseUint(right, 10, 64); err == nil && gerr == nil {
			given[uint32(group)] = seq
		} else if id != "" {
			return nil, fsapi.Errorf(fsapi.Invalid, "%q is not the id of an event", id)
		}
	}
	at := &feedPosition{groups, map[uint32]uint64{}}
	for _, group := range groups {
		from, named := given[group]
		if named && group == 0 {
			at.seq[group] = from
			continue
		}
		last, err := d.feedOf(group).Last(ctx)
		// If the id lists several groups but not this one, the group was created later, and is read from its start.
		from = max(from, 1)
		if !named && len(given) < 2 {
			from = last + 1
		}
		at.seq[group] = from
		// Check now that the position is retained. Once the headers are sent, the error cannot be reported.
		if err == nil && from != last+1 {
			err = d.feedOf(group).Follow(ctx, from, func(uint64, []fsapi.Change) error { return errRetained })
		}
		if err != nil && !errors.Is(err, errRetained) {
			return nil, err
		}
	}
	return at, nil
}

// errRetained ends a probe of a feed at its first transaction.
var errRetained = errors.New("the feed has the position")

func (d *Door) eventOf(seq uint64, c *fsapi.Change) api.Event {
	e := api.Event{
		Seq: seq, Kind: changeNames[c.Kind], Ino: c.Ino.Serial(), Dir: c.Dir.Serial(), Name: c.Name, RawName: api.RawIfNotUTF8(c.Name),
		Door: vfs.DoorDisplayName(c.Door), Type: api.TypeName(c.Type), Volume: d.o.Feed.VolumeName(c.Volume),
	}
	if c.Kind == fsapi.ChangeRename {
		e.FromDir, e.From, e.RawFrom = c.FromDir.Serial(), c.From, api.RawIfNotUTF8(c.From)
	}
	return e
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
	at      *feedPosition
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
	if _, err := fmt.Fprintf(s.w, "id: %s\nevent: %s\ndata: %s\n\n", s.at, e.Kind, b); err != nil {
		return err
	}
	return s.ctl.Flush()
}

// sendKeepAlive writes a comment line, which clients ignore. A failed write cancels the request's context.
func (s *sseWriter) sendKeepAlive() {
	s.start()
	if len(s.at.groups) > 1 { // api.FirstEventHeader has room for one number
		_, _ = fmt.Fprintf(s.w, "id: %s\n", s.at)
	}
	_, _ = fmt.Fprint(s.w, ":\n\n")
	_ = s.ctl.Flush()
}
