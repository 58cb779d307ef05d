package site

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/replica"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/chunkid"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/shell"
)

// idleTimeout is how long a source may send nothing. Then the connection is closed, and the next one resumes.
const idleTimeout = time.Minute

// source is a volume of another server, reached by REST. The methods in nodes.go must not run beside any other.
type source struct {
	c      *client.Client
	volume string

	// These are set for a source at another site.
	access    sourceAccess
	token     string
	id        string    // replica.State.SourceID
	learned   time.Time // when the source was last asked for its voters
	strangers []string  // addresses of voters at which another server answers
}

var _ replica.Source = (*source)(nil)

// call makes one request, limited by idleTimeout.
func call[Req, Resp any](ctx context.Context, s *source, r apiv1.JSON[Req, Resp], req Req) (Resp, error) {
	ctx, cancel := context.WithTimeout(ctx, idleTimeout)
	defer cancel()
	return client.Invoke(ctx, s.c, r, req)
}

// Describe implements replica.Source.
func (s *source) Describe(ctx context.Context) (d replica.Description, err error) {
	v, err := call(ctx, s, apiv1.ReplicationVolume, api.ReplicationDescribe{Volume: s.volume, AnyHash: true})
	if errors.Is(err, fsapi.Invalid) { // sources before 0.20.0 refuse the field
		v, err = call(ctx, s, apiv1.ReplicationVolume, api.ReplicationDescribe{Volume: s.volume})
	}
	if errors.Is(err, fsapi.NotExist) {
		// Either the volume is missing, or the server does not know the endpoint.
		if _, there := client.Invoke(ctx, s.c, apiv1.ShowVolume, api.Named{Name: s.volume}); there == nil {
			err = fsapi.Errorf(fsapi.NotSupported, "the source is too old for replicas: install the same version of strake there")
		}
	}
	if errors.Is(err, fsapi.Access) {
		err = fsapi.Errorf(fsapi.Access, "the source refuses the token, which must have the role admin (%s there): %w",
			shell.Inline("strake token create NAME --role admin --volume %s", s.volume), err)
	}
	if err != nil {
		return d, err
	}
	d = replica.Description{
		Name: v.Name, StoreID: v.Store, SourceID: v.SourceID, ChunkIDKey: v.ChunkIDKey, Bytes: v.Bytes, Inodes: v.Inodes,
		InoLimit: fsapi.Ino(v.NextIno), SyncPoints: v.SyncPoints,
	}
	if v.Hash != "" {
		if d.Hash, err = chunkid.Parse(v.Hash); err != nil {
			return d, fsapi.Errorf(fsapi.NotSupported,
				"volume %s uses the hash %q, which this Strake does not know: install the source's version here", v.Name, v.Hash)
		}
	}
	d.Cipher, err = fsapi.ParseCipher(v.Cipher)
	return d, err
}

// BeginPass implements replica.Source.
func (s *source) BeginPass(ctx context.Context, r replica.Request) (replica.SyncPoint, error) {
	r.Volume = s.volume
	m, err := call(ctx, s, apiv1.ReplicationBegin, r)
	return replica.SyncPoint{
		Name: m.Name, Taken: m.Taken, Base: m.Base, InoLimit: fsapi.Ino(m.NextIno), ChangeToken: m.ChangeToken, Bytes: m.Bytes,
		Copy: m.UserSnapshot, DeletedSnapshots: m.DeletedSnapshots,
	}, err
}

// EstimateSize implements replica.Source.
func (s *source) EstimateSize(ctx context.Context, span replica.Span) (replica.Amount, error) {
	a, err := call(ctx, s, apiv1.ReplicationSize, api.ReplicationSpan{Volume: s.volume, From: span.From, To: span.To, WithHistory: span.WithHistory})
	return replica.Amount(a), err
}

// Entries implements replica.Source.
func (s *source) Entries(ctx context.Context, span replica.Span, from meta.Cursor, maxBytes int) (list []meta.Entry, next meta.Cursor, err error) {
	err = stream(ctx, s, apiv1.ReplicationEntries, api.ReplicationEntries{
		Volume: s.volume, From: span.From, To: span.To, Cursor: from, MaxBytes: maxBytes, WithHistory: span.WithHistory,
	}, func(r *bufio.Reader) error {
		if next, err = readPart(r); err != nil {
			return err
		}
		if len(next) == 0 {
			next = nil
		}
		page, err := readPart(r)
		if err != nil {
			return err
		}
		list, err = meta.ReadEntries(page)
		return err
	})
	return list, next, err
}

// Chunks implements replica.Source.
func (s *source) Chunks(ctx context.Context, ids []fsapi.ChunkID, fn func(data []byte) error) error {
	all := make([]byte, 0, len(ids)*len(fsapi.ChunkID{}))
	for i := range ids {
		all = append(all, ids[i][:]...)
	}
	return stream(ctx, s, apiv1.ReplicationChunks, api.ReplicationChunks{Volume: s.volume, Chunks: all}, func(r *bufio.Reader) error {
		for range ids {
			data, err := readPart(r)
			if err != nil {
				return err
			}
			if err := fn(data); err != nil {
				return err
			}
		}
		return nil
	})
}

// AwaitChange implements replica.Source.
func (s *source) AwaitChange(ctx context.Context, as, seen string) (replica.PollResult, error) {
	return call(ctx, s, apiv1.ReplicationChanged, api.ReplicationChanged{Volume: s.volume, ReplicaName: as, ChangeToken: seen})
}

// Freeze calls replica.Origin.Freeze at the source.
func (s *source) Freeze(ctx context.Context, as string, undo bool) error {
	_, err := call(ctx, s, apiv1.ReplicationFreeze, api.ReplicationFreeze{Volume: s.volume, ReplicaName: as, Unfreeze: undo})
	return err
}

// Forget calls replica.Origin.Forget at the source.
func (s *source) Forget(ctx context.Context, as string) error {
	_, err := call(ctx, s, apiv1.ReplicationForget, api.ReplicaForget{Volume: s.volume, ReplicaName: as})
	return err
}

// stream passes the body of an answer to fn. It fails when nothing arrives for idleTimeout.
func stream[Req any](ctx context.Context, s *source, route apiv1.Raw[Req], req Req, fn func(r *bufio.Reader) error) error {
	b, err := json.Marshal(req)
	if err != nil {
		return fsapi.Wrap(fsapi.Invalid, err, "encode request")
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	alive := time.AfterFunc(idleTimeout, cancel)
	defer alive.Stop()
	resp, err := s.c.Do(ctx, route.Method, route.Path, nil, http.Header{"Content-Type": {"application/json"}}, bytes.NewReader(b))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	return fn(bufio.NewReaderSize(&idleReader{resp.Body, alive}, 64<<10))
}

// idleReader resets a timer whenever data arrives.
type idleReader struct {
	io.Reader
	alive *time.Timer
}

// Read implements io.Reader.
func (w *idleReader) Read(p []byte) (int, error) {
	n, err := w.Reader.Read(p)
	if n > 0 {
		w.alive.Reset(idleTimeout)
	}
	return n, err
}

// writePart writes one part of a streamed reply: a uvarint length, followed by that many bytes.

func writePart(w io.Writer, p []byte) error {
	if _, err := w.Write(binary.AppendUvarint(nil, uint64(len(p)))); err != nil {
		return err
	}
	_, err := w.Write(p)
	return err
}

// maxPart bounds a part: a page of entries can be somewhat longer than was asked for.
const maxPart = 4 * blob.MaxChunk

func readPart(r *bufio.Reader) ([]byte, error) {
	n, err := binary.ReadUvarint(r)
	if err == nil && n > maxPart {
		return nil, fsapi.Errorf(fsapi.Corrupt, "the source sends %d bytes at once", n)
	}
	var p []byte
	if err == nil {
		p = make([]byte, n)
		_, err = io.ReadFull(r, p)
	}
	if err != nil {
		return nil, fsapi.Wrap(fsapi.IO, err, "receive from the source")
	}
	return p, nil
}
