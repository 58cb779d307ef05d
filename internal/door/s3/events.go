package s3

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/s3/keyspace"
	"github.com/strakefs/strake/internal/transport/wire/sigv4"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// The supported event names, without the "s3:" prefix.
const (
	objectCreated = "ObjectCreated:Put"
	objectRemoved = "ObjectRemoved:Delete"
	markerCreated = "ObjectRemoved:DeleteMarkerCreated"
	bucketCreated = "BucketCreated:*"
	bucketRemoved = "BucketRemoved:*"
)

// objectEvent is a file system change expressed as an S3 event.
type objectEvent struct {
	name        string // of the event
	bucket      *bucket
	movedDir    []string         // path of a renamed directory, empty for the bucket itself; replaces name and object
	object      *keyspace.Object // has an empty key in a bucket event
	dir         fsapi.Ino        // nearest ancestor that still exists; 0 if none
	modeUnknown bool             // another door removed the object and its directory, so access cannot be checked
}

// pathChange is a change with the file's path, as names relative to dir.
type pathChange struct {
	fsapi.Change
	dir             fsapi.Ino
	names           []string
	removedDirs     int     // number of leading names whose directories were removed since
	isFormer        bool    // the path is from before a directory above the file was moved
	renamedBucket   *bucket // if the path begins with the former name of a bucket
	dirRemovedBySeq uint64  // if deferred: a feed batch by which dir had been removed
}

type volumeInode struct {
	volume fsapi.VolumeID
	ino    fsapi.Ino
}

// Limits on the removals that an eventTranslator defers.
const (
	maxWebhookDeferred  = 500_000
	maxListenerDeferred = 10_000
)

// eventsPerCall is how many events eventTranslator.overflow gets at a time.
const eventsPerCall = 1000

// eventTranslator turns change feed batches into object events for webhooks and listeners. It reads the current state
// of files, so it skips a write whose object is already gone; the removal event follows.
//
// Deleting the last object also removes its directory, often before the translator sees the object's removal. That
// removal is deferred until the directory's own removal supplies the missing name.
type eventTranslator struct {
	door        *Door
	feed        GroupFeed // that it reads
	wantsBucket func(b *bucket) bool
	limit       int                       // on deferredCount and, without overflow, on the entries of a moved tree
	overflow    func([]objectEvent) error // takes the first events of a large batch, so that memory stays bounded; may be nil

	found         []objectEvent                // of the current batch
	seen          map[[3]string]bool           // their names, buckets and keys
	moves         map[volumeInode][]recentMove // by the moved directory
	deferred      map[volumeInode][]pathChange // by directory
	deferredCount int
	sweptAtSeq    uint64 // the feed's last batch at the previous sweep
}

// errBehind stops a feed reader that would miss events. It has the same kind as the feed's own overrun error.
var errBehind = fsapi.Errorf(fsapi.NotExist, "too many files were removed or moved at once")

// translate returns the events of one batch. Call it for every batch in order. After an error, discard the translator;
// every error except errBehind is transient.
func (t *eventTranslator) translate(ctx context.Context, seq uint64, changes []fsapi.Change) ([]objectEvent, error) {
	t.found, t.seen = nil, map[[3]string]bool{}
	for i := range changes {
		paths, err := t.linkedPaths(ctx, &changes[i])
		if err != nil {
			return nil, err
		}
		if paths == nil {
			paths = t.affectedPaths(&changes[i])
		}
		for _, change := range paths {
			former, err := t.formerPaths(ctx, &change)
			if err != nil {
				return nil, err
			}
			for _, change := range append(former, change) {
				if err := t.addEventsOf(ctx, &change); err != nil {
					return nil, err
				}
			}
		}
	}
	if t.sweepDeferred(ctx, seq); t.deferredCount > t.limit {
		return nil, errBehind
	}
	t.sweepMoves(seq)
	return t.found, ctx.Err()
}

// isSettled reports whether no later batch can add events to those translated so far.
func (t *eventTranslator) isSettled() bool { return t.deferredCount == 0 && len(t.moves) == 0 }

func (t *eventTranslator) addEventsOf(ctx context.Context, change *pathChange) error {
	h, err := t.resolveEvent(ctx, change)
	switch {
	case err != nil:
		return ifTransient(err)
	case h.movedDir != nil:
		return t.addMovedTree(ctx, change, h)
	case h.object != nil:
		return t.add(h)
	}
	return nil
}

// add adds an event, unless the batch has it already.
func (t *eventTranslator) add(h objectEvent) error {
	if id := [3]string{h.name, h.bucket.name, h.object.Key}; !t.seen[id] {
		t.seen[id], t.found = true, append(t.found, h)
	}
	if t.overflow == nil || len(t.found) < eventsPerCall {
		return nil
	}
	full := t.found
	t.found = nil
	clear(t.seen)
	return t.overflow(full)
}

// ifTransient drops permanent errors. They mean that the file is not an object or is gone, which another event reports.
func ifTransient(err error) error {
	// The last kinds are those of another metadata group during a failover or a move.
	if fsapi.FailureOf(err) == fsapi.FailureUnavailable || fsapi.IsMediaError(err) ||
		slices.Contains([]fsapi.Kind{fsapi.Closed, fsapi.Fenced}, fsapi.KindOf(err)) {
		return err
	}
	return nil
}

// affectedPaths returns the paths that c changes, including deferred removals that it resolves.
func (t *eventTranslator) affectedPaths(c *fsapi.Change) (list []pathChange) {
	own := pathChange{Change: *c, dir: c.Dir, names: []string{c.Name}}
	switch {
	case c.Type == fsapi.TypeDirectory && c.Kind == fsapi.ChangeRemove:
		dir := volumeInode{c.Volume, c.Ino}
		for _, below := range t.takeDeferred(dir) {
			below.removedDirs++
			list = append(list, t.pathsBefore(dir, below)...)
			below.dir, below.names = c.Dir, append([]string{c.Name}, below.names...)
			list = append(list, below)
		}
		if c.Dir == fsapi.RootIno {
			list = append(list, own)
		}
	case c.Type == fsapi.TypeDirectory && c.Kind == fsapi.ChangeCreate && c.Dir == fsapi.RootIno:
		list = append(list, own)
	case c.Kind == fsapi.ChangeRename && (c.Type == fsapi.TypeRegular || c.Type == fsapi.TypeDirectory):
		from := pathChange{Change: *c, dir: c.FromDir, names: []string{c.From}}
		from.Kind = fsapi.ChangeRemove
		if list = append(list, own); !madeByS3(c) { // S3 renames only temporary files and versions
			list = append(list, from)
		}
	case c.Type == fsapi.TypeRegular && c.Kind != fsapi.ChangeAttr:
		list = append(list, own)
	}
	return list
}

// linkedPaths returns all names of a hard-linked file whose content c changes, and nil for any other change.
func (t *eventTranslator) linkedPaths(ctx context.Context, c *fsapi.Change) (list []pathChange, err error) {
	if !c.HasOtherNames() {
		return nil, nil
	}
	fs, _, err := t.door.opts.Volumes.Volume(t.door.opts.Feed.VolumeName(c.Volume))
	lister, ok := fs.(vfs.LinkLister)
	if err != nil || !ok {
		return nil, ifTransient(err)
	}
	links, err := lister.HardLinks(ctx, c.Ino)
	for _, l := range links {
		list = append(list, pathChange{Change: *c, dir: l.Dir, names: []string{l.Name}})
	}
	return list, ifTransient(err)
}

func madeByS3(c *fsapi.Change) bool {
	name, _, _ := strings.Cut(vfs.DoorDisplayName(c.Door), ":")
	return name == doorName
}

func (t *eventTranslator) takeDeferred(dir volumeInode) []pathChange {
	list := t.deferred[dir]
	delete(t.deferred, dir)
	t.deferredCount -= len(list)
	return list
}

func (t *eventTranslator) deferRemoval(ctx context.Context, change *pathChange) (err error) {
	if change.dirRemovedBySeq, err = t.feed.Last(ctx); err != nil {
		return fsapi.Wrap(fsapi.IO, err, "read the feed")
	}
	if t.deferred == nil {
		t.deferred = map[volumeInode][]pathChange{}
	}
	dir := volumeInode{change.Volume, change.dir}
	t.deferred[dir] = append(t.deferred[dir], *change)
	t.deferredCount++
	return nil
}

// sweepDeferred drops deferred removals whose directories vanished without a change of their own, as when a whole tree is removed.
func (t *eventTranslator) sweepDeferred(ctx context.Context, seq uint64) {
	if t.deferredCount == 0 || seq <= t.sweptAtSeq {
		return
	}
	t.sweptAtSeq, _ = t.feed.Last(ctx) // after an error the next batch sweeps again
	for dir, list := range t.deferred {
		if list[len(list)-1].dirRemovedBySeq < seq {
			t.takeDeferred(dir)
		}
	}
}

// resolveEvent maps a change to an event. The event's object is nil for a renamed directory, a deferred removal, or a
// change that is no event.
func (t *eventTranslator) resolveEvent(ctx context.Context, change *pathChange) (h objectEvent, err error) {
	fs, volume, err := t.door.opts.Volumes.Volume(t.door.opts.Feed.VolumeName(change.Volume))
	if err != nil || t.door.opts.Feed.VolumeName(change.Volume) == "" { // a deleted volume has no name, and is not the default one
		return h, err
	}
	if change.Kind == fsapi.ChangeContent && change.dir == 0 {
		if change.dir, change.names[0], err = fs.Parent(ctx, change.Ino); err != nil {
			return h, err
		}
	}
	path, err := vfs.PathOf(ctx, fs, change.dir)
	if change.Kind == fsapi.ChangeRemove && (errors.Is(err, fsapi.NotExist) || isStale(err)) {
		return h, t.deferRemoval(ctx, change)
	}
	if err != nil {
		return h, err
	}
	names := slices.Concat(strings.FieldsFunc(path, func(c rune) bool { return c == '/' }), change.names)
	name, moved := volume, change.Type == fsapi.TypeDirectory && change.From != ""
	if _, first, err := t.door.opts.Volumes.Volume(""); err == nil && first == volume {
		name, names = names[0], names[1:]
	}
	if len(names) == 0 && change.Type == fsapi.TypeDirectory {
		err = ifTransient(t.addBucketEvent(ctx, change, name))
		if err == nil && moved && change.Kind == fsapi.ChangeRemove {
			change.renamedBucket, err = t.door.openRenamedBucket(ctx, fs, volume, name, change.Ino)
		}
	}
	if err != nil || !moved && (len(names) == 0 || change.Type != fsapi.TypeRegular) {
		return h, err
	}
	b := change.renamedBucket
	if b == nil {
		b, err = t.door.openBucket(ctx, name)
	}
	if err != nil || b.volume != volume || !t.wantsBucket(b) {
		return h, err
	}
	h = objectEvent{bucket: b, dir: change.dir, modeUnknown: change.removedDirs > 0 && !madeByS3(&change.Change)}
	if moved {
		h.movedDir = names
		return h, nil
	}
	keys, err := t.door.eventKeysOf(ctx, b)
	if err == nil {
		h.name, h.object, err = classifyChange(ctx, keys, &change.Change, names)
	}
	return h, err
}

// addBucketEvent adds the event of a change of a top directory of the default volume.
func (t *eventTranslator) addBucketEvent(ctx context.Context, change *pathChange, name string) (err error) {
	h := objectEvent{name: bucketCreated, object: &keyspace.Object{}}
	h.bucket, err = t.door.openBucket(ctx, name)
	if change.Kind == fsapi.ChangeRemove {
		if err == nil || toAPIError(err).Code != "NoSuchBucket" || strings.HasPrefix(name, ".") {
			return err
		}
		h.name, h.bucket, err = bucketRemoved, &bucket{name: name, authorizer: &access.Bucket{Name: name}}, nil
	}
	if err != nil || !t.wantsBucket(h.bucket) {
		return err
	}
	return t.add(h)
}

// classifyChange returns the event name and object for a change of the file at names in the bucket. The object is nil
// if there is no event.
func classifyChange(ctx context.Context, keys eventKeys, c *fsapi.Change, names []string) (string, *keyspace.Object, error) {
	if n := len(names); n > 2 && names[n-3] == vfs.VersionsName { // in history, only a new delete marker is an event
		attr, err := keys.FS.Getattr(ctx, c.Ino)
		if err != nil || c.Kind == fsapi.ChangeRemove {
			return "", nil, err
		}
		value, err := keys.FS.Getxattr(ctx, keys.ServerCred, c.Ino, vfs.ObjectXattr)
		o := &keyspace.Object{
			Version: objectmeta.Version{Attr: attr, Record: objectmeta.Parse(value), ID: objectmeta.VersionID(names[n-1]), Noncurrent: true},
		}
		if err != nil || !o.Record.IsDeleteMarker {
			return "", nil, err
		}
		if o.Key, err = keys.KeyOf(ctx, append(names[:n-3:n-3], names[n-2])); o.Key == "" {
			return "", nil, err
		}
		return markerCreated, o, err
	}
	isTemp := func(name string) bool { return strings.HasPrefix(name, fsapi.TempPrefix) }
	if isTemp(names[len(names)-1]) || !madeByS3(c) && slices.ContainsFunc(names, isTemp) { // an unfinished upload or copy of another door
		return "", nil, nil
	}
	key, err := keys.KeyOf(ctx, names)
	if err != nil || key == "" {
		return "", nil, err
	}
	o, err := keys.findPresent(ctx, key)
	switch {
	case c.Kind != fsapi.ChangeRemove:
		return objectCreated, o, err
	case isMissing(err):
		return objectRemoved, &keyspace.Object{
			Location: keyspace.Location{Key: key}, Version: objectmeta.Version{ID: objectmeta.NullVersion},
		}, nil
	}
	return "", nil, err // replaced since; another event reports that
}

// eventRecord is the JSON of an S3 event notification.
type eventRecord struct {
	Version string    `json:"eventVersion"`
	Source  string    `json:"eventSource"`
	Region  string    `json:"awsRegion"`
	Time    time.Time `json:"eventTime"`
	Name    string    `json:"eventName"`
	S3      struct {
		Schema string `json:"s3SchemaVersion"`
		Rule   string `json:"configurationId"`
		Bucket struct {
			Name string `json:"name"`
			ARN  string `json:"arn"`
		} `json:"bucket"`
		Object struct {
			Key       string            `json:"key"` // for webhooks, escaped as in URLs
			Size      int64             `json:"size,omitempty"`
			ETag      string            `json:"eTag,omitempty"`
			Version   string            `json:"versionId,omitempty"`
			Sequencer string            `json:"sequencer"`
			Type      string            `json:"contentType,omitempty"`  // for listeners only
			Meta      map[string]string `json:"userMetadata,omitempty"` // as Type
		} `json:"object"`
	} `json:"s3"`
}

func (oe *objectEvent) toRecord(opts *Options) eventRecord {
	b, o := oe.bucket, oe.object
	e := eventRecord{Version: "2.1", Source: "strake:s3", Region: opts.regionOf(&b.settings), Time: opts.Clock.Now().UTC(), Name: oe.name}
	e.S3.Schema = "1.0"
	e.S3.Bucket.Name, e.S3.Bucket.ARN = b.name, "arn:aws:s3:::"+b.name
	e.S3.Object.Key, e.S3.Object.Sequencer = sigv4.Escape(o.Key, true), fmt.Sprintf("%016X", o.Attr.Change)
	if oe.name == objectCreated {
		e.S3.Object.Size, e.S3.Object.ETag = o.Size(), o.ETag()
	}
	if b.settings.Versioning != "" && o.Key != "" { // a save is not marked as shown, which would keep every temporary file
		e.S3.Object.Version = o.ID
	}
	return e
}
