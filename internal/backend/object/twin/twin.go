// Package twin keeps an object twice in one object store, so that the loss or corruption of either copy costs nothing (D27).
// The primary has the object's own key, and decides races between writers. Its twin has the same bytes under Key.
//
// It owns: the names of twins, the choice between two copies, and their repair. It must not know what is in the objects.
package twin

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"strings"
	"sync"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Prefix starts the key of every twin.
const Prefix = "copy/"

// Key returns the key of an object's twin.
func Key(key string) string { return Prefix + key }

// Keys returns the keys of the primary and the twin.
func Keys(key string) [2]string { return [2]string{key, Key(key)} }

// Damage is a copy that a check has found missing, corrupt or outdated.
type Damage struct {
	Err      error // names the store, the key and the fault
	Repaired bool
}

// Format describes a kind of object to Read.
type Format[T any] struct {
	// SizeHint and MaxSize are the expected and the largest size in bytes.
	SizeHint, MaxSize int64
	// Decode returns fsapi.Corrupt for a damaged body. It must not modify the body, and is called concurrently.
	Decode func(body []byte) (T, error)
	// Newer reports whether a supersedes b. If it is nil, or neither does, the primary is preferred.
	Newer func(a, b T) bool
}

// Pair is the state of both copies when they were read. Not safe for concurrent use.
type Pair struct {
	// Body is the content of the best copy, or nil if neither is intact.
	Body []byte
	// Faults says why the primary and the twin do not have Body: fsapi.NotExist, fsapi.Stale, or another kind for corruption.
	Faults [2]error
	// Unconditional makes Write omit its conditions, for a store that has none.
	Unconditional bool

	store    object.Store
	key      string
	versions [2]object.Version
}

// Read reads both copies concurrently and decodes the best. It returns fsapi.NotExist if both are missing, and otherwise
// fsapi.Corrupt if neither is intact. The Pair is nil after any other error: an outage may hide the newer copy (D28).
func Read[T any](ctx context.Context, s object.Store, key string, f Format[T]) (best T, _ *Pair, _ error) {
	p := &Pair{store: s, key: key}
	var (
		bodies  [2][]byte
		values  [2]T
		outages [2]error
		reads   sync.WaitGroup
	)
	for i, key := range Keys(key) {
		reads.Go(func() {
			body, o, err := object.ReadAll(ctx, s, key, f.SizeHint, f.MaxSize)
			if err == nil {
				values[i], err = f.Decode(body)
				err = fsapi.Wrap(fsapi.KindOf(err), err, s.Info().URL+": "+key)
			}
			bodies[i], p.versions[i], p.Faults[i] = body, o.Version, err
			switch {
			case err == nil, errors.Is(err, fsapi.NotExist):
			case !fsapi.IsDamage(err):
				outages[i] = err
			case o.Version == "":
				p.versions[i], outages[i] = Version(ctx, s, key)
			}
		})
	}
	reads.Wait()
	if err := cmp.Or(outages[:]...); err != nil {
		return best, nil, err
	}
	if a, b := p.Faults[0], p.Faults[1]; a != nil && b != nil {
		switch {
		case errors.Is(a, fsapi.NotExist) && errors.Is(b, fsapi.NotExist):
			return best, p, a
		case fsapi.IsMediaError(a) && fsapi.IsMediaError(b): // more likely the whole disk than two sectors
			return best, nil, a
		}
		return best, p, fsapi.Errorf(fsapi.Corrupt, "%v; and %v", a, b)
	}
	good, other := 0, 1
	if p.Faults[0] != nil || p.Faults[1] == nil && f.Newer != nil && f.Newer(values[1], values[0]) {
		good, other = 1, 0
	}
	if p.Body = bodies[good]; p.Faults[other] == nil && !bytes.Equal(p.Body, bodies[other]) {
		p.Faults[other] = fsapi.Errorf(fsapi.Stale, "%s: %s is older than %s", s.Info().URL, Keys(key)[other], Keys(key)[good])
	}
	return values[good], p, nil
}

// Write stores body in each copy that differs from it, the primary first. Passing p.Body repairs the pair. It
// returns fsapi.Precondition if a copy has changed since Read. After an error the primary may have been
// written, so the caller must read again.
func (p *Pair) Write(ctx context.Context, body []byte) error {
	for i, key := range Keys(p.key) {
		if p.Faults[i] == nil && bytes.Equal(body, p.Body) {
			continue
		}
		cond := object.IfAbsent()
		switch {
		case p.Unconditional:
			cond = object.Condition{}
		case p.versions[i] != "":
			cond = object.IfVersion(p.versions[i])
		}
		if _, err := object.PutBytes(ctx, p.store, key, body, cond); err != nil {
			return err
		}
	}
	return nil
}

// Check returns the damaged copies. With repair it rewrites one from the other.
func (p *Pair) Check(ctx context.Context, repair bool) (found []Damage) {
	repaired := repair && p.Body != nil && p.Write(ctx, p.Body) == nil
	for _, err := range p.Faults {
		if err != nil {
			found = append(found, Damage{err, repaired})
		}
	}
	return found
}

// Version returns the version of an object, even one that cannot be read, or "" if there is none.
func Version(ctx context.Context, s object.Store, key string) (v object.Version, err error) {
	o, err := s.Stat(ctx, key)
	if errors.Is(err, fsapi.NotExist) {
		return "", nil
	}
	if err == nil || !fsapi.IsDamage(err) {
		return o.Version, err
	}
	err = s.List(ctx, key, "", func(o object.Object) error {
		if o.Key == key {
			v = o.Version
		}
		return io.EOF
	})
	return v, err
}

// List returns the sizes in bytes of the primary and the twin, for each key of which either exists. A missing copy has
// size 0. prefix and after are as for object.Store.List.
func List(ctx context.Context, s object.Store, prefix, after string) (map[string][2]int64, error) {
	found := map[string][2]int64{}
	for i, prefix := range Keys(prefix) {
		if i == 1 && after != "" {
			after = Key(after)
		}
		err := s.List(ctx, prefix, after, func(o object.Object) error {
			key := strings.TrimPrefix(o.Key, Prefix)
			sizes := found[key]
			sizes[i] = o.Size
			found[key] = sizes
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return found, nil
}
