package s3

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strconv"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/door/s3/keyspace"
	"github.com/strakefs/strake/internal/transport/wire/checksum"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// maxSmallPutBytes is the size up to which an object is written in one transaction, in bytes.
const maxSmallPutBytes = 1 << 20

// maxSmallRemotePutBytes replaces maxSmallPutBytes if Options.RemoteVolumes is set.
const maxSmallRemotePutBytes = 256 << 10

func (o *Options) maxSmallPut() int64 {
	if o.RemoteVolumes {
		return maxSmallRemotePutBytes
	}
	return maxSmallPutBytes
}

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
	if err := putBody(q, t, in, &rec); err != nil {
		return err
	}
	h := q.w.Header()
	h.Set("ETag", `"`+rec.ETag+`"`)
	rec.setUploadHeaders(h)
	q.setNewVersionHeader(&rec)
	return q.replyEmpty(http.StatusOK)
}

// putBody receives the body and commits it, from memory or through a temporary file.
func putBody(q *request, t *keyspace.Target, in *requestBody, rec *record) error {
	if q.blind != nil {
		return q.blind.put(q, t, in, rec)
	}
	if in.size >= 0 && in.size <= q.opts.maxSmallPut() && (rec.sseKey == nil || in.size <= maxSmallEncryptedPutBytes) {
		release, ok := httpdoor.Reserve(q.ctx, in.size)
		defer release()
		if ok {
			return q.putSmall(t, in, rec)
		}
	}
	return q.putLarge(t, in, rec, 0)
}

// beginPut authorizes an upload, sets q.retention, and returns the body and the target.
func (q *request) beginPut(rec *record) (in *requestBody, t *keyspace.Target, err error) {
	if err = q.authorizeWith("s3:PutObject", q.key, requestTags(rec.Tags), false); err != nil {
		return in, t, err
	}
	if q.retention, err = q.requestedRetention(); err != nil {
		return in, t, err
	}
	if in, err = q.newBody(); err != nil {
		return in, t, err
	}
	in.requireChecksum(defaultChecksum)
	t, err = q.resolveForWrite()
	return in, t, err
}

// setUploadHeaders reports the checksum and encryption of a single-part upload.
func (r *record) setUploadHeaders(h http.Header) {
	if r.Sum != nil {
		h.Set(r.Sum.Algorithm.Header(), r.Sum.Value)
		h.Set("X-Amz-Checksum-Type", "FULL_OBJECT")
	}
	r.setEncryptionHeaders(h)
}

// setDigests sets the ETag and checksums from a body that has been read completely.
func (rec *record) setDigests(in *requestBody) {
	rec.setETag(in.finishMD5())
	if in.sum != nil {
		rec.Sum = &objectmeta.Checksum{Algorithm: in.algorithm, Value: checksum.Text(in.sum.Sum(nil))}
	}
	if in.extraCRC != nil {
		rec.CRC = checksum.Text(in.extraCRC.Sum(nil))
	}
}

func (q *request) putSmall(t *keyspace.Target, in *requestBody, rec *record) error {
	data, err := in.readAll(q.md5)
	if err != nil {
		return err
	}
	rec.setDigests(in)
	_, err = q.storeBytes(t, rec, data)
	return err
}

// storeBytes commits a small object. An empty one whose key ends in a slash becomes a directory.
func (q *request) storeBytes(t *keyspace.Target, rec *record, data []byte) (fsapi.Attr, error) {
	if q.importer != nil {
		return q.importer.store(q, t, rec, data)
	}
	if len(data) == 0 && t.IsFolder() && !requestsLock(q.r.Header) && (t.Current == nil || t.Current.Record.IsFolder) {
		rec.sseKey = nil // a directory has nothing to encrypt
		return q.putFolder(t, rec)
	}
	data, err := rec.encryptBytes(data)
	if err != nil {
		return fsapi.Attr{}, err
	}
	return q.commit(t, rec, keyspace.NewVersion{Data: data})
}

// commit sets an object's name, content, record and retention in one transaction and syncs it. v has the content. It
// retries if the key changed concurrently.
func (q *request) commit(t *keyspace.Target, rec *record, v keyspace.NewVersion) (fsapi.Attr, error) {
	if q.bucket.settings.Lock != nil { // a cancelled batch may still commit, and its retention may need a second call
		detached := *q
		detached.ctx = q.detachedCtx()
		q = &detached
	}
	return writeKey(q, t, func(t *keyspace.Target, dirSync *vfs.DirSync) (fsapi.Attr, error) {
		a, err := q.commitOnce(t, rec, v, dirSync)
		if err == nil && t.CurrentIsFolder() { // a file has replaced the folder object
			dirSync.Done = false
			err = q.bucket.fs.Removexattr(q.ctx, q.cred, t.Current.Attr.Ino, vfs.ObjectXattr)
		}
		return a, err
	})
}

// writeKey calls write and syncs its result. After a lost race it evaluates the preconditions again and retries.
func writeKey(q *request, t *keyspace.Target, write func(*keyspace.Target, *vfs.DirSync) (fsapi.Attr, error)) (fsapi.Attr, error) {
	for try := 0; ; try++ {
		dirSync := &vfs.DirSync{Dir: cmp.Or(t.Ancestor, q.bucket.root.Ino)} // its policy says what to wait for (D2)
		a, err := write(t, dirSync)
		if err == nil {
			if err = dirSync.Wait(q.ctx, q.bucket.fs); isStale(err) { // the key was deleted meanwhile
				err = q.syncBucket()
			}
			return a, err
		}
		if !keyspace.LostRace(err) || try == keyspace.MaxTries {
			return a, err
		}
		if t, err = q.resolveForWrite(); err != nil {
			return a, err
		}
	}
}

// resolveForWrite looks up the request's key and evaluates the preconditions on it.
func (q *request) resolveForWrite() (*keyspace.Target, error) {
	if q.blind != nil {
		return q.blind.target(q)
	}
	t, err := q.keys().Resolve(q.ctx, q.key)
	if err != nil {
		return nil, err
	}
	return t, checkWritePreconditions(q.r.Header, t.Current)
}

// commitOnce is one attempt of commit. It fails if the target changed after its lookup.
func (q *request) commitOnce(t *keyspace.Target, rec *record, v keyspace.NewVersion, dirSync *vfs.DirSync) (a fsapi.Attr, err error) {
	if q.importer != nil {
		v.Mtime = &q.importer.Version.Modified
		err = q.importer.completeRecord(q, t, rec)
	} else if q.bucket.settings.versioningEnabled() {
		rec.Version = objectmeta.NewVersionName(q.opts.Clock.Now(), t.NewestVersionName, false)
		if q.early.version != "" {
			rec.Version = objectmeta.NameForID(q.opts.Clock.Now(), t.NewestVersionName, q.early.version)
		}
	}
	if err == nil {
		v.Record, err = rec.forStorage()
	}
	if err != nil {
		return a, err
	}
	v.Retention, v.PurgeReplaced = q.retention, rec.reencrypts(t.Current)
	return q.keys().Put(q.ctx, t, &v, isConditional(q.r.Header), dirSync)
}

// detachedCtx returns a context for work that must finish even if the client disconnects.
func (q *request) detachedCtx() context.Context { return context.WithoutCancel(q.ctx) }

// syncBucket waits until all earlier commits are durable.
func (q *request) syncBucket() error {
	return vfs.SyncDir(q.ctx, q.bucket.fs, fsapi.Root, q.bucket.root.Ino)
}

// putFolder stores an empty object whose key ends in a slash as a directory with a record.
func (q *request) putFolder(t *keyspace.Target, rec *record) (fsapi.Attr, error) {
	return writeKey(q, t, func(t *keyspace.Target, dirSync *vfs.DirSync) (fsapi.Attr, error) {
		return q.keys().PutFolder(q.ctx, t, &rec.Record, isConditional(q.r.Header), dirSync)
	})
}

// putLarge streams the body into a temporary file and commits that. It fails if the body is shorter than minSize bytes.
func (q *request) putLarge(t *keyspace.Target, in *requestBody, rec *record, minSize int64) error {
	defer in.finishMD5()
	_, err := q.putViaTempFile(t, rec, func(f vfs.File) error {
		if err := rec.encryptObject(q.ctx, f, func(f vfs.File) error { return q.streamToFile(in, f) }); err != nil {
			return err
		}
		if in.bytesRead < minSize {
			return apiErrorf("EntityTooSmall", "Your proposed upload is smaller than the minimum allowed size")
		}
		return nil
	}, func() { rec.setDigests(in) })
	return err
}

// putViaTempFile has fill write a temporary file, syncs it and renames it to the key. rec is completed by fill, or by
// the optional synced, which runs after the sync.
func (q *request) putViaTempFile(t *keyspace.Target, rec *record, fill func(f vfs.File) error, synced func()) (a fsapi.Attr, err error) {
	f, err := q.keys().CreateTemp(q.ctx, t, q.opts.Access.FileMode())
	if err != nil {
		return a, err
	}
	defer func() {
		if err = errors.Join(err, f.Close()); err != nil {
			err = errors.Join(err, q.keys().DiscardTemp(q.detachedCtx(), f))
		}
	}()
	err = keepAliveDuring(q, rec, nextVersionID(q, t.NewestVersionName), func() error {
		if err := fill(f.File); err != nil {
			return err
		}
		return f.Sync(q.ctx, false)
	})
	if err != nil {
		return a, err
	}
	if synced != nil {
		synced()
	}
	q.beginLookahead(t.Key)
	if err := q.reloadBucket(); err != nil {
		return a, err
	}
	if t, err = q.resolveForWrite(); err != nil { // the key may have changed during the upload
		return a, err
	}
	return q.commit(t, rec, keyspace.NewVersion{Temp: f})
}

func setContentLength(h http.Header, n int64) { h.Set("Content-Length", strconv.FormatInt(n, 10)) }
