package s3

import (
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"strconv"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/transport/wire/checksum"
	"github.com/strakefs/strake/internal/vfs"
)

// smallPut is the size up to which an object is written in one transaction, in bytes.
const smallPut = 1 << 20

// smallRemotePut replaces smallPut if Options.Remote is set.
const smallRemotePut = 256 << 10

// putObject implements PutObject. The key changes atomically, after the whole body has been verified, and the object is
// durable before the reply.
func (q *request) putObject() error {
	rec, err := q.recordFromHeaders()
	if err != nil {
		return err
	}
	in, t, err := q.beginPut(&rec)
	if err != nil {
		return err
	}
	if err := checkWrite(q.r.Header, t.current); err != nil {
		return err
	}
	buffered := in.size >= 0 && in.size <= smallPut && (!q.o.Remote || in.size <= smallRemotePut) && (rec.key == nil || in.size <= smallEncryptedPut)
	if buffered {
		var release func()
		release, buffered = httpdoor.Reserve(q.ctx, in.size)
		defer release()
	}
	if buffered {
		err = q.putSmall(t, in, &rec)
	} else {
		err = q.putLarge(t, in, &rec, 0)
	}
	if err != nil {
		return err
	}
	h := q.w.Header()
	h.Set("ETag", `"`+rec.ETag+`"`)
	rec.setUploadHeaders(h)
	q.setNewVersionHeader(&rec)
	return q.replyEmpty(http.StatusOK)
}

// beginPut authorizes an upload, sets q.retention, and returns the body and the target.
func (q *request) beginPut(rec *record) (in *requestBody, t *writeTarget, err error) {
	if err = q.authorizeWith("s3:PutObject", q.key, requestTags(rec.Tags), false); err != nil {
		return in, t, err
	}
	if q.retention, err = q.requestedRetention(); err != nil {
		return in, t, err
	}
	if in, err = q.newBody(); err != nil {
		return in, t, err
	}
	in.requireChecksum(defaultSum)
	t, err = q.resolveTarget(q.key)
	return in, t, err
}

// setUploadHeaders reports the checksum and encryption of a single-part upload.
func (r *record) setUploadHeaders(h http.Header) {
	if r.Sum != nil {
		h.Set(r.Sum.Kind.Header(), r.Sum.Value)
		h.Set("X-Amz-Checksum-Type", "FULL_OBJECT")
	}
	r.setEncryptionHeaders(h)
}

// setDigests sets the ETag and checksums from a body that has been read completely.
func (rec *record) setDigests(in *requestBody) {
	rec.setETag(in.digest())
	if in.sum != nil {
		rec.Sum = &sumRecord{Kind: in.kind, Value: checksum.Text(in.sum.Sum(nil))}
	}
	if in.crc != nil {
		rec.CRC = checksum.Text(in.crc.Sum(nil))
	}
}

func (q *request) putSmall(t *writeTarget, in *requestBody, rec *record) error {
	data, err := in.readAll(make([]byte, in.size+1))
	if err != nil {
		return err
	}
	rec.setDigests(in)
	_, err = q.storeBytes(t, rec, data)
	return err
}

// storeBytes commits a small object. An empty one whose key ends in a slash becomes a directory.
func (q *request) storeBytes(t *writeTarget, rec *record, data []byte) (fsapi.Attr, error) {
	if q.imported != nil {
		return q.imported.store(q, t, rec, data)
	}
	if len(data) == 0 && t.isFolder() && !requestsLock(q.r.Header) && (t.current == nil || t.current.rec.Folder) {
		rec.key = nil // a directory has nothing to encrypt
		return q.putFolder(t, rec)
	}
	data, err := rec.encryptBytes(data)
	if err != nil {
		return fsapi.Attr{}, err
	}
	return q.commit(t, rec, newContent{data: data})
}

// newContent is the content of a new object: bytes, or a temporary file.
type newContent struct {
	data []byte
	from string // the file's path in the volume; "" to use data
}

// commit sets an object's name, content, record and retention in one transaction and syncs it. It retries if the key
// changed concurrently.
func (q *request) commit(t *writeTarget, rec *record, c newContent) (fsapi.Attr, error) {
	if q.b.settings.Lock != nil { // a cancelled batch may still commit; see also batchWithRetention
		detached := *q
		detached.ctx = q.detachedCtx()
		q = &detached
	}
	durable := &vfs.DirSync{Dir: q.b.root.Ino}
	for try := 0; ; try++ {
		attrs, err := q.commitOnce(t, rec, c, durable)
		if err == nil && t.current != nil && t.current.rec.Folder { // a file has replaced the folder object
			durable.Done, err = false, q.b.fs.Removexattr(q.ctx, q.cred, t.current.attr.Ino, objectXattr)
		}
		if err == nil {
			return attrs[len(attrs)-1], durable.Wait(q.ctx, q.b.fs)
		}
		if !lostRace(err) || try == maxTries {
			return fsapi.Attr{}, err
		}
		if t, err = q.resolveTarget(t.key); err != nil {
			return fsapi.Attr{}, err
		}
		if err := checkWrite(q.r.Header, t.current); err != nil {
			return fsapi.Attr{}, err
		}
	}
}

// commitOnce is one attempt of commit. It fails if the target changed after its lookup.
func (q *request) commitOnce(t *writeTarget, rec *record, c newContent, durable *vfs.DirSync) ([]fsapi.Attr, error) {
	if q.b.settings.versioningEnabled() {
		rec.Version = vfs.NewVersionName(q.o.Clock.Now(), t.newest, false)
	}
	if err := q.imported.prepare(q, t, rec); err != nil {
		return nil, err
	}
	text, err := rec.encode()
	if err != nil {
		return nil, err
	}
	if err := q.storeMarker(t.marker); err != nil {
		return nil, err
	}
	ops, err := q.contentOps(t, c)
	if err != nil {
		return nil, err
	}
	return q.batchWithRetention(durable, q.imported.withMtime(append(ops, t.labelled(t.path, text)...)), t.path)
}

// contentOps bring the content to the target's path. Where it matters what is there, they fail if
// that is not what was looked at.
func (q *request) contentOps(t *writeTarget, c newContent) ([]vfs.Op, error) {
	ops := append([]vfs.Op{}, t.mkdirOps...)
	kept := q.keep(t)
	ops = append(ops, kept...)
	if q.b.settings.Versioning == "Suspended" {
		old, err := q.nullVersion(t)
		if err != nil {
			return nil, err
		}
		ops = append(ops, old...)
	}
	pin := kept == nil && (isConditional(q.r.Header) || q.b.settings.Versioning != "")
	put := vfs.Op{Kind: vfs.OpPut, Path: t.path, Data: c.data}
	if c.from != "" {
		put = vfs.Op{Kind: vfs.OpRename, Path: c.from, To: t.path}
	}
	switch {
	case c.from == "" && kept == nil && t.current != nil && !t.current.rec.Folder && (t.current.attr.Size > readSize || t.current.attr.Nlink > 1):
		gone := vfs.Op{Kind: vfs.OpRemove, Path: t.path, IfIno: t.current.attr.Ino} // who reads it now goes on doing so, and its other names keep it
		if pin {
			t.pin(&gone)
		}
		ops = append(ops, gone)
	case pin && c.from == "":
		t.pin(&put)
	case pin && t.current != nil && !t.current.rec.Folder:
		guard := vfs.Op{Kind: vfs.OpSetattr, Path: t.path}
		t.pin(&guard)
		ops = append(ops, guard)
	case pin: // a link does not replace anything
		return append(ops, vfs.Op{Kind: vfs.OpLink, Path: c.from, To: t.path}, vfs.Op{Kind: vfs.OpRemove, Path: c.from}), nil
	}
	return append(ops, put), nil
}

// nullVersion removes the null version that is kept beside the present one: there is one at
// most.
func (q *request) nullVersion(t *writeTarget) (ops []vfs.Op, err error) {
	err = q.noncurrent(&t.keyLocation, false, func(o *object) bool {
		if o.versionID() != vfs.VersionID(o.historyName) {
			ops = append(ops, o.renaming())
		}
		if o.versionID() == nullVersion {
			ops = append(ops, vfs.Op{Kind: vfs.OpRemove, Path: o.path, IfIno: o.attr.Ino})
		}
		return true
	})
	return ops, err
}

// detachedCtx returns a context for work that must finish even if the client disconnects.
func (q *request) detachedCtx() context.Context { return context.WithoutCancel(q.ctx) }

// syncBucket waits until all earlier commits are durable.
func (q *request) syncBucket() error { return vfs.SyncDir(q.ctx, q.b.fs, fsapi.Root, q.b.root.Ino) }

// putFolder stores an empty object whose key ends in a slash as a directory with a record.
func (q *request) putFolder(t *writeTarget, rec *record) (fsapi.Attr, error) {
	rec.Folder, rec.Version = true, ""
	text, err := rec.encode()
	if err != nil {
		return fsapi.Attr{}, err
	}
	dir := q.b.dirPath(&t.keyLocation)
	for try := 0; ; try++ {
		ops := append(append([]vfs.Op{}, t.mkdirOps...),
			vfs.Op{Kind: vfs.OpMkdir, Path: dir, Parents: true},
			vfs.Op{Kind: vfs.OpXattr, Path: dir, To: objectXattr, Data: text, Stamped: true})
		attrs, err := q.b.fs.Batch(q.ctx, q.cred, ops)
		if err == nil {
			return attrs[len(attrs)-1], q.syncBucket()
		}
		if !lostRace(err) || try == maxTries {
			return fsapi.Attr{}, err
		}
		if t, err = q.resolveTarget(t.key); err != nil {
			return fsapi.Attr{}, err
		}
	}
}

// putLarge streams the body into a temporary file and commits that. It fails if the body is shorter than minSize bytes.
func (q *request) putLarge(t *writeTarget, in *requestBody, rec *record, minSize int64) error {
	defer in.digest()
	_, err := q.putViaTempFile(t, rec, func(f vfs.File) error {
		if err := rec.encryptObject(q.ctx, f, func(f vfs.File) error { return q.streamToFile(in, f) }); err != nil {
			return err
		}
		if in.read < minSize {
			return apiErrorf("EntityTooSmall", "Your proposed upload is smaller than the minimum allowed size")
		}
		return nil
	}, func() { rec.setDigests(in) })
	return err
}

// putViaTempFile has fill write a temporary file, syncs it and renames it to the key. rec is completed by fill, or by
// the optional synced, which runs after the sync.
func (q *request) putViaTempFile(t *writeTarget, rec *record, fill func(f vfs.File) error, synced func()) (a fsapi.Attr, err error) {
	f, dir, tmp, err := q.createTempFile(t)
	if err != nil {
		return a, err
	}
	at := t.keyLocation
	defer func() {
		err = errors.Join(err, f.Close())
		if err != nil { // remove the file even if the request was cancelled
			if uerr := q.b.fs.Unlink(q.detachedCtx(), q.root, dir, tmp); !errors.Is(uerr, fsapi.NotExist) {
				err = errors.Join(err, uerr)
			}
			detached := *q
			detached.ctx = q.detachedCtx()
			_ = detached.pruneEmptyDirs(at.dirs) // it fails for nothing
		}
	}()
	if err := fill(f); err != nil {
		return a, err
	}
	if err := f.Sync(q.ctx, false); err != nil {
		return a, err
	}
	if synced != nil {
		synced()
	}
	q.lookAhead(t.key)
	if err := q.reloadBucket(); err != nil {
		return a, err
	}
	if t, err = q.resolveTarget(t.key); err != nil {
		return a, err
	}
	if err := checkWrite(q.r.Header, t.current); err != nil { // the key may have changed during the upload
		return a, err
	}
	return q.commit(t, rec, newContent{from: q.b.dirPath(&t.keyLocation) + "/" + tmp})
}

// createTempFile creates an empty file in the target's directory, and that directory if needed.
func (q *request) createTempFile(t *writeTarget) (f vfs.File, dir fsapi.Ino, tmp string, err error) {
	tmp = tmpPrefix + rand.Text()
	for try := 0; ; try++ {
		if len(t.mkdirOps) > 0 {
			if _, err = q.b.fs.Batch(q.ctx, q.cred, t.mkdirOps); err != nil && !lostRace(err) {
				return nil, 0, "", err
			}
		}
		at, err := fsapi.Attr{Ino: t.dir}, error(nil)
		if at.Ino == 0 {
			at, err = q.walkTo(&t.keyLocation)
		}
		if err == nil {
			_, f, err = q.b.fs.Create(q.ctx, q.cred, at.Ino, tmp, vfs.NewNode{Type: fsapi.TypeRegular, Mode: q.o.Access.FileMode()}, vfs.OpenWrite|vfs.OpenExcl)
		}
		if err == nil {
			return f, at.Ino, tmp, nil
		}
		if !isMissing(err) && !lostRace(err) || try == maxTries {
			return nil, 0, "", err
		}
		if t, err = q.resolveTarget(t.key); err != nil { // the directory was pruned with its last object
			return nil, 0, "", err
		}
	}
}

func setContentLength(h http.Header, n int64) { h.Set("Content-Length", strconv.FormatInt(n, 10)) }
