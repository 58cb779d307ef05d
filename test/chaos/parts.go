package chaos

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"path"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/object"
	objmem "github.com/strakefs/strake/internal/backend/object/mem"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// This file reads and changes the stored parts directly, bypassing the store and all faults.

var partPrefixes = []string{blob.SegmentPrefix, blob.ShardPrefix}

// part is a replica or shard on one drive.
type part struct {
	drive *simDrive
	name  string
}

func (p part) String() string { return p.name + " on " + p.drive.name }
func (p part) path() string   { return path.Join(p.drive.where, p.name) }

// segmentOf returns the segment of a blob, if that is a replica or shard.
func segmentOf(name string) (fsapi.SegmentID, bool) {
	switch {
	case strings.HasPrefix(name, blob.SegmentPrefix):
		id, err := blob.ParseSegmentName(name)
		return id, err == nil
	case strings.HasPrefix(name, blob.ShardPrefix):
		id, _, err := blob.ParseShardName(name)
		return id, err == nil
	}
	return fsapi.SegmentID{}, false
}

// recordedPart is a part with its position in a segment's record.
type recordedPart struct {
	part
	placement *fsapi.Placement
	index     int // in placement.Drives
}

// partsOf returns the parts that a record lists.
func (s *sim) partsOf(seg *fsapi.Segment) (list []recordedPart) {
	for i := range seg.Copies {
		c := &seg.Copies[i]
		for n, id := range c.Drives {
			if at := slices.IndexFunc(s.drives, func(d *simDrive) bool { return d.id == id }); id != 0 && at >= 0 {
				list = append(list, recordedPart{part{s.drives[at], blob.PartName(seg.ID, c, n)}, c, n})
			}
		}
	}
	return list
}

// storedParts returns the names of the parts that a drive holds.
func (s *sim) storedParts(d *simDrive) (map[string]bool, error) {
	names := map[string]bool{}
	add := func(name string) error {
		name = strings.TrimPrefix(name, d.where+"/")
		if _, isPart := segmentOf(name); isPart {
			names[name] = true
		}
		return nil
	}
	if d.bucket == nil {
		return names, walkDisk(s.disks.drives, d.where, add)
	}
	return names, walkBucket(s.ctx, d.bucket, add)
}

// readPart returns the content of a part, or nil if it is missing.
func (s *sim) readPart(p part) ([]byte, error) {
	if p.drive.bucket == nil {
		data, err := osfs.ReadFile(s.disks.drives, p.path())
		if osfs.Absent(err) {
			return nil, nil
		}
		return data, err
	}
	return readObject(s.ctx, p.drive.bucket, p.name)
}

// readObject returns the content of an object, or nil if it is missing.
func readObject(ctx context.Context, b *objmem.Bucket, key string) ([]byte, error) {
	o, _, err := b.Head(ctx, key)
	if errors.Is(err, fsapi.NotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	body, _, err := b.Get(ctx, key, 0, o.Size)
	if err != nil || body == nil { // an empty object has none
		return []byte{}, err
	}
	defer body.Close()
	return io.ReadAll(body)
}

func (s *sim) partExists(p part) bool {
	if p.drive.bucket == nil {
		return osfs.Exists(s.disks.drives, p.path())
	}
	_, _, err := p.drive.bucket.Head(s.ctx, p.name)
	return err == nil
}

// writePart durably replaces the content of a part. nil removes the part.
func (s *sim) writePart(p part, data []byte) error {
	switch b := p.drive.bucket; {
	case b != nil && data == nil:
		return b.Delete(s.ctx, []string{p.name})
	case b != nil:
		_, err := b.Put(s.ctx, p.name, section(data), provider.PutOptions{})
		return err
	case data != nil:
		return osfs.WriteSynced(s.disks.drives, p.path(), data, 0o600)
	}
	if err := s.disks.drives.Remove(p.path()); err != nil {
		return err
	}
	return s.disks.drives.SyncDir(path.Dir(p.path()))
}

// walkDisk calls fn for each file at or below name, which need not exist.
func walkDisk(disk osfs.FS, name string, fn func(name string) error) error {
	info, err := disk.Stat(name)
	switch {
	case osfs.Absent(err):
		return nil
	case err != nil:
		return err
	case !info.IsDir():
		return fn(name)
	}
	entries, err := disk.ReadDir(name)
	for _, entry := range entries {
		if err := walkDisk(disk, path.Join(name, entry), fn); err != nil {
			return err
		}
	}
	return err
}

func walkBucket(ctx context.Context, b *objmem.Bucket, fn func(key string) error) error {
	objects, err := b.Open(provider.Options{})
	if err != nil {
		return err
	}
	err = objects.List(ctx, "", "", func(o object.Object) error { return fn(o.Key) })
	return errors.Join(err, objects.Close())
}

func flipBit(r *rand.Rand, data []byte) { data[r.IntN(len(data))] ^= 1 << r.IntN(8) }
