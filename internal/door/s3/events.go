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
	b           *bucket
	tree        []string         // path of a moved directory; replaces name and o
	o           *keyspace.Object // has an empty key in a bucket event
	dir         fsapi.Ino        // nearest ancestor that still exists; 0 if none
	modeUnknown bool             // another door removed the object and its directory, so access cannot be checked
}

// pathChange is a change with the file's path, as names relative to dir.
type pathChange struct {
	fsapi.Change
	dir         fsapi.Ino
	names       []string
	removedDirs int    // number of leading names whose directories were removed since
	until       uint64 // if deferred: a feed batch by which dir had been removed
}

type volumeInode struct {
	volume fsapi.VolumeID
	ino    fsapi.Ino
}

// Limits on the removals that an eventTranslator defers.
const (
	maxHookWaiting     = 500_000
	maxListenerWaiting = 10_000
)

// eventTranslator turns change feed batches into object events for webhooks and listeners. It reads the current state
// of files, so it skips a write whose object is already gone; the removal event follows.
//
// Deleting the last object also removes its directory, often before the translator sees the object's removal. That
// removal is deferred until the directory's own removal supplies the missing name.
type eventTranslator struct {
	d           *Door
	wanted      func(b *bucket) bool
	limit       int                          // on count, and on the entries of a moved tree
	expandTrees bool                         // emit an event for each file of a moved directory
	deferred    map[volumeInode][]pathChange // by directory
	count       int                          // of deferred changes
	swept       uint64                       // the feed's last batch at the previous sweep
}

// errBehind stops a feed reader that would miss events. It has the same kind as the feed's own overrun error.
var errBehind = fsapi.Errorf(fsapi.NotExist, "too many files were removed or moved at once")

// translate returns the events of one batch. Call it for every batch in order. After an error, discard the translator;
// every error except errBehind is transient.
func (t *eventTranslator) translate(ctx context.Context, seq uint64, changes []fsapi.Change) (list []objectEvent, err error) {
	seen := map[[3]string]bool{}
	for i := range changes {
		for _, tr := range t.affectedPaths(&changes[i]) {
			found, err := t.eventsOf(ctx, &tr)
			if err != nil {
				return nil, err
			}
			for _, h := range found {
				if id := [3]string{h.name, h.b.name, h.o.Key}; !seen[id] {
					seen[id], list = true, append(list, h)
				}
			}
		}
	}
	if t.sweep(seq); t.count > t.limit {
		return nil, errBehind
	}
	return list, ctx.Err()
}

func (t *eventTranslator) eventsOf(ctx context.Context, tr *pathChange) (list []objectEvent, err error) {
	h, err := t.resolveEvent(ctx, tr)
	switch {
	case err != nil:
		return nil, ifTransient(err)
	case h.tree != nil:
		w := movedTree{ctx: ctx, keys: t.d.keysOf(h.b, t.d.root), kind: tr.Kind, left: t.limit, base: h}
		err = w.walk(tr.Ino, h.tree)
		return w.found, err
	case h.o != nil:
		list = append(list, h)
	}
	return list, nil
}

// ifTransient drops permanent errors. They mean that the file is not an object or is gone, which another event reports.
func ifTransient(err error) error {
	if fsapi.Transient(err) {
		return err
	}
	return nil
}

// movedTree collects the events for the objects below a renamed directory.
type movedTree struct {
	ctx   context.Context
	keys  *keyspace.Bucket
	kind  fsapi.ChangeKind
	base  objectEvent
	left  int // entries that may still be read
	found []objectEvent
}

func (w *movedTree) walk(dir fsapi.Ino, names []string) error {
	entries, err := w.readDir(dir)
	if err != nil {
		return ifTransient(err)
	}
	if w.left < 0 {
		return errBehind
	}
	for _, e := range entries {
		below := append(slices.Clip(names), e.Name)
		if e.Type == fsapi.TypeDirectory && e.Name != vfs.VersionsName {
			err = w.walk(e.Ino, below)
		} else if e.Type == fsapi.TypeRegular {
			err = w.add(dir, e.Ino, below)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (w *movedTree) readDir(dir fsapi.Ino) (entries []fsapi.Dirent, err error) {
	h, err := w.keys.FS.OpenDir(w.ctx, &fsapi.Cred{Door: fsapi.ParseDoor(door), NoTime: true}, dir)
	if err != nil {
		return nil, err
	}
	defer h.Close()
	err = h.ReadNames(w.ctx, "", "", func(e fsapi.Dirent, _ []byte) bool {
		entries = append(entries, e)
		w.left--
		return w.left >= 0
	})
	return entries, err
}

func (w *movedTree) add(dir, file fsapi.Ino, names []string) (err error) {
	h := w.base
	if w.kind == fsapi.ChangeRemove {
		h.modeUnknown = true
	} else {
		h.dir = dir
	}
	if h.name, h.o, err = classifyChange(w.ctx, w.keys, &fsapi.Change{Kind: w.kind, Ino: file}, names); err == nil && h.o != nil {
		w.found = append(w.found, h)
	}
	return ifTransient(err)
}

// affectedPaths returns the paths that c changes, including deferred removals that it resolves.
func (t *eventTranslator) affectedPaths(c *fsapi.Change) (list []pathChange) {
	own := pathChange{Change: *c, dir: c.Dir, names: []string{c.Name}}
	switch {
	case c.Type == fsapi.TypeDirectory && c.Kind == fsapi.ChangeRemove:
		list = t.takeDeferred(volumeInode{c.Volume, c.Ino})
		for i := range list {
			list[i].dir, list[i].names = c.Dir, append([]string{c.Name}, list[i].names...)
			list[i].removedDirs++
		}
		if c.Dir == fsapi.RootIno {
			list = append(list, own)
		}
	case c.Type == fsapi.TypeDirectory && c.Kind == fsapi.ChangeCreate && c.Dir == fsapi.RootIno:
		list = append(list, own)
	case c.Kind == fsapi.ChangeRename && (c.Type == fsapi.TypeRegular || c.Type == fsapi.TypeDirectory && t.expandTrees):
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

func madeByS3(c *fsapi.Change) bool {
	name, _, _ := strings.Cut(vfs.ShownDoor(c.Door), ":")
	return name == door
}

func (t *eventTranslator) takeDeferred(dir volumeInode) []pathChange {
	list := t.deferred[dir]
	delete(t.deferred, dir)
	t.count -= len(list)
	return list
}

func (t *eventTranslator) deferRemoval(tr *pathChange) {
	if t.deferred == nil {
		t.deferred = map[volumeInode][]pathChange{}
	}
	tr.until = t.d.o.Feed.Last()
	dir := volumeInode{tr.Volume, tr.dir}
	t.deferred[dir] = append(t.deferred[dir], *tr)
	t.count++
}

// sweep drops deferred removals whose directories vanished without a change of their own, as when a whole tree is removed.
func (t *eventTranslator) sweep(seq uint64) {
	if t.count == 0 || seq <= t.swept {
		return
	}
	t.swept = t.d.o.Feed.Last()
	for dir, list := range t.deferred {
		if list[len(list)-1].until < seq {
			t.takeDeferred(dir)
		}
	}
}

// resolveEvent maps tr to an event. h.o is nil if there is no event or tr was deferred.
func (t *eventTranslator) resolveEvent(ctx context.Context, tr *pathChange) (h objectEvent, err error) {
	fs, volume, err := t.d.o.Volumes.Volume(t.d.o.Feed.VolumeName(tr.Volume))
	if err != nil || t.d.o.Feed.VolumeName(tr.Volume) == "" { // a deleted volume has no name, and is not the default one
		return h, err
	}
	if tr.Kind == fsapi.ChangeContent {
		if tr.dir, tr.names[0], err = fs.Parent(ctx, tr.Ino); err != nil {
			return h, err
		}
	}
	path, err := vfs.PathOf(ctx, fs, tr.dir)
	if tr.Kind == fsapi.ChangeRemove && (errors.Is(err, fsapi.NotExist) || isStale(err)) {
		t.deferRemoval(tr)
		return h, nil
	}
	if err != nil {
		return h, err
	}
	names := slices.Concat(strings.FieldsFunc(path, func(c rune) bool { return c == '/' }), tr.names)
	name := volume
	if _, first, err := t.d.o.Volumes.Volume(""); err == nil && first == volume {
		if name, names = names[0], names[1:]; len(names) == 0 && tr.Type == fsapi.TypeDirectory {
			return t.bucketEvent(ctx, tr, name)
		}
	}
	moved := tr.Type == fsapi.TypeDirectory && tr.From != ""
	if len(names) == 0 || tr.Type != fsapi.TypeRegular && !moved {
		return h, nil
	}
	b, err := t.d.openBucket(ctx, name)
	if err != nil || b.volume != volume || !t.wanted(b) {
		return h, err
	}
	h = objectEvent{b: b, dir: tr.dir, modeUnknown: tr.removedDirs > 0 && !madeByS3(&tr.Change)}
	if moved {
		h.tree = names
		return h, nil
	}
	h.name, h.o, err = classifyChange(ctx, t.d.keysOf(b, t.d.root), &tr.Change, names)
	return h, err
}

// bucketEvent is resolveEvent for a top directory of the default volume.
func (t *eventTranslator) bucketEvent(ctx context.Context, tr *pathChange, name string) (h objectEvent, err error) {
	h.name = bucketCreated
	h.b, err = t.d.openBucket(ctx, name)
	if tr.Kind == fsapi.ChangeRemove {
		if err == nil || toAPIError(err).Code != "NoSuchBucket" || strings.HasPrefix(name, ".") {
			return h, err
		}
		h.name, h.b, err = bucketRemoved, &bucket{name: name, rules: &access.Bucket{Name: name}}, nil
	}
	if err == nil && t.wanted(h.b) {
		h.o = &keyspace.Object{}
	}
	return h, err
}

// classifyChange returns the event name and object for a change of the file at names in the bucket. The object is nil
// if there is no event.
func classifyChange(ctx context.Context, keys *keyspace.Bucket, c *fsapi.Change, names []string) (string, *keyspace.Object, error) {
	if n := len(names); n > 2 && names[n-3] == vfs.VersionsName { // in history, only a new delete marker is an event
		attr, err := keys.FS.Getattr(ctx, c.Ino)
		if err != nil || c.Kind == fsapi.ChangeRemove {
			return "", nil, err
		}
		value, err := keys.FS.Getxattr(ctx, keys.Server, c.Ino, vfs.ObjectXattr)
		o := &keyspace.Object{Version: objectmeta.Version{Attr: attr, Record: objectmeta.Parse(value), ID: objectmeta.VersionID(names[n-1]), Noncurrent: true}}
		if err != nil || !o.Record.Deleted {
			return "", nil, err
		}
		if o.Key, err = keys.KeyOf(ctx, append(names[:n-3:n-3], names[n-2])); o.Key == "" {
			return "", nil, err
		}
		return markerCreated, o, err
	}
	if strings.HasPrefix(names[len(names)-1], fsapi.TempPrefix) { // an unfinished upload of another door
		return "", nil, nil
	}
	key, err := keys.KeyOf(ctx, names)
	if err != nil || key == "" {
		return "", nil, err
	}
	o, err := keys.Find(ctx, key)
	switch {
	case c.Kind != fsapi.ChangeRemove:
		return objectCreated, o, err
	case isMissing(err):
		return objectRemoved, &keyspace.Object{Location: keyspace.Location{Key: key}, Version: objectmeta.Version{ID: objectmeta.NullVersion}}, nil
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

func (h *objectEvent) toRecord(opts *Options) eventRecord {
	b, o := h.b, h.o
	e := eventRecord{Version: "2.1", Source: "strake:s3", Region: opts.regionOf(&b.settings), Time: opts.Clock.Now().UTC(), Name: h.name}
	e.S3.Schema = "1.0"
	e.S3.Bucket.Name, e.S3.Bucket.ARN = b.name, "arn:aws:s3:::"+b.name
	e.S3.Object.Key, e.S3.Object.Sequencer = sigv4.Escape(o.Key, true), fmt.Sprintf("%016X", o.Attr.Change)
	if h.name == objectCreated {
		e.S3.Object.Size, e.S3.Object.ETag = o.Size(), o.ETag()
	}
	if b.settings.Versioning != "" && o.Key != "" {
		e.S3.Object.Version = o.ID
	}
	return e
}
