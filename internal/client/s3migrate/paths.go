package s3migrate

import (
	"context"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/transport/wire/s3import"
)

// Some servers treat keys as paths. SeaweedFS turns an object "a" into a directory when "a/b" is written: it then
// lists it as "a/" or not at all, and only a GET of "a" has its content.

// peek returns the headers of a GET; nil if the source has no such version. An empty id names the newest.
func (s *sourceBucket) peek(ctx context.Context, key, id string) (http.Header, error) {
	c := call{method: http.MethodGet, bucket: s.name, key: key}
	if id != "" {
		c.query = s.of(id, "")
	}
	resp, err := s.from.send(ctx, c)
	if refusalOf(err).status == http.StatusNotFound {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return resp.Header, resp.Body.Close()
}

func etagOf(h http.Header) string { return strings.Trim(h.Get("Etag"), `"`) }

// inDirectory returns the null version of a key that may have become a directory; nil if it has no content.
func (s *sourceBucket) inDirectory(ctx context.Context, key string) (*version, error) {
	if s.deleted || s.minio || s.flat.Load() || strings.HasSuffix(key, "/") {
		return nil, nil
	}
	h, err := s.peek(ctx, key, nullVersion)
	if transient(err) {
		return nil, err
	}
	size, _ := strconv.ParseInt(h.Get("Content-Length"), 10, 64) // 0 without an answer
	if size <= 0 || !slices.Contains([]string{"", nullVersion}, h.Get("X-Amz-Version-Id")) {
		return nil, nil
	}
	modified, err := http.ParseTime(h.Get("Last-Modified"))
	return &version{Version: s3import.Version{ID: nullVersion, Modified: modified, Size: size, ETag: etagOf(h)}, header: h}, err
}

// searchDirectories looks for content in the directories of a key that the key before it was not in. It reports
// whether the key itself is only the name under which such content is listed.
func (b *bucketCopy) searchDirectories(ctx context.Context, h history, before string) (standIn bool, err error) {
	for i := 1; i < len(h.key) && !b.from.minio && !b.from.flat.Load(); i++ {
		if h.key[i] != '/' || strings.HasPrefix(before, h.key[:i+1]) {
			continue
		}
		dir := h.key[:i]
		if !b.from.directories {
			header, err := b.from.peek(ctx, dir, "")
			if transient(err) {
				return false, err
			}
			b.from.directories = header != nil && etagOf(header) == ""
			b.from.flat.Store(header == nil)
		}
		v, err := b.from.inDirectory(ctx, dir)
		if err != nil {
			return false, err
		} else if v == nil {
			continue
		}
		b.filled = append(b.filled, dir)
		if i == len(h.key)-1 && len(h.versions) == 1 && h.versions[0].ETag == v.ETag {
			if _, err = b.from.head(ctx, dir, b.from.of(nullVersion, "")); transient(err) {
				return false, err
			}
			standIn = refusalOf(err).status == http.StatusNotFound
			b.from.directories = b.from.directories || standIn
		}
	}
	return standIn, nil
}

// eachFilledDirectory calls fn for the directories with content that Strake does not have yet.
func (b *bucketCopy) eachFilledDirectory(ctx context.Context, fn func(*keyCopy)) error {
	for _, key := range slices.Compact(slices.Sorted(slices.Values(b.filled))) {
		k := &keyCopy{bucketCopy: b, key: key}
		if err := b.run.retry(ctx, func() error { return k.lookUp(ctx) }); err != nil {
			return err
		}
		unlisted := len(k.source) > 0 && k.source[0].header != nil
		if unlisted && !slices.ContainsFunc(k.target, func(v s3import.Version) bool { return v.ID == nullVersion && v.Imported }) {
			fn(k)
		}
	}
	return nil
}

// checkSlashes warns if the source serves the version of a key under a second name with a leading slash.
// Its listings then show only one of the two, whichever clients use.
func (k *keyCopy) checkSlashes(ctx context.Context, v *version) {
	if v.Marker || v.Size == 0 || k.slashesChecked.Swap(true) {
		return
	}
	if h, err := k.from.head(ctx, "/"+k.key, k.from.of(v.ID, "")); err == nil && etagOf(h) == v.ETag {
		k.run.noteOnce("the source serves a key with a leading slash, such as /a, but lists it as a, and so it is copied as a: clients of Strake must leave out that slash")
	}
}
