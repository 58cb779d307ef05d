package s3

import (
	"bytes"
	"cmp"
	"context"
	"crypto/subtle"
	"net/http"
	"slices"

	"github.com/strakefs/strake/internal/door/s3/ssec"
	"github.com/strakefs/strake/internal/transport/wire/checksum"
	"github.com/strakefs/strake/internal/vfs"
)

// smallEncryptedPut is smallPut with a client's key: the ciphertext is longer, and needs a second buffer.
const smallEncryptedPut = smallRemotePut / 2

// encryptBytes returns the file for an object's content, which is the content where the record has no key.
func (r *record) encryptBytes(data []byte) ([]byte, error) {
	if r.key == nil {
		return data, nil
	}
	file := bytes.NewBuffer(make([]byte, ssec.HeaderSize(1)))
	w := r.key.NewWriter(file)
	_, _ = w.Write(data) // a Buffer takes everything
	part, err := w.Finish()
	copy(file.Bytes(), r.key.Signer().Header(part))
	r.mark(int64(file.Len()), part.Size)
	return file.Bytes(), err
}

// encryptObject has fill write an object, from its start to its end, and encrypts that if the record has a key.
func (r *record) encryptObject(ctx context.Context, f vfs.File, fill func(vfs.File) error) error {
	if r.key == nil {
		return fill(f)
	}
	part, err := r.encryptAt(ctx, f, ssec.HeaderSize(1), fill)
	if err == nil {
		_, err = f.WriteAt(ctx, r.key.Signer().Header(part), 0)
	}
	return err
}

// encryptPart is encryptObject for a part of an upload, which has no header.
func (r *record) encryptPart(ctx context.Context, f vfs.File, fill func(vfs.File) error) error {
	if r.key == nil {
		return fill(f)
	}
	part, err := r.encryptAt(ctx, f, 0, fill)
	r.Cipher.Part = part
	return err
}

func (r *record) encryptAt(ctx context.Context, f vfs.File, at int64, fill func(vfs.File) error) (ssec.Part, error) {
	w := r.key.NewWriter(&fileWriter{ctx, f, at})
	if err := fill(encryptedFile{f, w}); err != nil {
		return ssec.Part{}, err
	}
	part, err := w.Finish()
	r.mark(at+part.Stored(), part.Size)
	return part, err
}

// encryptedFile is a file whose WriteAt, alone, takes plaintext. It must not be the target of CopyRange.
type encryptedFile struct {
	vfs.File
	writer *ssec.Writer
}

// WriteAt implements vfs.File for writes that follow each other.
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
func (s *source) sameKey(rec *record) bool {
	from := s.o.rec.key
	if from == nil || rec.key == nil {
		return from == rec.key
	}
	return subtle.ConstantTimeCompare(from.client, rec.key.client) == 1
}

// recrypt writes a copy that has another key than its source, of which one may be none. The copy has one
// part, and a tag and a checksum of its own.
func (s *source) recrypt(q *request, f vfs.File, rec *record) error {
	kind := defaultSum
	if rec.Sum != nil {
		kind = rec.Sum.Kind
	}
	if kind = checksum.Parse(cmp.Or(q.r.Header.Get("X-Amz-Checksum-Algorithm"), string(kind))); kind == "" {
		return noAlgorithm()
	}
	rec.Parts = nil
	return rec.encryptObject(q.ctx, f, func(f vfs.File) error {
		return s.hash(q, span{0, s.o.size()}, kind, rec, &fileWriter{ctx: q.ctx, file: f})
	})
}

// encryptedUpload is what an upload with a client's key stores. Its upload.Key is stored empty, so that
// earlier releases do not find the upload: they would store its parts as plaintext.
type encryptedUpload struct {
	Key    string       `json:"key"`
	Signer *ssec.Signer `json:"signer"`
}

// encryptedPart is what the record of a part of such an upload has.
type encryptedPart struct {
	ssec.Part
	Summed bool `json:"summed,omitempty"` // it came with a checksum
}

// stored is the upload as it is stored.
func (u *upload) stored() *upload {
	if u.Record.key == nil {
		return u
	}
	hidden := *u
	hidden.Key, hidden.Encrypted = "", encryptedUpload{u.Key, u.Record.key.Signer()}
	return &hidden
}

// unlock checks the client's key that a request brings for an upload, if any, and puts it into u.Record.
func (u *upload) unlock(r *http.Request) error {
	client, err := objectKeyOf(r)
	if err != nil || client == nil {
		return err
	}
	if u.Encrypted.Signer == nil {
		return needsNoKey("upload")
	}
	key, err := u.Encrypted.Signer.Key(client)
	if err != nil {
		return wrongKey("upload")
	}
	u.Record.key = &objectKey{key, client}
	return nil
}

// locked reports whether the upload has a client's key that the request has not brought.
func (u *upload) locked() bool { return u.Encrypted.Signer != nil && u.Record.key == nil }

// newPart begins the record of a part. summed says that it comes with a checksum.
func (u *upload) newPart(summed bool) (record, error) {
	if u.locked() {
		return record{}, needsKey("upload")
	}
	if u.Record.key == nil {
		return record{}, nil
	}
	return record{key: u.Record.key, Cipher: &encryptedPart{Summed: summed}}, nil
}

// header returns what the file of an upload has before its parts, and marks its record. As at AWS, only
// checksums need the client's key here: without it the object gets none.
func (u *upload) header(h http.Header, rec *record, chosen []storedPart) ([]byte, error) {
	if u.Encrypted.Signer == nil {
		return nil, nil
	}
	var parts []ssec.Part
	stored, plain := ssec.HeaderSize(len(chosen)), int64(0)
	for _, p := range chosen {
		if p.rec.Cipher == nil || !p.rec.Cipher.Fits(p.attr.Size) {
			return nil, refuse("InvalidPart", "Part %d is not encrypted with the key of the upload: send it again", p.number)
		}
		parts = append(parts, p.rec.Cipher.Part)
		stored, plain = stored+p.attr.Size, plain+p.rec.Cipher.Size
	}
	summed := slices.ContainsFunc(chosen, func(p storedPart) bool { return p.rec.Cipher.Summed })
	if u.locked() && (summed || !u.Free || h.Get(u.Sum.Header()) != "") {
		return nil, needsKey("upload has checksums, and")
	}
	rec.mark(stored, plain)
	return u.Encrypted.Signer.Header(parts...), nil
}
