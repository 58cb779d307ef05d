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

// smallRemotePut is the same with Options.Remote.
const smallRemotePut = 256 << 10

// putObject stores an object. It is replaced at once, when all of the body has arrived, is
// what the client meant, and is durable.
func (q *request) putObject() error {
	rec, err := q.recordOf()
	if err != nil {
		return err
	}
	in, t, err := q.accept(&rec)
	if err != nil {
		return err
	}
	if err := checkWrite(q.r.Header, t.now); err != nil {
		return err
	}
	whole := in.size >= 0 && in.size <= smallPut && (!q.o.Remote || in.size <= smallRemotePut) && (rec.key == nil || in.size <= smallEncryptedPut)
	if whole {
		var release func()
		release, whole = httpdoor.Reserve(q.ctx, in.size)
		defer release()
	}
	if whole {
		err = q.putSmall(t, in, &rec)
	} else {
		err = q.putLarge(t, in, &rec, 0)
	}
	if err != nil {
		return err
	}
	h := q.w.Header()
	h.Set("ETag", `"`+rec.ETag+`"`)
	rec.showStored(h)
	q.showWritten(&rec)
	return q.empty(http.StatusOK)
}

// accept says whether the client may store an object with this record, what comes and where
// it goes. It sets q.locked.
func (q *request) accept(rec *record) (in *body, t *target, err error) {
	if err = q.allowGranted("s3:PutObject", q.key, requestTags(rec.Tags), false); err != nil {
		return in, t, err
	}
	if q.locked, err = q.lockAsked(); err != nil {
		return in, t, err
	}
	if in, err = q.newBody(); err != nil {
		return in, t, err
	}
	in.need(defaultSum)
	t, err = q.aim(q.key)
	return in, t, err
}

// showStored sets the headers that say how an object that came in one piece is kept.
func (r *record) showStored(h http.Header) {
	if r.Sum != nil {
		h.Set(r.Sum.Kind.Header(), r.Sum.Value)
		h.Set("X-Amz-Checksum-Type", "FULL_OBJECT")
	}
	r.showEncryption(h)
}

// sealed completes a record with what is known of a body that was read.
func (rec *record) sealed(in *body) {
	rec.setETag(in.digest())
	if in.sum != nil {
		rec.Sum = &sumRecord{Kind: in.kind, Value: checksum.Text(in.sum.Sum(nil))}
	}
	if in.crc != nil {
		rec.CRC = checksum.Text(in.crc.Sum(nil))
	}
}

func (q *request) putSmall(t *target, in *body, rec *record) error {
	data, err := in.whole(make([]byte, in.size+1))
	if err != nil {
		return err
	}
	rec.sealed(in)
	_, err = q.store(t, rec, data)
	return err
}

// store writes an object of a few bytes. One without any whose key ends in a slash is a folder.
func (q *request) store(t *target, rec *record, data []byte) (fsapi.Attr, error) {
	if q.imported != nil {
		return q.imported.store(q, t, rec, data)
	}
	if len(data) == 0 && t.isFolder() && !lockWanted(q.r.Header) && (t.now == nil || t.now.rec.Folder) {
		rec.key = nil // a directory has nothing to encrypt
		return q.putFolder(t, rec)
	}
	data, err := rec.encryptBytes(data)
	if err != nil {
		return fsapi.Attr{}, err
	}
	return q.commit(t, rec, content{data: data})
}

// content is what an object gets: bytes, or the file that has them under another name.
type content struct {
	data []byte
	from string // path from the volume's root; "": data counts
}

// commit gives an object its name, its content, its record and its retention in one transaction,
// and makes it durable.
func (q *request) commit(t *target, rec *record, c content) (fsapi.Attr, error) {
	if q.b.settings.Lock != nil { // a cancelled batch may be carried out, and see batchLocked
		on := *q
		on.ctx = q.kept()
		q = &on
	}
	durable := &vfs.DirSync{Dir: q.b.root.Ino}
	for try := 0; ; try++ {
		attrs, err := q.commitOnce(t, rec, c, durable)
		if err == nil && t.now != nil && t.now.rec.Folder { // it has content now, in a file
			durable.Done, err = false, q.b.fs.Removexattr(q.ctx, q.cred, t.now.attr.Ino, objectXattr)
		}
		if err == nil {
			return attrs[len(attrs)-1], durable.Wait(q.ctx, q.b.fs)
		}
		if !overtaken(err) || try == maxTries {
			return fsapi.Attr{}, err
		}
		if t, err = q.aim(t.key); err != nil {
			return fsapi.Attr{}, err
		}
		if err := checkWrite(q.r.Header, t.now); err != nil {
			return fsapi.Attr{}, err
		}
	}
}

// commitOnce is the transaction of commit. It fails if the target is not what was looked at.
func (q *request) commitOnce(t *target, rec *record, c content, durable *vfs.DirSync) ([]fsapi.Attr, error) {
	if q.b.settings.keeps() {
		rec.Version = vfs.NewVersionName(q.o.Clock.Now(), t.newest, false)
	}
	if err := q.imported.prepare(q, t, rec); err != nil {
		return nil, err
	}
	text, err := rec.text()
	if err != nil {
		return nil, err
	}
	if err := q.storeMarker(t.marker); err != nil {
		return nil, err
	}
	ops, err := q.steps(t, c)
	if err != nil {
		return nil, err
	}
	return q.batchLocked(durable, q.imported.dated(append(ops, t.labelled(t.path, text)...)), t.path)
}

// steps bring the content to the target's path. Where it matters what is there, they fail if
// that is not what was looked at.
func (q *request) steps(t *target, c content) ([]vfs.Op, error) {
	ops := append([]vfs.Op{}, t.make...)
	kept := q.keep(t)
	ops = append(ops, kept...)
	if q.b.settings.Versioning == "Suspended" {
		old, err := q.nullVersion(t)
		if err != nil {
			return nil, err
		}
		ops = append(ops, old...)
	}
	pin := kept == nil && (conditional(q.r.Header) || q.b.settings.Versioning != "")
	put := vfs.Op{Kind: vfs.OpPut, Path: t.path, Data: c.data}
	if c.from != "" {
		put = vfs.Op{Kind: vfs.OpRename, Path: c.from, To: t.path}
	}
	switch {
	case c.from == "" && kept == nil && t.now != nil && !t.now.rec.Folder && (t.now.attr.Size > readPiece || t.now.attr.Nlink > 1):
		gone := vfs.Op{Kind: vfs.OpRemove, Path: t.path, IfIno: t.now.attr.Ino} // who reads it now goes on doing so, and its other names keep it
		if pin {
			t.pin(&gone)
		}
		ops = append(ops, gone)
	case pin && c.from == "":
		t.pin(&put)
	case pin && t.now != nil && !t.now.rec.Folder:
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
func (q *request) nullVersion(t *target) (ops []vfs.Op, err error) {
	err = q.noncurrent(&t.place, false, func(o *object) bool {
		if o.version() != vfs.VersionID(o.old) {
			ops = append(ops, o.renaming())
		}
		if o.version() == nullVersion {
			ops = append(ops, vfs.Op{Kind: vfs.OpRemove, Path: o.path, IfIno: o.attr.Ino})
		}
		return true
	})
	return ops, err
}

// kept is a context for what must be done though the client has gone.
func (q *request) kept() context.Context { return context.WithoutCancel(q.ctx) }

// durable returns when everything that was committed before is on disk.
func (q *request) durable() error { return vfs.SyncDir(q.ctx, q.b.fs, fsapi.Root, q.b.root.Ino) }

// putFolder makes the directory that an empty object whose key ends in a slash is.
func (q *request) putFolder(t *target, rec *record) (fsapi.Attr, error) {
	rec.Folder, rec.Version = true, ""
	text, err := rec.text()
	if err != nil {
		return fsapi.Attr{}, err
	}
	dir := q.b.dir(&t.place)
	for try := 0; ; try++ {
		ops := append(append([]vfs.Op{}, t.make...),
			vfs.Op{Kind: vfs.OpMkdir, Path: dir, Parents: true},
			vfs.Op{Kind: vfs.OpXattr, Path: dir, To: objectXattr, Data: text, Stamped: true})
		attrs, err := q.b.fs.Batch(q.ctx, q.cred, ops)
		if err == nil {
			return attrs[len(attrs)-1], q.durable()
		}
		if !overtaken(err) || try == maxTries {
			return fsapi.Attr{}, err
		}
		if t, err = q.aim(t.key); err != nil {
			return fsapi.Attr{}, err
		}
	}
}

// putLarge writes an object beside its name, as it comes. least is the fewest bytes that it
// may have.
func (q *request) putLarge(t *target, in *body, rec *record, least int64) error {
	defer in.digest()
	_, err := q.aside(t, rec, func(f vfs.File) error {
		if err := rec.encryptObject(q.ctx, f, func(f vfs.File) error { return q.pour(in, f) }); err != nil {
			return err
		}
		if in.read < least {
			return refuse("EntityTooSmall", "Your proposed upload is smaller than the minimum allowed size")
		}
		return nil
	}, func() { rec.sealed(in) })
	return err
}

// aside makes an object of what fill writes to a file without a key, and then gives it its
// key. fill completes the record, or synced does, if it is not nil, when the file is durable.
func (q *request) aside(t *target, rec *record, fill func(f vfs.File) error, synced func()) (a fsapi.Attr, err error) {
	f, dir, tmp, err := q.beside(t)
	if err != nil {
		return a, err
	}
	at := t.place
	defer func() {
		err = errors.Join(err, f.Close())
		if err != nil { // the client's context may be over; the name must still go
			if uerr := q.b.fs.Unlink(q.kept(), q.root, dir, tmp); !errors.Is(uerr, fsapi.NotExist) {
				err = errors.Join(err, uerr)
			}
			on := *q
			on.ctx = q.kept()
			_ = on.prune(at.dirs) // it fails for nothing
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
	if err := q.lookAgain(); err != nil {
		return a, err
	}
	if t, err = q.aim(t.key); err != nil {
		return a, err
	}
	if err := checkWrite(q.r.Header, t.now); err != nil { // another writer may have come while the body did
		return a, err
	}
	return q.commit(t, rec, content{from: q.b.dir(&t.place) + "/" + tmp})
}

// beside makes an empty file in the directory of a target, which is made where it is missing.
func (q *request) beside(t *target) (f vfs.File, dir fsapi.Ino, tmp string, err error) {
	tmp = tmpPrefix + rand.Text()
	for try := 0; ; try++ {
		if len(t.make) > 0 {
			if _, err = q.b.fs.Batch(q.ctx, q.cred, t.make); err != nil && !overtaken(err) {
				return nil, 0, "", err
			}
		}
		at, err := fsapi.Attr{Ino: t.dir}, error(nil)
		if at.Ino == 0 {
			at, err = q.walkTo(&t.place)
		}
		if err == nil {
			_, f, err = q.b.fs.Create(q.ctx, q.cred, at.Ino, tmp, vfs.NewNode{Type: fsapi.TypeRegular, Mode: q.o.Access.FileMode()}, vfs.OpenWrite|vfs.OpenExcl)
		}
		if err == nil {
			return f, at.Ino, tmp, nil
		}
		if !isMissing(err) && !overtaken(err) || try == maxTries {
			return nil, 0, "", err
		}
		if t, err = q.aim(t.key); err != nil { // the directory went with its last object
			return nil, 0, "", err
		}
	}
}

// contentLength sets the header.
func contentLength(h http.Header, n int64) { h.Set("Content-Length", strconv.FormatInt(n, 10)) }
