package rest

import (
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// bodyRange is the range of a file that the body of a partial PUT or a PATCH replaces (RFC 9110, 14.4 and 14.5).
type bodyRange struct {
	first    int64 // offset of its first byte
	length   int64 // -1: the length of the body
	fileSize int64 // the complete length; -1: unknown
}

var contentRange = regexp.MustCompile(`^(?i:bytes) +([0-9]+)-([0-9]+)/([0-9]+|\*)$`)

// parseContentRange returns nil if the request has no Content-Range.
func parseContentRange(r *http.Request) (*bodyRange, error) {
	text := strings.TrimSpace(strings.Join(r.Header.Values("Content-Range"), ", "))
	if text == "" {
		return nil, nil
	}
	bad := fsapi.Errorf(fsapi.Invalid,
		"Content-Range: %s is not understood: want bytes FIRST-LAST/SIZE as in bytes 4-9/10, with a body of that length. "+
			"PATCH with ?offset=BYTES writes anywhere", text)
	m := contentRange.FindStringSubmatch(text)
	if m == nil {
		return nil, bad
	}
	first, err1 := strconv.ParseInt(m[1], 10, 64)
	last, err2 := strconv.ParseInt(m[2], 10, 64)
	p := &bodyRange{first: first, length: last - first + 1, fileSize: -1}
	if err1 != nil || err2 != nil || last < first || last >= fsapi.MaxFileSize {
		return nil, bad
	}
	if m[3] != "*" {
		all, err := strconv.ParseInt(m[3], 10, 64)
		if err != nil || all <= last {
			return nil, bad
		}
		p.fileSize = all
	}
	if r.ContentLength >= 0 && r.ContentLength != p.length {
		return nil, bad
	}
	return p, nil
}

// coversWholeFile reports whether Content-Range spans the whole file. curl -C - sends such ranges, including "bytes
// 0--1/0" for an empty file and "bytes 0--2/-1" for an unknown size.
func coversWholeFile(r *http.Request) bool {
	text, n := r.Header.Get("Content-Range"), r.ContentLength
	if n < 0 {
		return text == "bytes 0--2/-1"
	}
	return text == fmt.Sprintf("bytes 0-%d/%d", n-1, n)
}

// checkFileSize returns fsapi.Range if the range would leave a gap after a file of this size, and fsapi.Conflict if the
// file exceeds the complete length.
func (r *bodyRange) checkFileSize(path string, size int64) error {
	switch {
	case r.first > size:
		return fsapi.Errorf(fsapi.Range,
			"%s has %d bytes, and a part that begins at %d would leave a gap: continue from %d. PATCH with ?offset=%d writes there anyway",
			path, size, r.first, size, r.first)
	case r.fileSize >= 0 && size > r.fileSize:
		return fsapi.Errorf(fsapi.Conflict,
			"%s has %d bytes, more than the %d of the whole that Content-Range names: it is another file. "+
				"Send the whole without Content-Range to replace it", path, size, r.fileSize)
	}
	return nil
}

// checkBodyLength returns fsapi.Invalid if the body's length differs from the range's. r may be nil.
func (r *bodyRange) checkBodyLength(bytes int64) error {
	if r == nil || r.length < 0 || r.length == bytes {
		return nil
	}
	return fsapi.Errorf(fsapi.Invalid, "the body had %d bytes, and Content-Range names %d", bytes, r.length)
}

// cloneCurrent clones the current content of the target into the new file f. If the target is replaced meanwhile, it
// checks the preconditions again and starts over.
func (u *upload) cloneCurrent(f vfs.File) error {
	for {
		err := u.cloneOld(f)
		if !errors.Is(err, fsapi.Stale) {
			return err
		}
		if err := u.checkExisting(); err != nil {
			return err
		}
		if err := f.Truncate(u.ctx, 0); err != nil {
			return err
		}
		if !u.replaces {
			return fsapi.Errorf(fsapi.NotExist, "%s was removed meanwhile", u.path)
		}
		if err := u.part.checkFileSize(u.path, u.old.Size); err != nil {
			return err
		}
	}
}

// cloneOld clones u.old into f. It returns fsapi.Stale if that file was deleted or truncated.
func (u *upload) cloneOld(f vfs.File) error {
	old, err := u.fs.Open(u.ctx, cred, u.old.Ino, vfs.OpenRead)
	if err != nil {
		return err
	}
	defer closeFile(old)
	for off := int64(0); off < u.old.Size; {
		n, err := old.CopyRange(u.ctx, off, f, off, u.old.Size-off)
		if err != nil {
			return err
		}
		if n == 0 {
			return fsapi.Errorf(fsapi.Stale, "%s became shorter meanwhile", u.path)
		}
		off += n
	}
	return nil
}

// refuseEncoded rejects a body with a content coding (RFC 9110, 8.4) or in a multipart form, which would silently be
// stored undecoded.
func refuseEncoded(r *http.Request) error {
	for _, e := range strings.Split(strings.Join(r.Header.Values("Content-Encoding"), ","), ",") {
		if e = strings.TrimSpace(e); e != "" && !strings.EqualFold(e, "identity") {
			return &statusError{http.StatusUnsupportedMediaType, fsapi.Errorf(fsapi.NotSupported,
				"Content-Encoding: %s is not undone here: send the bytes as they are to be stored, and without that header", e)}
		}
	}
	if kind, _, _ := strings.Cut(r.Header.Get("Content-Type"), ";"); strings.EqualFold(strings.TrimSpace(kind), "multipart/form-data") {
		return &statusError{http.StatusUnsupportedMediaType, fsapi.Errorf(fsapi.NotSupported,
			"the body is a form with the file in it: send the file alone, as curl -T FILE does and curl -F does not")}
	}
	return nil
}
