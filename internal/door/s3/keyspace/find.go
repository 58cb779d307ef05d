package keyspace

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// Object is one version of a key, as of its lookup. Record, its S3 metadata, is read consistently with Attr, but
// describes older content if another protocol has modified the file.
type Object struct {
	Location
	objectmeta.Version
	Path string // of its file in the volume

	dir  fsapi.Ino // of a current version: the directory that has its file
	file string    // and the file's name there
}

// ReplacedError returns the fsapi.Stale error for an object that has changed since its lookup.
func (o *Object) ReplacedError() error {
	return fsapi.Errorf(fsapi.Stale, "%s was replaced meanwhile", o.Path)
}

// Find returns the current version of a key, or NoSuchKey. It retries if a file on the path is replaced.
func (b *Bucket) Find(ctx context.Context, key string) (o *Object, err error) {
	for range MaxTries {
		if o, err = b.findOnce(ctx, key); !isStale(err) {
			break
		}
	}
	return o, err
}

func (b *Bucket) findOnce(ctx context.Context, key string) (*Object, error) {
	defer b.Lookahead.End()
	p, err := Locate(key)
	if err != nil {
		return nil, err
	}
	dir, err := b.parentDir(ctx, &p)
	if err != nil {
		return nil, err
	}
	o, _, err := b.findIn(ctx, dir, p)
	return o, err
}

// parentDir returns the directory that would contain the key's file, or NoSuchKey.
func (b *Bucket) parentDir(ctx context.Context, p *Location) (fsapi.Attr, error) {
	at := *b.Root
	for _, name := range p.Dirs {
		next, err := b.FS.Lookup(ctx, b.UserCred, at.Ino, name)
		if errors.Is(err, fsapi.NotExist) || err == nil && next.Type != fsapi.TypeDirectory {
			return at, errNoSuchKey(p.Key)
		}
		if err != nil {
			return at, err
		}
		at = next
	}
	return at, nil
}

// findIn looks up the current version in the key's parent directory. occupant is the type of the entry with the key's
// name, or 0; it is also valid with NoSuchKey.
func (b *Bucket) findIn(ctx context.Context, dir fsapi.Attr, p Location) (o *Object, occupant fsapi.FileType, err error) {
	o = &Object{Location: p, Path: b.filePath(&p), dir: dir.Ino, file: p.Base}
	var prefetched vfs.Xattrs
	if o.Attr, prefetched, err = vfs.LookupXattrs(ctx, b.FS, b.UserCred, dir.Ino, p.Base, vfs.ObjectXattr); err == nil {
		occupant = o.Attr.Type
	}
	if occupant == fsapi.TypeDirectory {
		o.dir, o.file, o.Path = o.Attr.Ino, vfs.SelfName, o.Path+"/"+vfs.SelfName
		o.Attr, err = b.FS.Lookup(ctx, b.UserCred, o.dir, o.file)
	}
	switch absent := errors.Is(err, fsapi.NotExist); {
	case absent && p.IsFolder():
		o.Attr, o.Path, o.file = dir, b.dirPath(&p), ""
		if err = b.loadRecord(ctx, o, vfs.Xattrs{}); err == nil && !o.Record.IsFolder {
			err = errNoSuchKey(p.Key)
		}
		o.Attr.Size = 0
	case absent || err == nil && o.Attr.Type != fsapi.TypeRegular:
		err = errNoSuchKey(p.Key)
	case err == nil:
		err = b.loadRecord(ctx, o, prefetched)
	}
	if o.ID = objectmeta.VersionID(o.Record.VersionOf(&o.Attr)); err == nil && b.Versioned {
		err = b.resolveVersionID(ctx, o)
	}
	if err != nil {
		return nil, occupant, err
	}
	return o, occupant, nil
}

// loadRecord reads the record of o. If that describes other content, the object may have been overwritten in place
// after the lookup, so it rereads both until they agree or stop changing.
func (b *Bucket) loadRecord(ctx context.Context, o *Object, prefetched vfs.Xattrs) error {
	for range MaxTries {
		v, err := prefetched.Get(ctx, b.FS, b.ServerCred, o.Attr.Ino, vfs.ObjectXattr)
		prefetched = vfs.Xattrs{}
		if err != nil && !errors.Is(err, fsapi.NoAttr) {
			return err
		}
		if o.Record = objectmeta.Parse(v); o.Record.Stamp == 0 || o.Record.Describes(&o.Attr) {
			return nil
		}
		a, err := b.rereadAttr(ctx, o)
		if err != nil || a.Change <= o.Attr.Change {
			return err
		}
		if o.Attr = a; o.Record.Describes(&a) && o.Record.Stamp >= a.Ctime.UnixNano() { // else its tags may have changed, too
			return nil
		}
	}
	return nil
}

// rereadAttr fetches the attributes again. If the record is newer than they are, a cache or an unfinished transaction
// could return the old ones. An open with vfs.OpenScan bypasses the first and waits for the second.
func (b *Bucket) rereadAttr(ctx context.Context, o *Object) (fsapi.Attr, error) {
	if o.Attr.Type != fsapi.TypeRegular || o.Record.Stamp <= o.Attr.Ctime.UnixNano() {
		return b.FS.Getattr(ctx, o.Attr.Ino)
	}
	f, err := b.FS.Open(ctx, b.ServerCred, o.Attr.Ino, vfs.OpenRead|vfs.OpenScan|vfs.OpenStable)
	if err != nil {
		return fsapi.Attr{}, err
	}
	a, err := f.Attr(ctx)
	return a, errors.Join(err, f.Close())
}

// withHistory opens the noncurrent versions of a key for the duration of fn.
func (b *Bucket) withHistory(ctx context.Context, p *Location, fn func(*objectmeta.History) error) error {
	at, err := b.parentDir(ctx, p)
	for _, name := range []string{vfs.VersionsName, p.Base} {
		if err == nil {
			at, err = b.FS.Lookup(ctx, b.ServerCred, at.Ino, name)
		}
	}
	var dir vfs.Dir
	if err == nil {
		dir, err = b.FS.OpenDir(ctx, b.ServerCred, at.Ino)
	}
	if IsMissing(err) || isAny(err, fsapi.NotExist, fsapi.Stale) { // it is pruned with its last version
		return fn(new(objectmeta.History))
	}
	if err != nil {
		return err
	}
	defer dir.Close()
	return fn(&objectmeta.History{Index: b.Index, Dir: at, Read: func(after string, records bool, each func(fsapi.Dirent, []byte) bool) error {
		if records {
			return dir.ReadNames(ctx, after, vfs.ObjectXattr, each)
		}
		return dir.ReadNames(ctx, after, "", each)
	}})
}

// resolveVersionID sets the ID and Name of a current version. It returns fsapi.Stale if that has been replaced.
func (b *Bucket) resolveVersionID(ctx context.Context, o *Object) error {
	err := b.withHistory(ctx, &o.Location, func(h *objectmeta.History) error { return h.IdentifyBeside(&o.Version, b.soughtID) })
	if err != nil || o.ID == objectmeta.VersionID(o.Record.VersionOf(&o.Attr)) {
		return err
	}
	a, err := b.FS.Lookup(ctx, b.ServerCred, o.dir, o.file) // the noncurrent version with its id may be its own clone
	if errors.Is(err, fsapi.NotExist) || err == nil && a.Ino != o.Attr.Ino {
		return o.ReplacedError()
	}
	return err
}

func (b *Bucket) noncurrentObject(p *Location, v *objectmeta.Version) *Object {
	return &Object{Location: *p, Version: *v, Path: b.historyPath(p) + "/" + v.Name}
}

// EachVersion calls fn for the versions of a key, newest first, until fn returns false. current is the key's current
// version, or nil if it has none.
func (b *Bucket) EachVersion(ctx context.Context, key string, current *Object, fn func(*Object) bool) error {
	p, err := Locate(key)
	if err != nil {
		return err
	}
	return b.withHistory(ctx, &p, func(h *objectmeta.History) error {
		if current != nil && current.Name == "" {
			if err := h.Identify(&current.Version); err != nil {
				return err
			}
		}
		if current != nil && !fn(current) {
			return nil
		}
		return h.Each(current == nil, func(v *objectmeta.Version) bool {
			return current != nil && v.ID == current.ID || fn(b.noncurrentObject(&p, v)) // current may have been replaced since
		})
	})
}

// EachVersionAfter calls fn for the stored noncurrent versions of a key whose names are greater than after, newest first,
// until fn returns false.
func (b *Bucket) EachVersionAfter(ctx context.Context, key, after string, fn func(*Object) bool) error {
	p, err := Locate(key)
	if err != nil {
		return err
	}
	return b.withHistory(ctx, &p, func(h *objectmeta.History) error {
		return h.EachAfter(after, func(v *objectmeta.Version) bool { return fn(b.noncurrentObject(&p, v)) })
	})
}

// Versions returns all versions of a key, newest first. If the current one is replaced meanwhile, its successors are
// omitted: they would appear to be older than it.
func (b *Bucket) Versions(ctx context.Context, key string) (all []*Object, err error) {
	current, err := b.findCurrentWithID(ctx, key)
	if err != nil {
		return nil, err
	}
	if current == nil {
		err = b.EachVersion(ctx, key, nil, func(o *Object) bool { all = append(all, o); return true })
		return all, err
	}
	all = []*Object{current}
	err = b.withHistory(ctx, &current.Location, func(h *objectmeta.History) error {
		return h.Each(false, func(v *objectmeta.Version) bool {
			if v.ID != current.ID {
				all = append(all, b.noncurrentObject(&current.Location, v))
			} else if !current.Record.IsFolder { // which never enters history
				all = all[:1]
			}
			return true
		})
	})
	return all, err
}

// DeleteMarker returns the newest version of a key that has no current one. It returns nil if the key has no history.
func (b *Bucket) DeleteMarker(ctx context.Context, key string) (marker *Object, err error) {
	err = b.EachVersion(ctx, key, nil, func(o *Object) bool { marker = o; return false })
	return marker, err
}

// Newest returns the current version of a key, or else the delete marker that hides it. It returns nil if the key has no version.
func (b *Bucket) Newest(ctx context.Context, key string) (*Object, error) {
	if current, err := b.findCurrentWithID(ctx, key); err != nil || current != nil {
		return current, err
	}
	return b.DeleteMarker(ctx, key)
}

// FindVersion returns the version or delete marker with an id, or NoSuchVersion. A version that is promoted during a
// search is missed, so it counts as missing only after two searches have seen the same current version.
func (b *Bucket) FindVersion(ctx context.Context, key, id string) (*Object, error) {
	p, err := Locate(key)
	if err != nil {
		return nil, err
	}
	var previous fsapi.Ino
	seeking := *b
	seeking.soughtID = id
	for try := range MaxTries {
		current, err := seeking.findCurrentWithID(ctx, key)
		if err != nil || current != nil && current.ID == id {
			return current, err
		}
		var v *objectmeta.Version
		err = b.withHistory(ctx, &p, func(h *objectmeta.History) (err error) {
			v, err = h.Find(current == nil, id)
			return err
		})
		var ino fsapi.Ino
		if current != nil {
			ino = current.Attr.Ino
		}
		switch {
		case err != nil:
			return nil, err
		case v != nil:
			return b.noncurrentObject(&p, v), nil
		case try > 0 && ino == previous:
			return nil, errorf("NoSuchVersion", "The specified version does not exist: %s of %s", id, key)
		}
		previous = ino
	}
	return nil, errorf("SlowDown", "Please reduce your request rate: %s is replaced too often", key)
}

// findCurrentWithID returns the current version or nil. It consults history even in an unversioned bucket, which has some
// if a directory was moved in from another bucket.
func (b *Bucket) findCurrentWithID(ctx context.Context, key string) (*Object, error) {
	versioned := *b
	versioned.Versioned = true
	o, err := versioned.Find(ctx, key)
	if IsMissing(err) {
		err = nil
	}
	return o, err
}
