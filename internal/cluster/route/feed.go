package route

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/door/s3"
)

// S3 events, /v1/events and links need the users, webhooks and bucket names, which only the first group has.
// Its leader therefore follows the change feed of each further group by long polling.

const (
	changesWait = 25 * time.Second       // duration of a long poll; must be below ChangeTimeout
	maxChanges  = 5000                   // per response, but a batch is never split
	idlePause   = 100 * time.Millisecond // after a response without changes
	// repeatDelay is the idle time after which Follow repeats its position. Readers persist their position at
	// most once a second, and could otherwise miss the last one.
	repeatDelay = 2 * time.Second
)

// Feeds is both ends of the change feed between groups. In the first group it implements httpdoor.Groups, and
// in a further group it serves the long polls. It is safe for concurrent use.
type Feeds struct {
	table   *Table
	changed chans.Broadcast
	moved   sync.Map // RemoteName to fsapi.VolumeID, for the sources of running and finished moves
}

// Numbers implements httpdoor.Groups.
func (fs *Feeds) Numbers(ctx context.Context) ([]uint32, error) { return fs.table.Numbers(ctx) }

// Endpoints returns the endpoint that the first group polls.
func (fs *Feeds) Endpoints() []rest.Endpoint {
	return []rest.Endpoint{rest.JSON(apiv1.GroupChanges, rest.RoleAdmin, fs.serveChanges)}
}

var errResponseFull = errors.New("the answer is full")

// serveChanges returns this group's batches from req.From on, and waits up to changesWait if there are none. If
// req.From is 0, it returns only the current position. It sets Lost if the batches are no longer retained.
func (fs *Feeds) serveChanges(ctx context.Context, req api.GroupChangesReq) (out api.GroupChanges, err error) {
	t := fs.table
	feed := t.o.Volumes.Feed()
	if req.From == 0 {
		out.Last, err = feed.Durable().Last(ctx)
		return out, err
	}
	out.Last = feed.Last()
	names := map[fsapi.VolumeID][]byte{} // empty for a volume that is left out
	nameOf := func(id fsapi.VolumeID) []byte {
		v := t.o.Volumes.ByID(id)
		if v == nil {
			return []byte(feed.FormerName(id))
		}
		if req.Hooked && !s3.HasWebhooks(t.o.Volumes.BucketSettings(ctx, id)) {
			return nil
		}
		return []byte(cmp.Or(v.Name(), feed.FormerName(id)))
	}
	pollCtx, cancel := context.WithTimeout(ctx, changesWait)
	defer cancel()
	to, done := max(out.Last, req.From), req.From-1
	err = feed.Read(pollCtx, req.From, to, func(seq uint64, changes []fsapi.Change) error {
		for i := range changes {
			c := &changes[i]
			if _, known := names[c.Volume]; !known {
				names[c.Volume] = nameOf(c.Volume)
			}
			if name := names[c.Volume]; len(name) > 0 && (!req.Hooked || c.Kind != fsapi.ChangeAttr) {
				out.Changes = append(out.Changes, api.GroupChange{
					Seq: seq, Volume: name, Kind: uint8(c.Kind), Type: uint8(c.Type), Ino: uint64(c.Ino), Dir: uint64(c.Dir),
					Name:    []byte(c.Name),
					FromDir: uint64(c.FromDir), From: []byte(c.From), Door: c.Door,
				})
			}
		}
		done = seq
		if len(out.Changes) >= maxChanges {
			return errResponseFull
		}
		return nil
	})
	switch {
	case err == nil:
		done = to
	case errors.Is(err, fsapi.NotExist):
		return api.GroupChanges{Last: out.Last, Lost: true}, nil
	case !errors.Is(err, errResponseFull) && pollCtx.Err() == nil:
		return out, err
	}
	// The reader will look up the changed files, and must not get stale results from its session's cache.
	if srv := t.o.Sessions(); srv != nil && len(out.Changes) > 0 {
		srv.AwaitInvalidations(ctx)
	}
	out.Last = done
	// Wait until the batches are durable. Readers persist sequence numbers, and those lost in a crash are reused.
	_, err = feed.Durable().Last(ctx)
	return out, cmp.Or(err, ctx.Err())
}

// Feed implements httpdoor.Groups.
func (fs *Feeds) Feed(group uint32, hooked bool) httpdoor.GroupFeed {
	return groupFeed{fs, fs.table.group(group), hooked}
}

// Holding implements httpdoor.Groups.
func (fs *Feeds) Holding(match func(id fsapi.VolumeID, name string) bool) (groups []uint32) {
	for _, rec := range fs.table.all() {
		if !slices.Contains(groups, rec.Group) && match(rec.ID, rec.Name) {
			groups = append(groups, rec.Group)
		}
	}
	slices.Sort(groups)
	return groups
}

// Changed implements httpdoor.Groups.
func (fs *Feeds) Changed() <-chan struct{} { return fs.changed.Next() }

// groupFeed implements httpdoor.GroupFeed.
type groupFeed struct {
	all    *Feeds
	group  *groupClient
	hooked bool
}

func (f groupFeed) read(ctx context.Context, from uint64, wait time.Duration) (api.GroupChanges, error) {
	got, err := callGroup(ctx, f.group, wait, apiv1.GroupChanges, api.GroupChangesReq{From: from, Hooked: f.hooked})
	return got, InGroup(f.group.number, err)
}

// Last implements httpdoor.GroupFeed.
func (f groupFeed) Last(ctx context.Context) (uint64, error) {
	got, err := f.read(ctx, 0, ChangeTimeout)
	return got.Last, err
}

// Follow implements httpdoor.GroupFeed.
func (f groupFeed) Follow(ctx context.Context, from uint64, fn func(seq uint64, changes []fsapi.Change) error) error {
	for wait := ChangeTimeout; ; {
		got, err := f.read(ctx, from, wait)
		shortPoll := wait == repeatDelay
		if err != nil && (!shortPoll || ctx.Err() != nil) {
			return err
		}
		wait = ChangeTimeout
		if err != nil {
			// A short poll times out when the feed is idle. A real failure recurs in the long poll that follows.
			got = api.GroupChanges{Last: from - 1}
		} else if got.Last >= from {
			wait = repeatDelay
		}
		if got.Lost {
			return fsapi.Errorf(fsapi.NotExist, "group %d no longer retains batch %d", f.group.number, from)
		}
		if err := f.deliver(got.Changes, fn); err != nil {
			return err
		}
		if err := fn(got.Last, nil); err != nil {
			return err
		}
		from = got.Last + 1
		if len(got.Changes) == 0 {
			_ = clock.Sleep(ctx, clock.Real, idlePause) // the next read reports a cancellation
		}
	}
}

// deliver calls fn once per batch in list. It translates remote names to the first group's volume IDs, and
// drops the changes of volumes without a route.
func (f groupFeed) deliver(list []api.GroupChange, fn func(seq uint64, changes []fsapi.Change) error) error {
	if len(list) == 0 {
		return nil
	}
	ids := f.all.volumeIDs()
	var batch []fsapi.Change
	for i := range list {
		c := &list[i]
		if id, routed := ids[RemoteName{f.group.number, string(c.Volume)}]; routed {
			batch = append(batch, fsapi.Change{
				Kind: fsapi.ChangeKind(c.Kind), Volume: id, Ino: fsapi.Ino(c.Ino), Dir: fsapi.Ino(c.Dir), Name: string(c.Name),
				FromDir: fsapi.Ino(c.FromDir), From: string(c.From), Type: fsapi.FileType(c.Type), Door: c.Door,
			})
		}
		if i+1 == len(list) || list[i+1].Seq != c.Seq {
			if err := fn(c.Seq, batch); err != nil {
				return err
			}
			batch = nil
		}
	}
	return nil
}

// volumeIDs maps the current and former remote names of routed volumes to their IDs.
func (fs *Feeds) volumeIDs() map[RemoteName]fsapi.VolumeID {
	ids := map[RemoteName]fsapi.VolumeID{}
	for _, rec := range fs.table.all() {
		ids[RemoteName{rec.Group, rec.There}] = rec.ID
	}
	for remote, id := range fs.moved.Range {
		ids[remote.(RemoteName)] = id.(fsapi.VolumeID)
	}
	return ids
}

// NoteMove keeps the changes at a move's source attributed to its volume after the route has changed.
func (fs *Feeds) NoteMove(m Move) { fs.moved.Store(RemoteName{m.From, m.Source}, m.ID) }
