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

// The first group's leader has the users, the webhooks and the names of the buckets. So it reads the changes of the
// further groups, for S3 events, /v1/events and links. A request waits in the group until there is a change.

const (
	changesWait = 25 * time.Second       // for a batch, before a group answers without one; below ChangeTimeout
	maxChanges  = 5000                   // in an answer, unless one batch has more
	quietPause  = 100 * time.Millisecond // after an answer without changes
	// repeatDelay is when an idle feed reports its position once more, for readers that store it at most once a second.
	repeatDelay = 2 * time.Second
)

// Feeds implements httpdoor.Groups, and answers the first group in a further one. Safe for concurrent use.
type Feeds struct {
	table   *Table
	changed chans.Broadcast
	moved   sync.Map // the places that volumes leave or have left: fsapi.VolumeID by RemoteName
}

// Numbers implements httpdoor.Groups.
func (fs *Feeds) Numbers(ctx context.Context) ([]uint32, error) { return fs.table.Numbers(ctx) }

// Endpoints are the calls that a group answers for the first one.
func (fs *Feeds) Endpoints() []rest.Endpoint {
	return []rest.Endpoint{rest.JSON(apiv1.GroupChanges, rest.RoleAdmin, fs.ownChanges)}
}

var errEnough = errors.New("the answer is full")

// ownChanges reads the feed of this group.
func (fs *Feeds) ownChanges(ctx context.Context, req api.GroupChangesReq) (out api.GroupChanges, err error) {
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
	waiting, cancel := context.WithTimeout(ctx, changesWait)
	defer cancel()
	to, done := max(out.Last, req.From), req.From-1
	err = feed.Read(waiting, req.From, to, func(seq uint64, changes []fsapi.Change) error {
		for i := range changes {
			c := &changes[i]
			if _, known := names[c.Volume]; !known {
				names[c.Volume] = nameOf(c.Volume)
			}
			if name := names[c.Volume]; len(name) > 0 && (!req.Hooked || c.Kind != fsapi.ChangeAttr) {
				out.Changes = append(out.Changes, api.GroupChange{
					Seq: seq, Volume: name, Kind: uint8(c.Kind), Type: uint8(c.Type), Ino: uint64(c.Ino), Dir: uint64(c.Dir), Name: []byte(c.Name),
					FromDir: uint64(c.FromDir), From: []byte(c.From), Door: c.Door,
				})
			}
		}
		if done = seq; len(out.Changes) >= maxChanges {
			return errEnough
		}
		return nil
	})
	switch {
	case err == nil:
		done = to
	case errors.Is(err, fsapi.NotExist):
		return api.GroupChanges{Last: out.Last, Lost: true}, nil
	case !errors.Is(err, errEnough) && waiting.Err() == nil:
		return out, err
	}
	if srv := t.o.Sessions(); srv != nil && len(out.Changes) > 0 { // the reader looks the files up, and must not find them in its cache
		srv.AwaitInvalidations(ctx)
	}
	out.Last = done
	_, err = feed.Durable().Last(ctx) // readers store the numbers, and those of lost batches are used again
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
	got, err := ask(ctx, f.group, wait, apiv1.GroupChanges, api.GroupChangesReq{From: from, Hooked: f.hooked})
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
		if err != nil && (wait != repeatDelay || ctx.Err() != nil) {
			return err
		}
		if wait = ChangeTimeout; err != nil { // the next read reports a failure that lasts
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
		if from = got.Last + 1; len(got.Changes) == 0 {
			_ = clock.Sleep(ctx, clock.Real, quietPause) // the next read ends with ctx
		}
	}
}

// deliver calls fn for each batch in list, with the numbers that its volumes have in the first group.
func (f groupFeed) deliver(list []api.GroupChange, fn func(seq uint64, changes []fsapi.Change) error) error {
	if len(list) == 0 {
		return nil
	}
	numbers := f.all.places()
	var batch []fsapi.Change
	for i := range list {
		c := &list[i]
		if id, routed := numbers[RemoteName{f.group.number, string(c.Volume)}]; routed {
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

// places returns the number of each volume by its place in a further group, and by those that it has left.
func (fs *Feeds) places() map[RemoteName]fsapi.VolumeID {
	numbers := map[RemoteName]fsapi.VolumeID{}
	for _, rec := range fs.table.all() {
		numbers[RemoteName{rec.Group, rec.There}] = rec.ID
	}
	for place, id := range fs.moved.Range {
		numbers[place.(RemoteName)] = id.(fsapi.VolumeID)
	}
	return numbers
}

// NoteMove keeps the changes at a move's source attributed to its volume after the route has changed.
func (fs *Feeds) NoteMove(m Move) { fs.moved.Store(RemoteName{m.From, m.Source}, m.ID) }
