package s3migrate

import (
	"cmp"
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/transport/wire/s3import"
)

const nullVersion = "null"

// version is a version at the source.
type version struct {
	s3import.Version
	latest bool
	header http.Header // from HEAD; nil for a delete marker, or until describe is called
	// eventHold means that the source has an event hold on the version, which Lock shows as a legal hold.
	eventHold bool
}

// history is a key at the source with its versions, the oldest first.
type history struct {
	key      string
	versions []version
}

// sourceBucket reads a bucket of the source. Safe for concurrent use.
type sourceBucket struct {
	server    *endpoint
	name      string
	created   time.Time
	deleted   bool // the source has confirmed that the bucket is gone
	minio     bool // see detectMinIO
	fetchTags bool // request tags even if HEAD returns no tag count
	versioned bool // versioning is enabled or suspended
	locked    bool

	// Whether a GET of a key's parent directory succeeds (directories) or not (flat). Both are false until one
	// was tried.
	directories bool // only searchDirectories uses it
	flat        atomic.Bool
}

func (s *sourceBucket) get(ctx context.Context, key string, query url.Values) ([]byte, http.Header, error) {
	return s.server.fetch(ctx, call{method: http.MethodGet, bucket: s.name, key: key, query: query})
}

// probe checks that the bucket can be listed. HeadBucket would not do, because its errors have no code.
func (s *sourceBucket) probe(ctx context.Context) error {
	_, _, err := s.get(ctx, "", url.Values{"max-keys": {"1"}})
	return err
}

// versionQuery returns the query that selects a version, and the subresource sub unless that is empty.
func (s *sourceBucket) versionQuery(id, sub string) url.Values {
	query := url.Values{}
	if s.versioned || id != nullVersion { // an ID may stem from an earlier, versioned bucket of this name
		query.Set("versionId", id)
	}
	if sub != "" {
		query.Set(sub, "")
	}
	return query
}

// listPage is a response to ListObjectVersions or ListObjectsV2.
type listPage struct {
	XMLName               xml.Name
	IsTruncated           bool
	EncodingType          string
	NextKeyMarker         string
	NextVersionIDMarker   string `xml:"NextVersionIdMarker"`
	NextContinuationToken string
	Entries               []struct { // versions and markers in one list, which keeps their order
		XMLName      xml.Name
		Key, ETag    string
		VersionID    string `xml:"VersionId"`
		IsLatest     bool
		LastModified time.Time
		Size         int64
	} `xml:",any"`
}

func (p *listPage) decode(key string) (string, error) {
	if p.EncodingType == "url" {
		return url.QueryUnescape(key)
	}
	return key, nil
}

// sourceLister iterates over the keys of a source bucket. A key's versions may span pages, so it returns a key
// only once the listing has moved past it.
type sourceLister struct {
	bucket  *sourceBucket
	query   url.Values // of the next page; nil: there is none
	pending []history  // each with its newest version first
	open    string     // the last key read, whose versions may continue on the next page
}

func (s *sourceBucket) list(prefix string, pageSize int) *sourceLister {
	if s.deleted {
		return &sourceLister{}
	}
	query := url.Values{"prefix": {prefix}, "encoding-type": {"url"}, "max-keys": {strconv.Itoa(pageSize)}}
	if s.versioned {
		query.Set("versions", "")
	} else {
		query.Set("list-type", "2")
	}
	return &sourceLister{bucket: s, query: query}
}

// next returns the next key, or an empty key at the end. It can be retried after an error.
func (l *sourceLister) next(ctx context.Context) (history, error) {
	for l.query != nil && (len(l.pending) < 2 || l.pending[0].key == l.open) {
		if err := l.readPage(ctx); err != nil {
			return history{}, err
		}
	}
	if len(l.pending) == 0 {
		return history{}, nil
	}
	h := l.pending[0]
	l.pending = l.pending[1:]
	oldestFirst(h.versions)
	return h, nil
}

// oldestFirst reverses the versions of a key, which S3 lists newest first. Dates may be equal or out of order,
// so it uses them only if the server seems to have listed the delete markers separately from the versions.
func oldestFirst(list []version) {
	changes := 0
	for i := 1; i < len(list); i++ {
		if list[i].Marker != list[i-1].Marker {
			changes++
		}
	}
	if changes == 1 {
		slices.SortStableFunc(list, func(a, b version) int {
			if a.Marker == b.Marker {
				return 0
			}
			return b.Modified.Compare(a.Modified)
		})
	}
	if i := slices.IndexFunc(list, func(v version) bool { return v.latest }); i > 0 {
		latest := list[i]
		copy(list[1:], list[:i])
		list[0] = latest
	}
	slices.Reverse(list)
}

func (l *sourceLister) readPage(ctx context.Context) error {
	text, _, err := l.bucket.get(ctx, "", l.query)
	if err != nil {
		return err
	}
	var p listPage
	if err := xml.Unmarshal(text, &p); err != nil {
		return fmt.Errorf("the listing of the source is not understood: %w", err)
	}
	if name := p.XMLName.Local; !strings.HasPrefix(name, "List") || l.bucket.versioned && name == "ListBucketResult" {
		return fmt.Errorf("the source answers %s instead of a listing", name)
	}
	for _, e := range p.Entries {
		kind := e.XMLName.Local
		if kind != "Version" && kind != "DeleteMarker" && kind != "Contents" {
			continue
		}
		key, err := p.decode(e.Key)
		if err != nil || key == "" {
			return fmt.Errorf("the source lists the invalid key %q", e.Key)
		}
		v := s3import.Version{ID: cmp.Or(e.VersionID, nullVersion), Modified: e.LastModified, Marker: kind == "DeleteMarker"}
		if !v.Marker {
			v.Size, v.ETag = e.Size, strings.Trim(e.ETag, `"`)
		}
		l.add(key, version{Version: v, latest: e.IsLatest})
	}
	return l.advance(&p)
}

func (l *sourceLister) add(key string, v version) {
	l.open = key
	i := len(l.pending) - 1
	for i >= 0 && l.pending[i].key > key { // markers may come after the versions of all keys
		i--
	}
	if i < 0 || l.pending[i].key != key {
		i++
		l.pending = slices.Insert(l.pending, i, history{key: key})
	}
	l.pending[i].versions = append(l.pending[i].versions, v)
}

func (l *sourceLister) advance(p *listPage) error {
	if !p.IsTruncated {
		l.query = nil
		return nil
	}
	before := l.query.Encode()
	marker, err := p.decode(p.NextKeyMarker)
	if l.bucket.versioned {
		l.query.Set("key-marker", marker)
		l.query.Del("version-id-marker")
		if p.NextVersionIDMarker != "" {
			l.query.Set("version-id-marker", p.NextVersionIDMarker)
		}
	} else {
		l.query.Set("continuation-token", p.NextContinuationToken)
	}
	if err != nil || l.query.Encode() == before {
		return errors.New("the listing of the source does not advance")
	}
	return nil
}

// lookUp returns the versions that a key has now.
func (s *sourceBucket) lookUp(ctx context.Context, key string) ([]version, error) {
	h, err := s.list(key, 100).next(ctx)
	if err == nil && h.key != key && s.minio && !s.versioned { // for a page of one, MinIO also finds a key that it hides
		h, err = s.list(key, 1).next(ctx)
	}
	if h.key != key {
		h.versions = nil
	}
	if err != nil || slices.ContainsFunc(h.versions, func(v version) bool { return v.ID == nullVersion }) {
		return h.versions, err
	}
	v, err := s.directoryContent(ctx, key)
	if v != nil {
		h.versions = slices.Insert(h.versions, 0, *v)
	}
	return h.versions, err
}

func (s *sourceBucket) head(ctx context.Context, key string, query url.Values) (http.Header, error) {
	_, h, err := s.server.fetch(ctx, call{
		method: http.MethodHead, bucket: s.name, key: key, query: query, header: http.Header{"X-Amz-Checksum-Mode": {"ENABLED"}},
	})
	return h, err
}

var (
	errChanged    = errors.New("it changes at the source while it is copied")
	errEventHold  = errors.New("its event hold becomes a legal hold in Strake: set a retention date before you release that")
	errUnreadable = errors.New("it cannot be read without its customer key (SSE-C): copy it with mc cp --enc-c")
)

// describe adds what listings leave out: headers, tags and the lock.
func (s *sourceBucket) describe(ctx context.Context, key string, v *version) (err error) {
	if v.header == nil {
		if v.header, err = s.head(ctx, key, s.versionQuery(v.ID, "")); err != nil {
			return s.explainHeadError(ctx, key, v.ID, err)
		}
	}
	if etagOf(v.header) != v.ETag {
		return errChanged
	}
	if v.Size, err = strconv.ParseInt(v.header.Get("Content-Length"), 10, 64); err != nil {
		return fmt.Errorf("the source does not tell the size: %w", err)
	}
	if s.fetchTags || v.header.Get("X-Amz-Tagging-Count") != "" {
		if v.Tags, err = s.tags(ctx, key, v.ID); err != nil {
			return err
		}
	}
	if s.locked {
		v.Lock, err = s.lock(ctx, key, v)
	}
	return err
}

// explainHeadError finds out why a HEAD failed. Its response has no body, so the request may be repeated as a
// GET.
func (s *sourceBucket) explainHeadError(ctx context.Context, key, id string, err error) error {
	switch responseOf(err).status {
	case http.StatusNotFound:
		return errChanged
	case http.StatusBadRequest, http.StatusForbidden:
		resp, gerr := s.server.send(ctx, call{method: http.MethodGet, bucket: s.name, key: key, query: s.versionQuery(id, "")})
		if gerr == nil {
			return errors.Join(err, resp.Body.Close())
		}
		if r := responseOf(gerr); r.status == http.StatusBadRequest && strings.Contains(strings.ToLower(r.Message), "encrypt") {
			return errUnreadable
		}
		return gerr
	}
	return err
}

// document decodes a subresource of a version. It leaves into unchanged if there is none.
func (s *sourceBucket) document(ctx context.Context, key, id, sub string, into any) error {
	text, _, err := s.get(ctx, key, s.versionQuery(id, sub))
	absent := []string{"NoSuchObjectLockConfiguration", "ObjectLockConfigurationNotFoundError", "NoSuchObjectLegalHold", "NoSuchTagSet"}
	if r := responseOf(err); r.status == http.StatusNotImplemented || slices.Contains(absent, r.Code) {
		return nil
	}
	if err == nil {
		err = xml.Unmarshal(text, into)
	}
	if err != nil {
		return fmt.Errorf("read its %s: %w", sub, err)
	}
	return nil
}

func (s *sourceBucket) tags(ctx context.Context, key, id string) (string, error) {
	var doc struct {
		Tags []struct{ Key, Value string } `xml:"TagSet>Tag"`
	}
	err := s.document(ctx, key, id, "tagging", &doc)
	values := url.Values{}
	for _, t := range doc.Tags {
		values.Set(t.Key, t.Value)
	}
	return values.Encode(), err
}

// lock returns the lock of a version, and sets v.eventHold. It asks for the parts that the headers lack, because a
// server silently omits the headers that the access key may not read.
func (s *sourceBucket) lock(ctx context.Context, key string, v *version) (l s3import.Lock, err error) {
	doc := struct{ Mode, RetainUntilDate, EventHold, Status string }{
		Mode:            v.header.Get("X-Amz-Object-Lock-Mode"),
		RetainUntilDate: v.header.Get("X-Amz-Object-Lock-Retain-Until-Date"),
		EventHold:       v.header.Get("X-Amz-Object-Lock-Event-Hold"),
		Status:          v.header.Get("X-Amz-Object-Lock-Legal-Hold"),
	}
	if doc.Mode == "" {
		err = s.document(ctx, key, v.ID, "retention", &doc)
	}
	if doc.Status == "" && err == nil {
		err = s.document(ctx, key, v.ID, "legal-hold", &doc)
	}
	v.eventHold = strings.EqualFold(doc.EventHold, "ON")
	l.Hold = v.eventHold || strings.EqualFold(doc.Status, "ON")
	if v.eventHold && doc.RetainUntilDate == "" { // the date depends on the release of the hold
		return l, err
	}
	l.Mode = strings.ToUpper(doc.Mode)
	if l.Mode != "" && err == nil {
		l.Until, err = time.Parse(time.RFC3339, doc.RetainUntilDate)
	}
	return l, err
}

// parts returns the part sizes of a multipart version. It returns nil for a single-part upload, or if the server
// does not report them.
func (s *sourceBucket) parts(ctx context.Context, key string, v *version) ([]int64, error) {
	_, suffix, _ := strings.Cut(v.ETag, "-")
	count, _ := strconv.Atoi(suffix) // 0: in one piece
	var sizes []int64
	left := v.Size
	for n := 1; n <= min(count, s3import.MaxParts); n++ {
		size := left
		if n < count {
			query := s.versionQuery(v.ID, "")
			query.Set("partNumber", strconv.Itoa(n))
			h, err := s.head(ctx, key, query)
			if transient(err) {
				return nil, err
			}
			size, _ = strconv.ParseInt(h.Get("Content-Length"), 10, 64)
			if size <= 0 || size > left || h.Get("X-Amz-Mp-Parts-Count") == "" {
				return nil, nil
			}
		}
		sizes, left = append(sizes, size), left-size
	}
	return sizes, nil
}

// gone reports whether the source confirms that a version does not exist. A listing alone is not
// reason enough to delete.
func (s *sourceBucket) gone(ctx context.Context, key, id string) (bool, error) {
	h, err := s.peek(ctx, key, id)
	if transient(err) {
		return false, err
	}
	isDirectory := h.Get("Content-Length") == "0" && etagOf(h) == ""
	return err == nil && (h == nil || isDirectory), nil
}
