//go:build linux

package fuse

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/fuseconn"
	"github.com/strakefs/strake/internal/vfs"
)

// The kernel resends the requests that a killed process has left unanswered, whether or not it had executed them. Most
// can be repeated. A change of names carries a key of the volume's duplicate request cache, and an append is looked for
// in the file.

// beginOnce lists a request that must not be executed twice. It returns the request's slot, or -1 if it has none, and
// whether an earlier process has begun it.
func (r *raw) beginOnce(h *fuse.InHeader) (slot int, begun bool) {
	if !r.restartable || !r.state.Settings.CanResend() {
		return -1, false
	}
	id := fuseconn.IDOf(h)
	if fuseconn.IsResent(h) {
		if slot = r.state.Requests.Find(id); slot >= 0 {
			return slot, true
		}
	}
	return r.state.Requests.Begin(id), false
}

// expireInheritedRequests frees, after a while, the slots of the requests that an earlier process has begun. The kernel
// resends none that had been answered, or whose caller is gone.
func (r *raw) expireInheritedRequests() {
	if ids := r.state.Requests.List(); len(ids) > 0 {
		time.AfterFunc(time.Minute, func() {
			for _, id := range ids {
				r.state.Requests.End(id)
			}
		})
	}
}

// withRequest returns c with the key of a request, unless slot is -1.
func (r *raw) withRequest(c *fsapi.Cred, id fuseconn.RequestID, slot int) *fsapi.Cred {
	if slot < 0 {
		return c
	}
	const idBytes = 8 + 8
	b := make([]byte, 0, 32)
	b = binary.BigEndian.AppendUint64(append(b, r.state.Nonce[:]...), uint64(id))
	key := string(binary.BigEndian.AppendUint16(append(b, r.state.Nonce[:]...), uint16(slot)))
	once := *c
	once.Call.Request = fsapi.RequestID{ID: key[:idBytes], Slot: key[idBytes:]}
	return &once
}

// once returns the credentials for a change of names. If an earlier process has made the change, it returns nil and the
// result of that.
func (r *raw) once(ctx context.Context, h *fuse.InHeader) (c *fsapi.Cred, result fsapi.Attr, err error) {
	slot, begun := r.beginOnce(h)
	if c = r.withRequest(r.creds.of(h), fuseconn.IDOf(h), slot); !begun {
		return c, result, nil
	}
	if result, err = r.fs.CachedResult(ctx, c.Call.Request); errors.Is(err, vfs.ErrNotExecuted) {
		return c, result, nil
	}
	return nil, result, err
}

// maxAppendSearch bounds the bytes of other clients' appends among which an own one is looked for.
const maxAppendSearch = 64 << 20

// appendedBefore returns how many bytes of an append an earlier process has left in the file. It fails if other clients
// have appended the same bytes, or too many.
func (r *raw) appendedBefore(ctx context.Context, in *fuse.WriteIn, f *fileHandle, data []byte) (int, error) {
	if _, begun := r.beginOnce(&in.InHeader); !begun {
		return 0, nil
	}
	file, err := r.fs.Open(ctx, f.cred, f.ino, vfs.OpenRead|vfs.OpenNoAtime|vfs.OpenScan)
	if err != nil {
		return 0, err
	}
	defer func() { _ = file.Close() }()
	a, err := file.Attr(ctx)
	grown := a.Size - int64(in.Offset)
	if err != nil || grown <= 0 {
		return 0, err
	}
	tail := make([]byte, min(grown, maxAppendSearch))
	switch _, err = file.ReadAt(ctx, tail, int64(in.Offset)); {
	case err != nil:
		return 0, err
	case bytes.HasPrefix(data, tail):
		return len(tail), nil
	case grown > maxAppendSearch || bytes.Contains(tail, data):
		return 0, fsapi.Errorf(fsapi.IO, "an append was under way at a crash, and may have been made")
	}
	return 0, nil
}
