package containerd

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"hash"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// readSize is the maximum size of one read, and of the data in one ReadContentResponse.
const readSize = 1 << 20

// ingestRecord is the stored metadata of an ingest.
type ingestRecord struct {
	Ref      string    `json:"ref"`
	Started  time.Time `json:"started"`
	Total    int64     `json:"total,omitempty"`    // expected size in bytes; 0 if unknown
	Expected string    `json:"expected,omitempty"` // expected digest; "" if unknown
}

// ingestStatus corresponds to content.Status.
type ingestStatus struct {
	ingestRecord
	offset  int64 // bytes written so far
	updated time.Time
}

// field looks up a field for filter.match.
func (s ingestStatus) field(path []string) (string, bool) { return s.Ref, path[0] == "ref" }

// writer appends to one ingest, and holds the lock on its ref until close. Its hash always covers exactly the
// first offset bytes of the file. It is not safe for concurrent use.
type writer struct {
	s    *store
	fs   vfs.FS
	file vfs.File
	ingestStatus
	algorithm string
	hash      hash.Hash
}

// ingestPath returns the file of an ingest. The ref is hashed because it may be long and contain slashes.
func (s *store) ingestPath(ref string) string {
	h := sha256.Sum256([]byte(ref))
	return s.ingestRoot() + "/" + hex.EncodeToString(h[:])
}

// lock reserves a ref for one writer, or returns fsapi.Busy.
func (s *store) lock(ref string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.busy[ref] {
		return fsapi.Errorf(fsapi.Busy, "ref %q is being written by another client", ref)
	}
	s.busy[ref] = true
	return nil
}

func (s *store) unlock(ref string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.busy, ref)
}

// openWriter starts or resumes an ingest. total and expected are zero if unknown. It returns fsapi.Busy if the
// ref has another writer, and fsapi.Exist if the expected blob is already stored.
func (s *store) openWriter(ctx context.Context, ref string, total int64, expected string) (*writer, error) {
	w := &writer{
		s: s, algorithm: canonical, ingestStatus: ingestStatus{ingestRecord: ingestRecord{Ref: ref, Total: total, Expected: expected}},
	}
	if expected != "" {
		d, err := parseDigest(expected)
		if err != nil {
			return nil, err
		}
		if _, _, err := s.find(ctx, d); err == nil {
			return nil, errBlobExists(d)
		}
		w.algorithm = d.algorithm
	}
	if err := s.lock(ref); err != nil {
		return nil, err
	}
	err := w.open(ctx)
	if err != nil {
		w.close(ctx)
		return nil, err
	}
	return w, nil
}

// open opens or creates the ingest's file. It keeps existing data only if the stored record has the same ref
// and no conflicting total size.
func (w *writer) open(ctx context.Context) (err error) {
	if w.fs, err = w.s.fs(); err != nil {
		return err
	}
	w.hash = algorithms[w.algorithm].hash()
	dir, err := w.s.ensureIngestDir(ctx, w.fs)
	if err != nil {
		return err
	}
	w.Started = w.s.clock.Now()
	name := strings.TrimPrefix(w.s.ingestPath(w.Ref), w.s.ingestRoot()+"/")
	a, f, err := w.fs.Create(ctx, cred, dir, name, vfs.NewNode{Mode: 0o600}, vfs.OpenRead|vfs.OpenWrite)
	if err != nil {
		return err
	}
	w.file = f
	value, err := w.fs.Getxattr(ctx, cred, a.Ino, ingestAttr)
	if err != nil && !errors.Is(err, fsapi.NoAttr) {
		return err
	}
	var before ingestRecord
	sameRef := err == nil && json.Unmarshal(value, &before) == nil && before.Ref == w.Ref
	sizeConflict := before.Total > 0 && w.Total > 0 && before.Total != w.Total
	if !sameRef || sizeConflict {
		return w.reset(ctx)
	}
	w.Started = before.Started
	if w.Total == 0 {
		w.Total = before.Total
	}
	w.updated = later(a.Mtime, w.Started)
	return w.rehash(ctx)
}

func later(a, b time.Time) time.Time {
	if a.Before(b) {
		return b
	}
	return a
}

// ensureIngestDir returns the directory of ingests. It creates it with the trash disabled, so that an aborted
// ingest frees its space.
func (s *store) ensureIngestDir(ctx context.Context, fs vfs.FS) (fsapi.Ino, error) {
	a, err := vfs.Walk(ctx, fs, cred, s.ingestRoot(), true)
	if !errors.Is(err, fsapi.NotExist) {
		return a.Ino, err
	}
	dir, err := ensureDir(ctx, fs, s.ingestRoot())
	if err != nil {
		return 0, err
	}
	return dir, fs.Setxattr(ctx, cred, dir, "user.strake.policy", []byte("trash=off"), 0)
}

// ensureDir looks up a directory, creating it and its parents if they are missing.
func ensureDir(ctx context.Context, fs vfs.FS, path string) (fsapi.Ino, error) {
	a, err := vfs.Walk(ctx, fs, cred, path, true)
	if !errors.Is(err, fsapi.NotExist) {
		return a.Ino, err
	}
	_, err = fs.Batch(ctx, cred, []vfs.Op{{Kind: vfs.OpMkdir, Path: path, Mode: 0o700, Parents: true}})
	if err != nil && !errors.Is(err, fsapi.Exist) {
		return 0, err
	}
	a, err = vfs.Walk(ctx, fs, cred, path, true)
	return a.Ino, err
}

// reset empties the ingest and writes a new record.
func (w *writer) reset(ctx context.Context) error {
	value, err := encodeAttr(w.ingestRecord)
	if err != nil {
		return err
	}
	if err := w.truncate(ctx); err != nil {
		return err
	}
	return w.fs.Setxattr(ctx, cred, w.file.Ino(), ingestAttr, value, 0)
}

// rehash recomputes the hash and the offset from the file.
func (w *writer) rehash(ctx context.Context) error {
	w.hash = algorithms[w.algorithm].hash()
	buf := make([]byte, readSize)
	for w.offset = 0; ; {
		n, err := w.file.ReadAt(ctx, buf, w.offset)
		if err != nil {
			return err
		}
		if n == 0 {
			return nil
		}
		w.hash.Write(buf[:n])
		w.offset += int64(n)
	}
}

// truncate discards all data of the ingest.
func (w *writer) truncate(ctx context.Context) error {
	if err := w.file.Truncate(ctx, 0); err != nil {
		return err
	}
	w.hash.Reset()
	w.offset, w.updated = 0, w.s.clock.Now()
	return nil
}

// append writes p at the current offset. The offset and hash advance only if the whole write succeeds.
func (w *writer) append(ctx context.Context, p []byte) error {
	if _, err := w.file.WriteAt(ctx, p, w.offset); err != nil {
		return err
	}
	w.hash.Write(p)
	w.offset += int64(len(p))
	w.updated = w.s.clock.Now()
	return nil
}

// digest returns the digest of the data written so far.
func (w *writer) digest() digest { return digestOf(w.algorithm, w.hash) }

// commit turns the ingest into a durable blob. If size or expected is set and does not match, it returns
// fsapi.Precondition and keeps the ingest. If the blob already exists, it returns fsapi.Exist and discards the
// ingest. It returns fsapi.NotExist if the ingest was aborted meanwhile.
func (w *writer) commit(ctx context.Context, size int64, expected string, labels map[string]string) error {
	if size > 0 && size != w.offset {
		return fsapi.Errorf(fsapi.Precondition, "the blob has %d bytes, %d are expected", w.offset, size)
	}
	if expected != "" {
		d, err := parseDigest(expected)
		if err != nil {
			return err
		}
		if d.algorithm != w.algorithm {
			w.algorithm = d.algorithm
			if err := w.rehash(ctx); err != nil {
				return err
			}
		}
		if w.digest() != d {
			return fsapi.Errorf(fsapi.Precondition, "the blob has the digest %s, %s is expected", w.digest(), d)
		}
	}
	if err := w.file.Sync(ctx, false); err != nil {
		return err
	}
	err := w.publish(ctx, labels)
	switch {
	case errors.Is(err, fsapi.Exist):
		return w.discardDuplicate(ctx, w.digest())
	case errors.Is(err, fsapi.Precondition), errors.Is(err, fsapi.NotExist):
		return fsapi.Errorf(fsapi.NotExist, "the upload with the ref %q was aborted", w.Ref)
	}
	return err
}

func errBlobExists(d digest) error { return fsapi.Errorf(fsapi.Exist, "blob %s already exists", d) }

// discardDuplicate removes an ingest whose blob already exists, and returns fsapi.Exist.
func (w *writer) discardDuplicate(ctx context.Context, d digest) error {
	_ = unlink(ctx, w.fs, w.s.ingestPath(w.Ref)) // if this fails, the ingest stays listed and can be aborted
	return errBlobExists(d)
}

// publish labels the ingest's file, makes it read-only and renames it to its digest. It returns fsapi.Exist if
// the blob exists, and fsapi.Precondition or fsapi.NotExist if the ingest's file was replaced or removed.
func (w *writer) publish(ctx context.Context, labels map[string]string) error {
	dir, err := ensureDir(ctx, w.fs, w.s.blobDir(w.algorithm))
	if err != nil {
		return err
	}
	from, name, err := vfs.WalkParent(ctx, w.fs, cred, w.s.ingestPath(w.Ref))
	if err != nil {
		return err
	}
	now := w.s.clock.Now()
	value, err := encodeAttr(blobRecord{Created: now, Updated: now, Labels: labels})
	if err != nil {
		return err
	}
	mode := uint32(0o444)
	if _, err = w.fs.Batch(ctx, cred, []vfs.Op{
		{Kind: vfs.OpXattr, Path: w.s.ingestPath(w.Ref), IfIno: w.file.Ino(), To: blobAttr, Data: value},
		{Kind: vfs.OpSetattr, Path: w.s.ingestPath(w.Ref), Set: vfs.SetAttr{Mode: &mode}},
	}); err != nil {
		return err
	}
	if err := w.fs.Rename(ctx, cred, from.Ino, name, dir, w.digest().hex, vfs.RenameNoReplace); err != nil {
		return err
	}
	if err := w.fs.Removexattr(ctx, cred, w.file.Ino(), ingestAttr); err != nil && !errors.Is(err, fsapi.NoAttr) {
		return err
	}
	return vfs.SyncDir(ctx, w.fs, cred, dir)
}

// close unlocks the ref. Uncommitted data is kept for a later writer.
func (w *writer) close(ctx context.Context) {
	if w.file != nil {
		// Errors are safe to ignore: the next writer derives its offset and hash from the file.
		_ = w.file.Flush(ctx, vfs.LockOwner{})
		_ = w.file.Close()
	}
	w.s.unlock(w.Ref)
}

// abort discards an ingest, even if it has a writer. It returns fsapi.NotExist if there is none.
func (s *store) abort(ctx context.Context, ref string) error {
	fs, err := s.fs()
	if err == nil {
		err = unlink(ctx, fs, s.ingestPath(ref))
	}
	if errors.Is(err, fsapi.NotExist) {
		err = fsapi.Errorf(fsapi.NotExist, "there is no upload with the ref %q", ref)
	}
	return err
}

// status returns the status of an ingest, or fsapi.NotExist.
func (s *store) status(ctx context.Context, ref string) (ingestStatus, error) {
	fs, err := s.fs()
	if err != nil {
		return ingestStatus{}, err
	}
	a, err := vfs.Walk(ctx, fs, cred, s.ingestPath(ref), false)
	var value []byte
	if err == nil {
		value, err = fs.Getxattr(ctx, cred, a.Ino, ingestAttr)
	}
	st, ok := parseStatus(a, value)
	if errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.NoAttr) || err == nil && !ok {
		err = fsapi.Errorf(fsapi.NotExist, "there is no upload with the ref %q", ref)
	}
	return st, err
}

// parseStatus combines a file's attributes with the value of its ingestAttr. ok is false if that is invalid.
func parseStatus(a fsapi.Attr, value []byte) (st ingestStatus, ok bool) {
	ok = json.Unmarshal(value, &st.ingestRecord) == nil && st.Ref != ""
	st.offset, st.updated = a.Size, later(a.Mtime, st.Started)
	return st, ok
}

// listStatuses returns the status of each ingest that matches f.
func (s *store) listStatuses(ctx context.Context, f filter) (list []ingestStatus, err error) {
	fs, err := s.fs()
	if err != nil {
		return nil, err
	}
	err = eachEntry(ctx, fs, s.ingestRoot(), ingestAttr, func(e fsapi.Dirent, value []byte) error {
		if st, ok := parseStatus(e.Attr, value); ok && f.match(st.field) {
			list = append(list, st)
		}
		return nil
	})
	return list, err
}
