package s3

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/sigv4"
	"github.com/strakefs/strake/internal/vfs"
)

// The events that there are, named without "s3:".
const (
	objectCreated = "ObjectCreated:Put"
	objectRemoved = "ObjectRemoved:Delete"
	markerCreated = "ObjectRemoved:DeleteMarkerCreated"
	bucketCreated = "BucketCreated:*"
	bucketRemoved = "BucketRemoved:*"
)

// happening is a change of a file, as S3 sees it.
type happening struct {
	name string // of the event
	b    *bucket
	tree []string  // the names of a directory that was moved, in place of name and o
	o    *object   // its key is "" in an event of a bucket
	dir  fsapi.Ino // the innermost directory above it that still exists; 0: none
	dark bool      // another door removed it from a directory that is gone, whose mode is not known
}

// trail is a change with the way to its file from a directory.
type trail struct {
	fsapi.Change
	dir   fsapi.Ino
	names []string
	gone  int    // so many of the first names are those of directories that were removed since
	until uint64 // of one that waits: the batch by which dir was removed
}

// inode is a file of any volume.
type inode struct {
	volume fsapi.VolumeID
	ino    fsapi.Ino
}

// Bounds of the removals that a translator remembers.
const (
	maxHookWaiting     = 500_000
	maxListenerWaiting = 10_000
)

// translator turns the batches of the feed into happenings, for webhooks and listeners alike. It looks at files as
// they are now, so it leaves out a write whose object is gone already: the removal follows.
//
// The last object of a directory takes it along, often before its own removal is read. That removal then waits for the
// change that tells the directory's name.
type translator struct {
	d       *Door
	wanted  func(b *bucket) bool
	most    int               // trails in waiting
	trees   bool              // it tells of each file in a directory that is moved, up to most
	waiting map[inode][]trail // by directory
	count   int               // of the trails in waiting
	swept   uint64            // the last batch of the feed when waiting was last swept
}

// errBehind ends a reader of the feed that would miss events. Its kind is the feed's for that.
var errBehind = fsapi.Errorf(fsapi.NotExist, "too many files were removed or moved at once")

// translate takes each batch in order. After an error, which passes unless it is errBehind, it must be replaced.
func (t *translator) translate(ctx context.Context, seq uint64, changes []fsapi.Change) (list []happening, err error) {
	seen := map[[3]string]bool{}
	for i := range changes {
		for _, tr := range t.trails(&changes[i]) {
			q := &request{Door: t.d, ctx: ctx, r: &http.Request{Header: http.Header{}, URL: &url.URL{}}, who: iam.Nobody(), cred: t.d.root}
			found, err := t.all(q, &tr)
			if err != nil {
				return nil, err
			}
			for _, h := range found {
				if id := [3]string{h.name, h.b.name, h.o.key}; !seen[id] {
					seen[id], list = true, append(list, h)
				}
			}
		}
	}
	if t.sweep(seq); t.count > t.most {
		return nil, errBehind
	}
	return list, ctx.Err()
}

// all are the happenings of a trail.
func (t *translator) all(q *request, tr *trail) (list []happening, err error) {
	h, err := t.follow(q, tr)
	switch {
	case err != nil:
		return nil, ifTransient(err)
	case h.tree != nil:
		w := movedTree{q: q, kind: tr.Kind, left: t.most, base: h}
		err = w.walk(tr.Ino, h.tree)
		return w.found, err
	case h.o != nil:
		list = append(list, h)
	}
	return list, nil
}

// ifTransient drops an error that means that a file is no object, or has gone since: another event tells of that.
func ifTransient(err error) error {
	if fsapi.Transient(err) {
		return err
	}
	return nil
}

// movedTree finds the objects that came or went with a directory.
type movedTree struct {
	q     *request
	kind  fsapi.ChangeKind
	base  happening
	left  int // names that may still be looked at
	found []happening
}

func (w *movedTree) walk(dir fsapi.Ino, names []string) error {
	entries, err := w.read(dir)
	if err != nil {
		return ifTransient(err)
	}
	if w.left < 0 {
		return errBehind
	}
	for _, e := range entries {
		below := append(slices.Clip(names), e.Name)
		if e.Type == fsapi.TypeDirectory && e.Name != versionsName {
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

func (w *movedTree) read(dir fsapi.Ino) (entries []fsapi.Dirent, err error) {
	h, err := w.q.b.fs.OpenDir(w.q.ctx, &fsapi.Cred{Door: door, NoTime: true}, dir)
	if err != nil {
		return nil, err
	}
	defer h.Close()
	err = h.ReadNames(w.q.ctx, "", "", func(e fsapi.Dirent, _ []byte) bool {
		entries = append(entries, e)
		w.left--
		return w.left >= 0
	})
	return entries, err
}

func (w *movedTree) add(dir, file fsapi.Ino, names []string) (err error) {
	h := w.base
	if w.kind == fsapi.ChangeRemove {
		h.dark = true
	} else {
		h.dir = dir
	}
	if h.name, h.o, err = happened(w.q, &fsapi.Change{Kind: w.kind, Ino: file}, names); err == nil && h.o != nil {
		w.found = append(w.found, h)
	}
	return ifTransient(err)
}

// trails are the files that a change tells of.
func (t *translator) trails(c *fsapi.Change) (list []trail) {
	own := trail{Change: *c, dir: c.Dir, names: []string{c.Name}}
	switch {
	case c.Type == fsapi.TypeDirectory && c.Kind == fsapi.ChangeRemove:
		list = t.take(inode{c.Volume, c.Ino})
		for i := range list {
			list[i].dir, list[i].names = c.Dir, append([]string{c.Name}, list[i].names...)
			list[i].gone++
		}
		if c.Dir == fsapi.RootIno {
			list = append(list, own)
		}
	case c.Type == fsapi.TypeDirectory && c.Kind == fsapi.ChangeCreate && c.Dir == fsapi.RootIno:
		list = append(list, own)
	case c.Kind == fsapi.ChangeRename && (c.Type == fsapi.TypeRegular || c.Type == fsapi.TypeDirectory && t.trees):
		from := trail{Change: *c, dir: c.FromDir, names: []string{c.From}}
		from.Kind = fsapi.ChangeRemove
		if list = append(list, own); !madeByS3(c) { // S3 renames only what it receives, and versions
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

func (t *translator) take(dir inode) []trail {
	list := t.waiting[dir]
	delete(t.waiting, dir)
	t.count -= len(list)
	return list
}

func (t *translator) wait(tr *trail) {
	if t.waiting == nil {
		t.waiting = map[inode][]trail{}
	}
	tr.until = t.d.o.Feed.Last()
	dir := inode{tr.Volume, tr.dir}
	t.waiting[dir] = append(t.waiting[dir], *tr)
	t.count++
}

// sweep forgets the removals whose directories went without a change of their own, as in a tree that is removed whole.
func (t *translator) sweep(seq uint64) {
	if t.count == 0 || seq <= t.swept {
		return
	}
	t.swept = t.d.o.Feed.Last()
	for dir, list := range t.waiting {
		if list[len(list)-1].until < seq {
			t.take(dir)
		}
	}
}

// follow says what a trail is for S3; h.o is nil where it is nothing, or must wait. It sets q.b.
func (t *translator) follow(q *request, tr *trail) (h happening, err error) {
	fs, volume, err := q.o.Volumes.Volume(q.o.Feed.VolumeName(tr.Volume))
	if err != nil || q.o.Feed.VolumeName(tr.Volume) == "" { // a deleted volume has no name, and is not the default one
		return h, err
	}
	if tr.Kind == fsapi.ChangeContent {
		if tr.dir, tr.names[0], err = fs.Parent(q.ctx, tr.Ino); err != nil {
			return h, err
		}
	}
	path, err := vfs.PathOf(q.ctx, fs, tr.dir)
	if tr.Kind == fsapi.ChangeRemove && (errors.Is(err, fsapi.NotExist) || isGone(err)) {
		t.wait(tr)
		return h, nil
	}
	if err != nil {
		return h, err
	}
	names := slices.Concat(strings.FieldsFunc(path, func(c rune) bool { return c == '/' }), tr.names)
	name := volume
	if _, first, err := q.o.Volumes.Volume(""); err == nil && first == volume {
		if name, names = names[0], names[1:]; len(names) == 0 && tr.Type == fsapi.TypeDirectory {
			return t.ofBucket(q, tr, name)
		}
	}
	moved := tr.Type == fsapi.TypeDirectory && tr.From != ""
	if len(names) == 0 || tr.Type != fsapi.TypeRegular && !moved {
		return h, nil
	}
	if q.b, err = q.openBucket(name); err != nil || q.b.volume != volume || !t.wanted(q.b) {
		return h, err
	}
	h = happening{b: q.b, dir: tr.dir, dark: tr.gone > 0 && !madeByS3(&tr.Change)}
	if moved {
		h.tree = names
		return h, nil
	}
	h.name, h.o, err = happened(q, &tr.Change, names)
	return h, err
}

// ofBucket is follow for a directory at the root of the default volume.
func (t *translator) ofBucket(q *request, tr *trail, name string) (h happening, err error) {
	h.name = bucketCreated
	h.b, err = q.openBucket(name)
	if tr.Kind == fsapi.ChangeRemove {
		if err == nil || asAPI(err).Code != "NoSuchBucket" || strings.HasPrefix(name, ".") {
			return h, err
		}
		h.name, h.b, err = bucketRemoved, &bucket{name: name, rules: &access.Bucket{Name: name}}, nil
	}
	if err == nil && t.wanted(h.b) {
		h.o = &object{}
	}
	return h, err
}

// happened says what a change of the file with some names in the bucket is.
func happened(q *request, c *fsapi.Change, names []string) (string, *object, error) {
	if n := len(names); n > 2 && names[n-3] == versionsName { // only a marker tells of something new
		attr, err := q.b.fs.Getattr(q.ctx, c.Ino)
		if err != nil || c.Kind == fsapi.ChangeRemove {
			return "", nil, err
		}
		o := &object{attr: attr, old: names[n-1]}
		if err := q.load(o); err != nil || !o.rec.Deleted {
			return "", nil, err
		}
		if o.key, err = keyOf(q, append(names[:n-3:n-3], names[n-2])); o.key == "" {
			return "", nil, err
		}
		return markerCreated, o, err
	}
	if strings.HasPrefix(names[len(names)-1], fsapi.TempPrefix) { // another door still receives it
		return "", nil, nil
	}
	key, err := keyOf(q, names)
	if err != nil || key == "" {
		return "", nil, err
	}
	o, err := q.find(key)
	switch {
	case c.Kind != fsapi.ChangeRemove:
		return objectCreated, o, err
	case isMissing(err):
		return objectRemoved, &object{place: place{key: key}}, nil
	}
	return "", nil, err // another file took its place, of which another event tells
}

// keyOf is the key that some names stand for; "" where they stand for none. It looks files up only for names that are
// hashes, since those of a removed key may be gone.
func keyOf(q *request, names []string) (string, error) {
	if names[len(names)-1] == selfName {
		names = names[:len(names)-1]
	}
	parts := make([]string, len(names))
	for i, name := range names {
		part, ok := partOf(name)
		if isHash(name) {
			a, err := vfs.Walk(q.ctx, q.b.fs, q.root, q.b.path+"/"+strings.Join(names[:i+1], "/"), false)
			if err != nil {
				return "", err
			}
			v, err := q.b.fs.Getxattr(q.ctx, q.root, a.Ino, nameXattr)
			if err != nil {
				return "", err
			}
			part, ok = string(v), true
		}
		if !ok {
			return "", nil
		}
		parts[i] = part
	}
	return strings.Join(parts, "/"), nil
}

// event is a record as S3 has it.
type event struct {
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

func (h *happening) event(with *Options) event {
	b, o := h.b, h.o
	e := event{Version: "2.1", Source: "strake:s3", Region: with.regionOf(&b.settings), Time: with.Clock.Now().UTC(), Name: h.name}
	e.S3.Schema = "1.0"
	e.S3.Bucket.Name, e.S3.Bucket.ARN = b.name, "arn:aws:s3:::"+b.name
	e.S3.Object.Key, e.S3.Object.Sequencer = sigv4.Escape(o.key, true), fmt.Sprintf("%016X", o.attr.Change)
	if h.name == objectCreated {
		e.S3.Object.Size, e.S3.Object.ETag = o.size(), o.rec.etag(&o.attr)
	}
	if b.settings.Versioning != "" && o.key != "" {
		e.S3.Object.Version = o.version()
	}
	return e
}
