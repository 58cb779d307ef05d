package s3

import (
	"bytes"
	"cmp"
	"context"
	"crypto/subtle"
	"net/http"
	"slices"

	"github.com/strakefs/strake/internal/door/s3/keyspace"
	"github.com/strakefs/strake/internal/door/s3/ssec"
	"github.com/strakefs/strake/internal/transport/wire/checksum"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// maxSmallEncryptedPutBytes replaces maxSmallPutBytes for SSE-C, whose ciphertext is longer and needs a second buffer.
const maxSmallEncryptedPutBytes = maxSmallRemotePutBytes / 2

// encryptBytes returns the file content for data: the ciphertext, or data itself if the record has no key.
func (r *record) encryptBytes(data []byte) ([]byte, error) {
	if r.sseKey == nil {
		return data, nil
	}
	file := bytes.NewBuffer(make([]byte, ssec.HeaderSize(1)))
	w := r.sseKey.NewWriter(file)
	_, _ = w.Write(data) // a Buffer never fails
	part, err := w.Finish()
	copy(file.Bytes(), r.sseKey.Signer().Header(part))
	r.MarkSSEC(int64(file.Len()), part.Size)
	return file.Bytes(), err
}

// encryptObject calls fill, which must write sequentially, and encrypts its output if the record has a key.
func (r *record) encryptObject(ctx context.Context, f vfs.File, fill func(vfs.File) error) error {
	if r.sseKey == nil {
		return fill(f)
	}
	part, err := r.encryptAt(ctx, f, ssec.HeaderSize(1), fill)
	if err == nil {
		_, err = f.WriteAt(ctx, r.sseKey.Signer().Header(part), 0)
	}
	return err
}

// encryptPart is encryptObject for a part of an upload, which has no header.
func (r *record) encryptPart(ctx context.Context, f vfs.File, fill func(vfs.File) error) error {
	if r.sseKey == nil {
		return fill(f)
	}
	part, err := r.encryptAt(ctx, f, 0, fill)
	r.EncryptedPart.ID, r.EncryptedPart.Size = part.ID, part.Size
	return err
}

func (r *record) encryptAt(ctx context.Context, f vfs.File, at int64, fill func(vfs.File) error) (ssec.Part, error) {
	w := r.sseKey.NewWriter(&fileWriter{ctx, f, at})
	if err := fill(encryptedFile{f, w}); err != nil {
		return ssec.Part{}, err
	}
	part, err := w.Finish()
	r.MarkSSEC(at+part.Stored(), part.Size)
	return part, err
}

// encryptedFile encrypts in WriteAt only, so it must not be the target of CopyRange.
type encryptedFile struct {
	vfs.File
	writer *ssec.Writer
}

// WriteAt implements vfs.File for sequential writes.
func (f encryptedFile) WriteAt(_ context.Context, p []byte, _ int64) (int, error) {
	return f.writer.Write(p)
}

type fileWriter struct {
	ctx  context.Context
	file vfs.File
	at   int64
}

// Write implements io.Writer.
func (w *fileWriter) Write(p []byte) (int, error) {
	n, err := w.file.WriteAt(w.ctx, p, w.at)
	w.at += int64(n)
	return n, err
}

// sameKey reports whether a copy can share the file of its source: both have the same client's key, or none.
func (s *copySource) sameKey(rec *record) bool {
	from := s.object.sseKey
	if from == nil || rec.sseKey == nil {
		return from == rec.sseKey
	}
	return subtle.ConstantTimeCompare(from.customer, rec.sseKey.customer) == 1
}

// rekeys reports whether the copy gives the source object itself an SSE-C key that it did not have.
func (s *copySource) rekeys(q *request, rec *record) bool {
	return rec.sseKey != nil && !s.sameKey(rec) && s.from.bucket.name == q.bucket.name && s.from.key == q.key
}

// reencrypts reports whether the new object is the content of old, which may be nil, under a new SSE-C key. The old
// file must then bypass the trash, where it could be read without that key. Clients encrypt an object by copying
// it onto itself, or by uploading it again, in which case the MD5 of the plaintext equals the old ETag.
func (r *record) reencrypts(old *keyspace.Object) bool {
	return old != nil && r.IsSSEC() && (r.rekeyed || r.plainMD5 == old.ETag())
}

// reencrypt writes a copy whose SSE-C key differs from the source's; either may have none. The copy has one part and a
// new ETag and checksum.
func (s *copySource) reencrypt(q *request, f vfs.File, rec *record) error {
	kind := defaultChecksum
	if rec.Sum != nil {
		kind = rec.Sum.Algorithm
	}
	if kind = checksum.Parse(cmp.Or(q.r.Header.Get("X-Amz-Checksum-Algorithm"), string(kind))); kind == "" {
		return errUnknownChecksum()
	}
	rec.Parts = nil
	return rec.encryptObject(q.ctx, f, func(f vfs.File) error {
		return s.hashRange(q, byteRange{0, s.object.Size()}, kind, rec, &fileWriter{ctx: q.ctx, file: f})
	})
}

// encryptedUpload is the stored state of an SSE-C multipart upload. upload.Key is stored empty to hide the upload from
// earlier releases, which would store its parts as plaintext.
type encryptedUpload struct {
	Key    string       `json:"key"`
	Signer *ssec.Signer `json:"signer"`
}

// forStorage returns u in the form described at encryptedUpload.
func (u *upload) forStorage() *upload {
	if u.Record.sseKey == nil {
		return u
	}
	hidden := *u
	hidden.Key, hidden.Encrypted = "", encryptedUpload{u.Key, u.Record.sseKey.Signer()}
	return &hidden
}

// applyCustomerKey verifies the request's SSE-C key, if there is one, and sets it in u.Record.
func (u *upload) applyCustomerKey(r *http.Request) error {
	client, err := objectKeyOf(r)
	if err != nil || client == nil {
		return err
	}
	if u.Encrypted.Signer == nil {
		return errKeyNotApplicable("upload")
	}
	key, err := u.Encrypted.Signer.Key(client)
	if err != nil {
		return errWrongKey("upload")
	}
	u.Record.sseKey = &objectKey{key, client}
	return nil
}

// lacksKey reports whether the upload uses SSE-C and the request did not supply the key.
func (u *upload) lacksKey() bool { return u.Encrypted.Signer != nil && u.Record.sseKey == nil }

// newPart returns the initial record of a part. summed means that the client sends a checksum.
func (u *upload) newPart(summed bool) (record, error) {
	if u.lacksKey() {
		return record{}, errKeyRequired("upload")
	}
	if u.Record.sseKey == nil {
		return record{}, nil
	}
	return record{Record: objectmeta.Record{EncryptedPart: &objectmeta.EncryptedPart{HasChecksum: summed}}, sseKey: u.Record.sseKey}, nil
}

// encryptionHeader returns the SSE-C header that precedes the parts, or nil, and marks rec. As at AWS, only checksums
// need the customer key here: without it the object gets none.
func (u *upload) encryptionHeader(h http.Header, rec *record, chosen []keyspace.Part) ([]byte, error) {
	if u.Encrypted.Signer == nil {
		return nil, nil
	}
	var parts []ssec.Part
	stored, plain := ssec.HeaderSize(len(chosen)), int64(0)
	for _, p := range chosen {
		c := p.Record.EncryptedPart
		if c == nil || !(ssec.Part{ID: c.ID, Size: c.Size}).Fits(p.Attr.Size) {
			return nil, apiErrorf("InvalidPart", "Part %d is not encrypted with the key of the upload: send it again", p.Number)
		}
		parts = append(parts, ssec.Part{ID: c.ID, Size: c.Size})
		rec.rekeyed = rec.rekeyed || c.Rekeyed
		stored, plain = stored+p.Attr.Size, plain+c.Size
	}
	summed := slices.ContainsFunc(chosen, func(p keyspace.Part) bool { return p.Record.EncryptedPart.HasChecksum })
	if u.lacksKey() && (summed || !u.AnyChecksum || h.Get(u.Algorithm.Header()) != "") {
		return nil, errKeyRequired("upload has checksums, and")
	}
	rec.MarkSSEC(stored, plain)
	return u.Encrypted.Signer.Header(parts...), nil
}
