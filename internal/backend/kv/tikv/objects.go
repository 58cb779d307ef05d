package tikv

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/tikv/client-go/v2/txnkv/transaction"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Objects returns an object store in TiKV for the few small objects that accompany the metadata, such as the keyring.
// part is a key prefix. Closing the result leaves the connection open.
func (c *Client) Objects(part string) (object.Store, error) {
	return provider.New(&objectProvider{c: c}, provider.Options{Prefix: part, PartSize: 1 << 20})
}

// objectProvider implements provider.API on the tables tabObject and tabBody. Each call is one transaction, so puts and
// their conditions are atomic.
type objectProvider struct{ c *Client }

var _ provider.API = (*objectProvider)(nil)

const (
	objectMagic = "STKO1"
	objectSize  = len(objectMagic) + 16 + 8 + 8
)

// objectRecord is an object's metadata. mark is both its version and the key prefix of its body's pieces.
type objectRecord struct {
	mark     [16]byte
	modified time.Time
	size     int64 // bytes
}

func (o *objectRecord) encode() []byte {
	b := append([]byte(objectMagic), o.mark[:]...)
	b = binary.BigEndian.AppendUint64(b, uint64(o.modified.UnixNano()))
	return binary.BigEndian.AppendUint64(b, uint64(o.size))
}

func decodeObject(b []byte) (o objectRecord, err error) {
	if len(b) != objectSize || string(b[:len(objectMagic)]) != objectMagic {
		return o, fsapi.Errorf(fsapi.Corrupt, "the object is damaged, or of a newer version than this program")
	}
	b = b[len(objectMagic):]
	copy(o.mark[:], b)
	o.modified = time.Unix(0, int64(binary.BigEndian.Uint64(b[16:])))
	o.size = int64(binary.BigEndian.Uint64(b[24:]))
	if o.size < 0 || o.size > maxObject {
		return o, fsapi.Errorf(fsapi.Corrupt, "an object of %d bytes", o.size)
	}
	return o, nil
}

// maxObject bounds an object in bytes: it is held in memory.
const maxObject = 64 << 20

func (o *objectRecord) version() object.Version { return object.Version(hex.EncodeToString(o.mark[:])) }

func (o *objectRecord) object(key string) object.Object {
	return object.Object{Key: key, Size: o.size, Modified: o.modified, Version: o.version()}
}

func (o *objectRecord) bodyKeys(s keyspace) [][]byte {
	keys := make([][]byte, 0, (o.size+pieceBytes-1)/pieceBytes)
	for n := range cap(keys) {
		keys = append(keys, binary.BigEndian.AppendUint32(s.key(tabBody, o.mark[:]), uint32(n)))
	}
	return keys
}

// Traits implements provider.API.
func (o *objectProvider) Traits() provider.Traits {
	return provider.Traits{Kind: "tikv", URL: o.c.url, DeleteBatch: 1000, MinPart: 1, MaxParts: 1 << 10}
}

func (o *objectProvider) key(name string) []byte { return o.c.keyspace.key(tabObject, []byte(name)) }

// runTxn runs fn in a transaction and commits it, retrying on write conflicts.
func (o *objectProvider) runTxn(ctx context.Context, fn func(t *transaction.KVTxn) error) error {
	for {
		t, err := o.c.begin()
		if err != nil {
			return o.c.wrapError(err, "begin")
		}
		if err := fn(t); err != nil {
			return err
		}
		if t.Len() == 0 {
			return nil
		}
		if _, err = commitTxn(ctx, t); err == nil || !isConflict(err) {
			return o.c.wrapError(err, "commit")
		}
	}
}

func (o *objectProvider) loadRecord(ctx context.Context, t *transaction.KVTxn, name string) (objectRecord, error) {
	e, err := t.Get(ctx, o.key(name))
	if isNotFound(err) {
		return objectRecord{}, fsapi.Errorf(fsapi.NotExist, "there is no such object")
	}
	if err != nil {
		return objectRecord{}, o.c.wrapError(err, "read")
	}
	return decodeObject(e.Value)
}

// Get implements provider.API.
func (o *objectProvider) Get(ctx context.Context, key string, off, n int64) (body io.ReadCloser, x object.Object, err error) {
	err = o.runTxn(ctx, func(t *transaction.KVTxn) error {
		found, err := o.loadRecord(ctx, t, key)
		x = found.object(key)
		if err != nil || off >= found.size {
			return err
		}
		last := min(off+n, found.size)
		first := off / pieceBytes
		pieces := found.bodyKeys(o.c.keyspace)[first : (last+pieceBytes-1)/pieceBytes]
		values, err := t.BatchGet(ctx, pieces)
		if err != nil {
			return o.c.wrapError(err, "read")
		}
		var all []byte
		for _, k := range pieces {
			all = append(all, values[string(k)].Value...)
		}
		if int64(len(all)) < last-first*pieceBytes {
			return fsapi.Errorf(fsapi.Corrupt, "a part of the object is missing")
		}
		body = io.NopCloser(bytes.NewReader(all[off-first*pieceBytes : last-first*pieceBytes]))
		return nil
	})
	return body, x, err
}

// Head implements provider.API.
func (o *objectProvider) Head(ctx context.Context, key string) (x object.Object, mark provider.Mark, err error) {
	err = o.runTxn(ctx, func(t *transaction.KVTxn) error {
		found, err := o.loadRecord(ctx, t, key)
		x, mark = found.object(key), provider.Mark(found.version())
		return err
	})
	return x, mark, err
}

// Put implements provider.API.
func (o *objectProvider) Put(ctx context.Context, key string, body *io.SectionReader, p provider.PutOptions) (object.Version, error) {
	next := objectRecord{modified: time.Now(), size: body.Size()}
	if next.size > maxObject {
		return "", fsapi.Errorf(fsapi.TooBig, "%d bytes are more than the %d that an object in TiKV may have", next.size, maxObject)
	}
	if n, err := hex.Decode(next.mark[:], []byte(p.Mark)); err != nil || n != len(next.mark) {
		return "", fsapi.Errorf(fsapi.Invalid, "bad mark %q", p.Mark)
	}
	err := o.runTxn(ctx, func(t *transaction.KVTxn) error {
		old, err := o.loadRecord(ctx, t, key)
		exists := err == nil
		switch {
		case err != nil && fsapi.KindOf(err) != fsapi.NotExist:
			return err
		case p.Cond.Absent() && exists, p.Cond.Version() != "" && (!exists || old.version() != p.Cond.Version()):
			return fsapi.Errorf(fsapi.Precondition, "the object has version %q", old.version())
		}
		if err := o.deleteObject(t, key, old); err != nil {
			return err
		}
		for i, piece := range next.bodyKeys(o.c.keyspace) {
			value := make([]byte, min(pieceBytes, next.size-int64(i)*pieceBytes))
			if _, err := body.ReadAt(value, int64(i)*pieceBytes); err != nil && !errors.Is(err, io.EOF) {
				return err
			}
			if err := t.Set(piece, value); err != nil {
				return err
			}
		}
		return t.Set(o.key(key), next.encode())
	})
	return next.version(), err
}

func (o *objectProvider) deleteObject(t *transaction.KVTxn, key string, x objectRecord) error {
	for _, piece := range x.bodyKeys(o.c.keyspace) {
		if err := t.Delete(piece); err != nil {
			return err
		}
	}
	return t.Delete(o.key(key))
}

// Delete implements provider.API.
func (o *objectProvider) Delete(ctx context.Context, keys []string) error {
	return o.runTxn(ctx, func(t *transaction.KVTxn) error {
		for _, key := range keys {
			x, err := o.loadRecord(ctx, t, key)
			if err == nil {
				err = o.deleteObject(t, key, x)
			}
			if err != nil && fsapi.KindOf(err) != fsapi.NotExist {
				return err
			}
		}
		return nil
	})
}

// List implements provider.API.
func (o *objectProvider) List(ctx context.Context, prefix, after, token string) (page provider.Page, err error) {
	err = o.runTxn(ctx, func(t *transaction.KVTxn) error {
		page = provider.Page{}
		from := max(prefix, after, token)
		it, err := t.Iter(o.key(from), o.c.keyspace.table(tabObject+1))
		for ; err == nil && it.Valid(); err = it.Next() {
			name := string(it.Key()[len(o.c.keyspace.prefix)+1:])
			if !strings.HasPrefix(name, prefix) {
				return nil
			}
			x, err := decodeObject(it.Value())
			if err != nil {
				return err
			}
			page.Objects = append(page.Objects, x.object(name))
		}
		return o.c.wrapError(err, "list")
	})
	return page, err
}

// Begin implements provider.API. Objects are small, so parts are buffered in memory until Complete.
func (o *objectProvider) Begin(_ context.Context, key string, p provider.PutOptions) (provider.Upload, error) {
	return &upload{o: o, key: key, p: p, parts: map[int][]byte{}}, nil
}

type upload struct {
	o   *objectProvider
	key string
	p   provider.PutOptions

	mu    sync.Mutex
	parts map[int][]byte // guarded by mu
}

// Part implements provider.Upload.
func (u *upload) Part(_ context.Context, n int, body *io.SectionReader) error {
	b, err := io.ReadAll(body)
	u.mu.Lock()
	defer u.mu.Unlock()
	u.parts[n] = b
	return err
}

// Complete implements provider.Upload.
func (u *upload) Complete(ctx context.Context, n int) (object.Version, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	var body []byte
	for i := range n {
		body = append(body, u.parts[i]...)
	}
	return u.o.Put(ctx, u.key, io.NewSectionReader(bytes.NewReader(body), 0, int64(len(body))), u.p)
}

// Abort implements provider.Upload.
func (u *upload) Abort(context.Context) error { return nil }

// Close implements provider.API.
func (o *objectProvider) Close() error { return nil }
