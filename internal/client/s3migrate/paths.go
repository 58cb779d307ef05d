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

// peek sends a GET and returns only its headers, or nil if there is no such version. An empty id means the
// latest.
func (s *sourceBucket) peek(ctx context.Context, key, id string) (http.Header, error) {
	c := call{method: http.MethodGet, bucket: s.name, key: key}
	if id != "" {
		c.query = s.versionQuery(id, "")
	}
	resp, err := s.server.send(ctx, c)
	if responseOf(err).status == http.StatusNotFound {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return resp.Header, resp.Body.Close()
}

func etagOf(h http.Header) string { return strings.Trim(h.Get("Etag"), `"`) }

// directoryContent returns the null version of a key that may have become a directory, or nil if it has no
// content.
func (s *sourceBucket) directoryContent(ctx context.Context, key string) (*version, error) {
	if s.deleted || s.minio || s.flat.Load() || strings.HasSuffix(key, "/") {
		return nil, nil
	}
	h, err := s.peek(ctx, key, nullVersion)
	if transient(err) {
		return nil, err
	}
	size, _ := strconv.ParseInt(h.Get("Content-Length"), 10, 64) // 0 if h is nil
	if size <= 0 || !slices.Contains([]string{"", nullVersion}, h.Get("X-Amz-Version-Id")) {
		return nil, nil
	}
	modified, err := http.ParseTime(h.Get("Last-Modified"))
	return &version{Version: s3import.Version{ID: nullVersion, Modified: modified, Size: size, ETag: etagOf(h)}, header: h}, err
}

// searchDirectories checks whether the parent directories of h.key have content, and adds those that do to
// b.directoryKeys. It skips the parents of the previous key, before, which were already checked. isAlias reports
// that h.key is not an object, but only the name "a/" under which the source lists the content of "a".
func (b *bucketCopy) searchDirectories(ctx context.Context, h history, before string) (isAlias bool, err error) {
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
		v, err := b.from.directoryContent(ctx, dir)
		if err != nil {
			return false, err
		} else if v == nil {
			continue
		}
		b.directoryKeys = append(b.directoryKeys, dir)
		if i == len(h.key)-1 && len(h.versions) == 1 && h.versions[0].ETag == v.ETag {
			if _, err = b.from.head(ctx, dir, b.from.versionQuery(nullVersion, "")); transient(err) {
				return false, err
			}
			isAlias = responseOf(err).status == http.StatusNotFound
			b.from.directories = b.from.directories || isAlias
		}
	}
	return isAlias, nil
}

// eachDirectoryKey calls fn for the unlisted keys that searchDirectories found, unless they are already
// imported.
func (b *bucketCopy) eachDirectoryKey(ctx context.Context, fn func(*keyCopy)) error {
	for _, key := range slices.Compact(slices.Sorted(slices.Values(b.directoryKeys))) {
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
	if h, err := k.from.head(ctx, "/"+k.key, k.from.versionQuery(v.ID, "")); err == nil && etagOf(h) == v.ETag {
		k.run.noteOnce("the source serves a key with a leading slash, such as /a, but lists it as a, and so it is copied as a: " +
			"clients of Strake must leave out that slash")
	}
}
