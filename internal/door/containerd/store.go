package containerd

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

var cred = &fsapi.Cred{Door: fsapi.ParseDoor("containerd")}

// Names of the extended attributes that hold a blobRecord and an ingestRecord, as JSON.
const (
	blobAttr   = "user.containerd"
	ingestAttr = "user.containerd.ingest"
)

// store is a content store in one directory of a volume. It is safe for concurrent use.
type store struct {
	volumes Volumes
	volume  string // "" is the default volume
	root    string // absolute path without a trailing slash; "" is the volume's root
	clock   clock.Clock

	mu   sync.Mutex
	busy map[string]bool // refs that have a writer; guarded by mu

	labelsMu sync.Mutex // serializes the read-modify-write of labels
}

// blobRecord is the stored metadata of a blob. A blob that was copied in as a file has none.
type blobRecord struct {
	Created time.Time         `json:"created"`
	Updated time.Time         `json:"updated"`
	Labels  map[string]string `json:"labels,omitempty"`
}

// blobInfo corresponds to content.Info.
type blobInfo struct {
	digest digest
	size   int64
	blobRecord
}

// field looks up a field for filter.match.
func (i blobInfo) field(path []string) (string, bool) {
	switch path[0] {
	case "digest":
		return i.digest.String(), true
	case "labels":
		v, ok := i.Labels[strings.Join(path[1:], ".")]
		return v, ok
	}
	return "", false
}

// blobDir returns the directory of the blobs whose digests use algorithm.
func (s *store) blobDir(algorithm string) string { return s.root + "/blobs/" + algorithm }

func (s *store) ingestRoot() string { return s.root + "/ingest" }

func (s *store) blobPath(d digest) string { return s.blobDir(d.algorithm) + "/" + d.hex }

func (s *store) fs() (vfs.FS, error) {
	fs, _, err := s.volumes.Volume(s.volume)
	return fs, err
}

// find looks up the file of a blob. It returns fsapi.NotExist unless that is a regular file.
func (s *store) find(ctx context.Context, d digest) (vfs.FS, fsapi.Attr, error) {
	fs, err := s.fs()
	if err != nil {
		return nil, fsapi.Attr{}, err
	}
	a, err := vfs.Walk(ctx, fs, cred, s.blobPath(d), true)
	if errors.Is(err, fsapi.NotExist) || err == nil && a.Type != fsapi.TypeRegular {
		err = fsapi.Errorf(fsapi.NotExist, "there is no blob %s", d)
	}
	return fs, a, err
}

func (s *store) info(ctx context.Context, d digest) (blobInfo, error) {
	fs, a, err := s.find(ctx, d)
	if err != nil {
		return blobInfo{}, err
	}
	v, err := fs.Getxattr(ctx, cred, a.Ino, blobAttr)
	if err != nil && !errors.Is(err, fsapi.NoAttr) {
		return blobInfo{}, err
	}
	return newBlobInfo(d, a, v), nil
}

// newBlobInfo combines a file's attributes with the value of its blobAttr. If the value is missing or invalid,
// the blob has no labels and both of its times are the file's mtime.
func newBlobInfo(d digest, a fsapi.Attr, value []byte) blobInfo {
	i := blobInfo{digest: d, size: a.Size}
	if json.Unmarshal(value, &i.blobRecord) != nil || i.Created.IsZero() {
		i.blobRecord = blobRecord{Created: a.Mtime, Updated: a.Mtime}
	}
	return i
}

// list calls fn for each blob that matches f, and stops at the first error.
func (s *store) list(ctx context.Context, f filter, fn func(blobInfo) error) error {
	fs, err := s.fs()
	if err != nil {
		return err
	}
	for _, algorithm := range slices.Sorted(maps.Keys(algorithms)) {
		err := eachEntry(ctx, fs, s.blobDir(algorithm), blobAttr, func(e fsapi.Dirent, v []byte) error {
			d, err := parseDigest(algorithm + ":" + e.Name)
			if err != nil || e.Type != fsapi.TypeRegular {
				return nil // not a blob
			}
			if i := newBlobInfo(d, e.Attr, v); f.match(i.field) {
				return fn(i)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// pageSize is the number of directory entries read at a time.
const pageSize = 500

// eachEntry calls fn with each entry of a directory and the value of its xattr. A missing directory counts as
// empty. fn runs between reads, so it may block or modify the directory.
func eachEntry(ctx context.Context, fs vfs.FS, path, xattr string, fn func(fsapi.Dirent, []byte) error) error {
	at, err := vfs.Walk(ctx, fs, cred, path, true)
	if errors.Is(err, fsapi.NotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	dir, err := fs.OpenDir(ctx, cred, at.Ino)
	if err != nil {
		return err
	}
	defer dir.Close()
	type entry struct {
		e     fsapi.Dirent
		value []byte
	}
	for after := ""; ; {
		var page []entry
		err := dir.ReadNames(ctx, after, xattr, func(e fsapi.Dirent, value []byte) bool {
			page = append(page, entry{e, value})
			return len(page) < pageSize
		})
		if err != nil || len(page) == 0 {
			return err
		}
		for _, x := range page {
			if err := fn(x.e, x.value); err != nil {
				return err
			}
		}
		after = page[len(page)-1].e.Name
	}
}

// remove deletes a blob, or returns fsapi.NotExist.
func (s *store) remove(ctx context.Context, d digest) error {
	fs, _, err := s.find(ctx, d)
	if err != nil {
		return err
	}
	return unlink(ctx, fs, s.blobPath(d))
}

func unlink(ctx context.Context, fs vfs.FS, path string) error {
	dir, name, err := vfs.WalkParent(ctx, fs, cred, path)
	if err != nil {
		return err
	}
	return fs.Unlink(ctx, cred, dir.Ino, name)
}

// update changes a blob's labels according to the field mask paths. "labels.NAME" sets one label, or deletes it
// if its value is empty. "labels" or an empty mask replaces all labels. Other fields are immutable and yield
// fsapi.Invalid.
func (s *store) update(ctx context.Context, d digest, labels map[string]string, paths []string) (blobInfo, error) {
	s.labelsMu.Lock()
	defer s.labelsMu.Unlock()
	i, err := s.info(ctx, d)
	if err != nil {
		return i, err
	}
	all := len(paths) == 0
	changed := maps.Clone(i.Labels)
	if changed == nil {
		changed = map[string]string{}
	}
	for _, p := range paths {
		name, one := strings.CutPrefix(p, "labels.")
		switch {
		case one && labels[name] == "":
			delete(changed, name)
		case one:
			changed[name] = labels[name]
		case p == "labels":
			all = true
		default:
			return i, fsapi.Errorf(fsapi.Invalid, "%q of a blob cannot be changed, only its labels", p)
		}
	}
	if all {
		changed = labels
	}
	i.Labels, i.Updated = changed, s.clock.Now()
	value, err := encodeAttr(i.blobRecord)
	if err != nil {
		return i, err
	}
	fs, a, err := s.find(ctx, d)
	if err != nil {
		return i, err
	}
	return i, fs.Setxattr(ctx, cred, a.Ino, blobAttr, value, 0)
}

// encodeAttr encodes v as JSON. It returns fsapi.Invalid if the result does not fit in an extended attribute.
func encodeAttr(v any) ([]byte, error) {
	b, err := json.Marshal(v)
	if err == nil && len(b) > fsapi.MaxXattr {
		err = fsapi.Errorf(fsapi.Invalid, "labels of %d bytes: a blob may have about %d", len(b), fsapi.MaxXattr)
	}
	return b, err
}
