package datadir

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// LoadObject names a marker that exists beside the keyring while metadata is being loaded into a bucket. It is
// written first and removed last, so that a partial load is never served as a store. A load has two phases:
//
//	loading   the metadata is incomplete, and can be discarded
//	whole     the metadata is complete; writing the keyring then makes it a store
//
// A new load takes over the marker of an interrupted one with a conditional write. If the earlier load is still
// running, the engine fences its writes, and it fails at its next change of phase.
const LoadObject = "loading"

// maxLoadMarker bounds a marker in bytes.
const maxLoadMarker = 4 << 10

// LoadMarker is the content of LoadObject, as JSON.
type LoadMarker struct {
	Form  int       `json:"form"`  // format version
	ID    string    `json:"id"`    // random; identifies the load
	Host  string    `json:"host"`  // where the load began
	Since time.Time `json:"since"` // when it began
	Whole bool      `json:"whole"` // the metadata is complete
}

// loadMarkerVersion is the current format version of LoadMarker.
const loadMarkerVersion = 1

// String describes the load for error messages.
func (m *LoadMarker) String() string {
	return fmt.Sprintf("one that began at %s on %s", m.Since.UTC().Format(time.RFC3339), m.Host)
}

// LoadMark is a handle through which this process reads and updates a bucket's LoadMarker. Not safe for
// concurrent use.
type LoadMark struct {
	store       object.Store
	conditional bool
	mine        LoadMarker
	version     object.Version // of the marker as last read or written; "" if there is none
}

// NewLoadMark returns a handle for the marker in store, without reading it. conditional is true if the bucket
// supports conditional writes.
func NewLoadMark(store object.Store, conditional bool) *LoadMark {
	return &LoadMark{store: store, conditional: conditional}
}

// Read returns the stored marker, or fsapi.NotExist.
func (l *LoadMark) Read(ctx context.Context) (m LoadMarker, err error) {
	b, o, err := object.ReadAll(ctx, l.store, LoadObject, 512, maxLoadMarker)
	if err != nil {
		return m, err
	}
	l.version = o.Version
	if err := json.Unmarshal(b, &m); err != nil {
		return m, fsapi.Wrap(fsapi.Corrupt, err, fmt.Sprintf("%s: %s", l.store.Info().URL, LoadObject))
	}
	if m.Form != loadMarkerVersion {
		return m, fsapi.Errorf(fsapi.NotSupported, "%s: %s has format version %d; this release supports %d",
			l.store.Info().URL, LoadObject, m.Form, loadMarkerVersion)
	}
	return m, nil
}

// Begin writes a marker for this process, replacing the one that Read returned. fresh is true if there was none.
// It returns fsapi.Busy if another load has begun since the Read.
func (l *LoadMark) Begin(ctx context.Context, host string, now time.Time) (fresh bool, err error) {
	fresh = l.version == ""
	var id [16]byte
	rand.Read(id[:])
	l.mine = LoadMarker{Form: loadMarkerVersion, ID: fmt.Sprintf("%x", id), Host: host, Since: now.UTC()}
	return fresh, l.write(ctx)
}

// MarkComplete records that everything except the keyring has been loaded. It returns fsapi.Busy if another load has
// taken over.
func (l *LoadMark) MarkComplete(ctx context.Context) error {
	l.mine.Whole = true
	return l.write(ctx)
}

func (l *LoadMark) write(ctx context.Context) error {
	b, err := json.Marshal(l.mine)
	if err != nil {
		return fsapi.Wrap(fsapi.Other, err, "mark a load")
	}
	cond := object.Condition{}
	switch {
	case l.conditional && l.version == "":
		cond = object.IfAbsent()
	case l.conditional:
		cond = object.IfVersion(l.version)
	}
	v, err := object.PutBytes(ctx, l.store, LoadObject, b, cond)
	if errors.Is(err, fsapi.Precondition) {
		return fsapi.Errorf(fsapi.Busy, "%s: another load into it has begun", l.store.Info().URL)
	}
	if l.conditional && errors.Is(err, fsapi.NotSupported) {
		return cmp.Or(object.RequireFencing(ctx, l.store), err) // RequireFencing's error has advice
	}
	if err == nil {
		l.version = v
	}
	return err
}

// End removes this process's marker. It returns fsapi.Busy if another load has taken over.
func (l *LoadMark) End(ctx context.Context) error {
	m, err := l.Read(ctx)
	switch {
	case errors.Is(err, fsapi.NotExist):
		return nil
	case err != nil:
		return err
	case m.ID != l.mine.ID:
		return fsapi.Errorf(fsapi.Busy, "%s: another load into it has begun, %v", l.store.Info().URL, &m)
	}
	return l.store.Delete(ctx, LoadObject)
}

// RefusePartialLoad returns fsapi.Conflict if the bucket at the URL at holds a partial load. keyring is true if the
// bucket has a keyring. If a load completed but left its marker behind, the result is a handle with which the
// caller can remove it.
func RefusePartialLoad(ctx context.Context, store object.Store, at string, keyring bool) (left *LoadMark, err error) {
	l := &LoadMark{store: store}
	m, err := l.Read(ctx)
	switch {
	case errors.Is(err, fsapi.NotExist):
		return nil, nil
	case err != nil:
		return nil, err
	case keyring && m.Whole:
		l.mine = m
		return l, nil
	}
	return nil, fsapi.Errorf(fsapi.Conflict,
		"%s holds a part of a store: its metadata is being brought there, or that was interrupted (%v). "+
			"Run the same strake meta load, strake meta restore or strake fsck --rebuild again, which removes the part and starts again; "+
			"or give another prefix", at, &m)
}

// AnyObject reports whether there is an object in a store.
func AnyObject(ctx context.Context, store object.Store) (found bool, err error) {
	err = store.List(ctx, "", "", func(object.Object) error {
		found = true
		return io.EOF
	})
	return found, err
}
