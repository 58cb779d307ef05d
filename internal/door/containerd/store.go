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

// The extended attributes with the JSON of a record and of an upload.
const (
	recordAttr = "user.containerd"
	uploadAttr = "user.containerd.ingest"
)

// store is the directory with everything in it. Safe for concurrent use.
type store struct {
	volumes Volumes
	volume  string // "" is the default one
	top     string // path of the directory, as /a/b; "" is the root
	clock   clock.Clock

	mu   sync.Mutex
	busy map[string]bool // refs that have a writer; guarded by mu

	labels sync.Mutex // held while labels are changed, so that no change undoes another
}

// record is what is known of a blob besides its content. One that was copied in as a file has
// none.
type record struct {
	Created time.Time         `json:"created"`
	Updated time.Time         `json:"updated"`
	Labels  map[string]string `json:"labels,omitempty"`
}

// info is a blob as clients see it.
type info struct {
	digest digest
	size   int64
	record
}

// field is a field of a filter.
func (i info) field(path []string) (string, bool) {
	switch path[0] {
	case "digest":
		return i.digest.String(), true
	case "labels":
		v, ok := i.Labels[strings.Join(path[1:], ".")]
		return v, ok
	}
	return "", false
}

// blobs is the directory of the blobs with an algorithm.
func (s *store) blobs(algorithm string) string { return s.top + "/blobs/" + algorithm }

func (s *store) ingests() string { return s.top + "/ingest" }

func (s *store) path(d digest) string { return s.blobs(d.algorithm) + "/" + d.hex }

func (s *store) fs() (vfs.FS, error) {
	fs, _, err := s.volumes.Volume(s.volume)
	return fs, err
}

// find is the file of a blob: fsapi.NotExist.
func (s *store) find(ctx context.Context, d digest) (vfs.FS, fsapi.Attr, error) {
	fs, err := s.fs()
	if err != nil {
		return nil, fsapi.Attr{}, err
	}
	a, err := vfs.Walk(ctx, fs, cred, s.path(d), true)
	if errors.Is(err, fsapi.NotExist) || err == nil && a.Type != fsapi.TypeRegular {
		err = fsapi.Errorf(fsapi.NotExist, "there is no blob %s", d)
	}
	return fs, a, err
}

func (s *store) info(ctx context.Context, d digest) (info, error) {
	fs, a, err := s.find(ctx, d)
	if err != nil {
		return info{}, err
	}
	v, err := fs.Getxattr(ctx, cred, a.Ino, recordAttr)
	if err != nil && !errors.Is(err, fsapi.NoAttr) {
		return info{}, err
	}
	return describe(d, a, v), nil
}

// describe puts together what is known of a blob. value is of recordAttr, nil where there is
// none.
func describe(d digest, a fsapi.Attr, value []byte) info {
	i := info{digest: d, size: a.Size}
	if json.Unmarshal(value, &i.record) != nil || i.Created.IsZero() {
		i.record = record{Created: a.Mtime, Updated: a.Mtime}
	}
	return i
}

// list gives the blobs that match to fn, until that fails.
func (s *store) list(ctx context.Context, f filter, fn func(info) error) error {
	fs, err := s.fs()
	if err != nil {
		return err
	}
	for _, algorithm := range slices.Sorted(maps.Keys(algorithms)) {
		err := each(ctx, fs, s.blobs(algorithm), recordAttr, func(e fsapi.Dirent, v []byte) error {
			d, err := parseDigest(algorithm + ":" + e.Name)
			if err != nil || e.Type != fsapi.TypeRegular {
				return nil //nolint:nilerr // somebody else's file
			}
			if i := describe(d, e.Attr, v); f.match(i.field) {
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

// pageSize is how many names are read before fn of each is called.
const pageSize = 500

// each calls fn for what is in a directory, which need not be there. The directory may change
// meanwhile, also by fn.
func each(ctx context.Context, fs vfs.FS, path, xattr string, fn func(fsapi.Dirent, []byte) error) error {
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

// remove deletes a blob: fsapi.NotExist.
func (s *store) remove(ctx context.Context, d digest) error {
	fs, _, err := s.find(ctx, d)
	if err != nil {
		return err
	}
	return unlink(ctx, fs, s.path(d))
}

func unlink(ctx context.Context, fs vfs.FS, path string) error {
	dir, name, err := vfs.WalkParent(ctx, fs, cred, path)
	if err != nil {
		return err
	}
	return fs.Unlink(ctx, cred, dir.Ino, name)
}

// update changes labels: those that paths name as "labels.NAME", of which an empty value takes
// one away, or all of them ("labels", or no path at all). The rest of a blob never changes:
// fsapi.Invalid.
func (s *store) update(ctx context.Context, d digest, labels map[string]string, paths []string) (info, error) {
	s.labels.Lock()
	defer s.labels.Unlock()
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
	value, err := encode(i.record)
	if err != nil {
		return i, err
	}
	fs, a, err := s.find(ctx, d)
	if err != nil {
		return i, err
	}
	return i, fs.Setxattr(ctx, cred, a.Ino, recordAttr, value, 0)
}

// encode is the value of an extended attribute: fsapi.Invalid where it is too large.
func encode(v any) ([]byte, error) {
	b, err := json.Marshal(v)
	if err == nil && len(b) > fsapi.MaxXattr {
		err = fsapi.Errorf(fsapi.Invalid, "labels of %d bytes: a blob may have about %d", len(b), fsapi.MaxXattr)
	}
	return b, err
}
