package s3

import (
	"context"
	"errors"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/s3/keyspace"
	"github.com/strakefs/strake/internal/vfs"
)

// The objects of a renamed bucket are reported as removed under its old name, by the rules that it has taken along.

// openRenamedBucket returns the directory dir, wherever it is now, as the bucket that it was under name. That has no
// authorizer, and serves only for events.
func (d *Door) openRenamedBucket(ctx context.Context, fs vfs.FS, volume, name string, dir fsapi.Ino) (*bucket, error) {
	if strings.HasPrefix(name, ".") {
		return nil, errNoSuchBucket()
	}
	b := &bucket{name: name, volume: volume, fs: fs, root: fsapi.Attr{Ino: dir, Type: fsapi.TypeDirectory}}
	text, err := fs.Getxattr(ctx, d.serverCred, dir, vfs.BucketXattr)
	if err != nil {
		return nil, err
	}
	if err := d.settingsCache.parse(name, text, &b.settings); err != nil {
		return nil, err
	}
	if b.path, err = vfs.PathOf(ctx, fs, dir); errors.Is(err, fsapi.NotExist) { // deleted since, so it has no files
		err = nil
	}
	return b, err
}

// isRenamed reports whether b is from openRenamedBucket.
func (b *bucket) isRenamed() bool { return b.authorizer == nil }

// eventKeys are the keys of the bucket of an event.
type eventKeys struct {
	*keyspace.Bucket
	present *keyspace.Bucket // the bucket that has the name now; nil: none
}

func (d *Door) eventKeysOf(ctx context.Context, b *bucket) (eventKeys, error) {
	keys := d.keysOf(b, d.serverCred)
	if !b.isRenamed() {
		return eventKeys{keys, keys}, nil
	}
	successor, err := d.openBucket(ctx, b.name)
	if err != nil {
		return eventKeys{keys, nil}, ifTransient(err)
	}
	return eventKeys{keys, d.keysOf(successor, d.serverCred)}, nil
}

// findPresent returns the object that a client would get for a key.
func (k eventKeys) findPresent(ctx context.Context, key string) (*keyspace.Object, error) {
	if k.present == nil {
		return nil, apiErrorf("NoSuchKey", "The specified key does not exist.")
	}
	return k.present.Find(ctx, key)
}
