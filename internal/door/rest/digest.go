package rest

import (
	"bytes"
	"crypto/md5" // finds accidents, and is what Content-MD5 has
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base64"
	"errors"
	"hash"
	"io"
	"net/http"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
)

// verifyingBody is a request body that returns an error instead of io.EOF if it does not match its checksum headers.
type verifyingBody struct {
	io.ReadCloser
	digests []digest
}

// digest is one checksum of a body.
type digest struct {
	header string
	sum    hash.Hash
	want   []byte
}

var algorithms = map[string]func() hash.Hash{"md5": md5.New, "sha-256": sha256.New, "sha-512": sha512.New}

// Read implements io.Reader.
func (b *verifyingBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	for _, w := range b.digests {
		w.sum.Write(p[:n])
		if errors.Is(err, io.EOF) && !bytes.Equal(w.sum.Sum(nil), w.want) {
			return n, fsapi.Errorf(fsapi.Invalid, "the body does not match %s: it was corrupted in transit, or the header is wrong", w.header)
		}
	}
	return n, err
}

// checkDigests wraps the request body to verify Content-MD5 (RFC 1864), Content-Digest and, for a whole file,
// Repr-Digest (RFC 9530, sections 2 and 3). It ignores unknown algorithms, as the RFC allows.
func checkDigests(r *http.Request, wholeFile bool) error {
	d := &verifyingBody{ReadCloser: r.Body}
	add := func(header, algorithm, text string) error {
		newHash := algorithms[algorithm]
		if newHash == nil {
			return nil
		}
		want, err := base64.StdEncoding.DecodeString(text)
		if sum := newHash(); err == nil && len(want) == sum.Size() {
			d.digests = append(d.digests, digest{header, sum, want})
			return nil
		}
		return fsapi.Errorf(fsapi.Invalid, "%s: %q is not a valid %s in base64", header, text, algorithm)
	}
	if text := strings.TrimSpace(r.Header.Get("Content-MD5")); text != "" {
		if err := add("Content-MD5", "md5", text); err != nil {
			return err
		}
	}
	for _, header := range []string{"Content-Digest", "Repr-Digest"} {
		if header == "Repr-Digest" && !wholeFile {
			continue
		}
		for member := range strings.SplitSeq(strings.Join(r.Header.Values(header), ","), ",") {
			algorithm, text, _ := strings.Cut(strings.TrimSpace(member), "=")
			if err := add(header, strings.ToLower(algorithm), strings.Trim(text, ":")); err != nil {
				return err
			}
		}
	}
	if len(d.digests) > 0 {
		r.Body = d
	}
	return nil
}

// verifySmallBody reads ahead in a body that checkDigests has wrapped. It reports false if that exceeds smallPutBytes,
// so that its checksum is still unverified.
func verifySmallBody(r *http.Request) (bool, error) {
	if _, ok := r.Body.(*verifyingBody); !ok {
		return true, nil
	}
	head, err := io.ReadAll(io.LimitReader(r.Body, smallPutBytes+1))
	if err != nil {
		return false, httpdoor.BodyError(err)
	}
	r.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(head), r.Body), r.Body}
	return len(head) <= smallPutBytes, nil
}
