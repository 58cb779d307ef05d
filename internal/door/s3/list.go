package s3

import (
	"bytes"
	"encoding/base64"
	"encoding/xml"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/door/s3/keyspace"
	"github.com/strakefs/strake/internal/transport/wire/sigv4"
)

// maxKeys is the largest page of a listing.
const maxKeys = 1000

// listPage holds the parameters of a list request and accumulates one page of results.
type listPage struct {
	prefix, delimiter string
	after             string // exclusive start
	max               int
	urlEncode         bool // URL-encode the keys, because XML cannot represent some characters
	withOwners        bool
	withMetadata      bool // MinIO's extension: each key has its metadata and tags

	contents  []byte  // XML of the keys
	buffer    *[]byte // backs contents; from Door.xmlBuffers
	prefixes  []commonPrefix
	count     int
	last      string // the last key or prefix
	truncated bool
}

// newListPage parses the common parameters of a listing. limit names the one with the page size.
func (q *request) newListPage(limit string) (*listPage, error) {
	n, err := parseCount(q.query.Get, limit, maxKeys)
	encoding := q.query.Get("encoding-type")
	if err == nil && encoding != "" && encoding != "url" {
		err = apiErrorf("InvalidArgument", "Invalid Encoding Method specified in Request: %q", encoding)
	}
	buffer := q.xmlBuffers.Get().(*[]byte)
	return &listPage{
		prefix: q.query.Get("prefix"), delimiter: q.query.Get("delimiter"), max: min(n, maxKeys),
		urlEncode: encoding == "url", withMetadata: q.query.Get("metadata") == "true", buffer: buffer, contents: (*buffer)[:0],
	}, err
}

// parseCount parses an optional parameter or header with a non-negative integer.
func parseCount(get func(string) string, name string, fallback int) (int, error) {
	text := get(name)
	if text == "" {
		return fallback, nil
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 0 {
		return 0, apiErrorf("InvalidArgument", "Argument %s must be an integer between 0 and 2147483647: %q", name, text)
	}
	return n, nil
}

func (l *listPage) encodeKey(key string) string {
	if l.urlEncode {
		return sigv4.Escape(key, true)
	}
	return key
}

// commonPrefixOf returns the common prefix under which the listing groups key, or "" if it lists the key itself.
func (l *listPage) commonPrefixOf(key string) string {
	rest, ok := strings.CutPrefix(key, l.prefix)
	i := strings.Index(rest, l.delimiter)
	if !ok || l.delimiter == "" || i < 0 {
		return ""
	}
	return key[:len(l.prefix)+i+len(l.delimiter)]
}

// fill reads keys until the page is full, grouping them into common prefixes, and closes w. add appends one key and
// returns how many entries it used.
func (l *listPage) fill(w *keyspace.Iterator, add func(e *keyspace.Entry) (int, error)) error {
	defer w.Close()
	if l.max == 0 {
		return nil
	}
	if l.after != "" && l.commonPrefixOf(l.after) == l.after {
		w.Skip(l.after) // a common prefix of the previous page
	}
	w.Delimiter = l.delimiter
	e := new(keyspace.Entry) // reused for every key
	for {
		var ok bool
		var err error
		w.Remaining = l.max - l.count + 1 // one more shows whether the page is the last
		if *e, ok, err = w.Next(); err != nil || !ok {
			return err
		}
		if l.count >= l.max {
			l.truncated = true
			return nil
		}
		if prefix := l.commonPrefixOf(e.Key); prefix != "" {
			l.last = prefix
			l.prefixes = append(l.prefixes, commonPrefix{l.encodeKey(l.last)})
			l.count++
			w.Skip(l.last)
			continue
		}
		l.last = e.Key
		n, err := add(e)
		if err != nil {
			return err
		}
		l.count += n
	}
}

func (l *listPage) appendObject(q *request, e *keyspace.Entry) {
	b := append(l.contents, "<Contents><Key>"...)
	b = appendText(b, l.encodeKey(e.Key))
	b = append(b, "</Key><LastModified>"...)
	b = appendXMLTime(b, e.Attr.Mtime)
	b = append(b, "</LastModified><ETag>&#34;"...)
	b = append(b, e.Record.ETagOf(&e.Attr)...)
	b = append(b, "&#34;</ETag>"...)
	if s := e.Record.Sum; s != nil && e.Record.Describes(&e.Attr) {
		b = append(append(append(b, "<ChecksumAlgorithm>"...), s.Algorithm...), "</ChecksumAlgorithm><ChecksumType>"...)
		b = append(append(b, s.Type(len(e.Record.Parts) > 0)...), "</ChecksumType>"...)
	}
	b = append(b, "<Size>"...)
	b = strconv.AppendInt(b, e.Record.SizeOf(&e.Attr), 10)
	b = append(b, "</Size>"...)
	if l.withMetadata {
		b = appendMetadata(b, q, e.Current())
	}
	if l.withOwners {
		b = appendOwner(b, q.objectOwner(&e.Record))
	}
	b = append(append(b, "<StorageClass>"...), e.Record.StorageClass()...)
	l.contents = append(b, "</StorageClass></Contents>"...)
}

func appendOwner(b []byte, name string) []byte {
	o := ownerOf(name)
	b = append(append(append(b, "<Owner><ID>"...), o.ID...), "</ID><DisplayName>"...)
	return append(appendText(b, o.DisplayName), "</DisplayName></Owner>"...)
}

// appendText appends s with XML escaping.
func appendText(b []byte, s string) []byte {
	plain := true
	for i := range len(s) {
		if c := s[i]; c < ' ' || c > '~' || c == '<' || c == '>' || c == '&' || c == '"' || c == '\'' {
			plain = false
			break
		}
	}
	if plain {
		return append(b, s...)
	}
	var t strings.Builder
	_ = xml.EscapeText(&t, []byte(s)) // a Builder never fails
	return append(b, t.String()...)
}

type rawXML struct {
	XML []byte `xml:",innerxml"`
}

type commonPrefix struct{ Prefix string }

func (q *request) listV1() error {
	l, err := q.newListPage("max-keys")
	if err != nil {
		return err
	}
	l.after, l.withOwners = q.query.Get("marker"), true
	if err := q.listKeys(l); err != nil {
		return err
	}
	var out struct {
		XMLName        xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ ListBucketResult"`
		Name           string
		Prefix         string
		Marker         string
		NextMarker     string `xml:",omitempty"`
		MaxKeys        int
		Delimiter      string `xml:",omitempty"`
		EncodingType   string `xml:",omitempty"`
		IsTruncated    bool
		Contents       rawXML `xml:"Contents"`
		CommonPrefixes []commonPrefix
	}
	out.Name, out.Prefix, out.Marker, out.Delimiter = q.bucket.name, l.encodeKey(l.prefix), l.encodeKey(l.after), l.encodeKey(l.delimiter)
	out.MaxKeys, out.EncodingType, out.IsTruncated, out.CommonPrefixes = l.max, q.query.Get("encoding-type"), l.truncated, l.prefixes
	if l.truncated && l.delimiter != "" {
		out.NextMarker = l.encodeKey(l.last)
	}
	return q.replyListing(out, l)
}

func (q *request) listV2() error {
	if q.query.Get("list-type") != "2" {
		return apiErrorf("InvalidArgument", "Invalid List Type specified in Request")
	}
	l, err := q.newListPage("max-keys")
	if err != nil {
		return err
	}
	token := q.query.Get("continuation-token")
	l.after, l.withOwners = q.query.Get("start-after"), q.query.Get("fetch-owner") == "true"
	if q.query.Has("continuation-token") {
		b, err := base64.RawURLEncoding.DecodeString(token)
		if err != nil {
			return apiErrorf("InvalidArgument", "The continuation token provided is incorrect")
		}
		if token != "" {
			l.after = string(b)
		}
	}
	if err := q.listKeys(l); err != nil {
		return err
	}
	var out struct {
		XMLName               xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ ListBucketResult"`
		Name                  string
		Prefix                string
		StartAfter            string `xml:",omitempty"`
		ContinuationToken     *string
		NextContinuationToken string `xml:",omitempty"`
		KeyCount              int
		MaxKeys               int
		Delimiter             string `xml:",omitempty"`
		EncodingType          string `xml:",omitempty"`
		IsTruncated           bool
		Contents              rawXML `xml:"Contents"`
		CommonPrefixes        []commonPrefix
	}
	out.Name, out.Prefix, out.Delimiter = q.bucket.name, l.encodeKey(l.prefix), l.encodeKey(l.delimiter)
	out.StartAfter = l.encodeKey(q.query.Get("start-after"))
	out.KeyCount, out.MaxKeys = l.count, l.max
	if q.query.Has("continuation-token") {
		out.ContinuationToken = &token
	}
	out.EncodingType, out.IsTruncated, out.CommonPrefixes = q.query.Get("encoding-type"), l.truncated, l.prefixes
	if l.truncated {
		out.NextContinuationToken = base64.RawURLEncoding.EncodeToString([]byte(l.last))
	}
	return q.replyListing(out, l)
}

func (q *request) listKeys(l *listPage) error {
	if len(q.visiblePrefixes) > 0 {
		l.fillPrefixes(q.visiblePrefixes)
		return nil
	}
	w := q.newKeyIterator(keyspace.ListOptions{Prefix: l.prefix, After: l.after})
	return l.fill(w, func(e *keyspace.Entry) (int, error) {
		l.appendObject(q, e)
		return 1, nil
	})
}

// maxPooledBuffer is the capacity in bytes above which a listing buffer is not reused.
const maxPooledBuffer = 512 << 10

// replyListing sends v with its empty Contents element replaced by l.contents. l must not be used afterwards.
func (q *request) replyListing(v any, l *listPage) error {
	b, err := xml.Marshal(v)
	if err != nil {
		return err
	}
	head, tail, _ := bytes.Cut(append([]byte(xml.Header), b...), []byte("<Contents></Contents>"))
	text := append(slices.Insert(l.contents, 0, head...), tail...)
	h := q.w.Header()
	h.Set("Content-Type", "application/xml")
	setContentLength(h, int64(len(text)))
	q.w.WriteHeader(http.StatusOK)
	if err := q.writeBytes(text); err != nil {
		return err
	}
	if cap(text) <= maxPooledBuffer {
		*l.buffer = text
		q.xmlBuffers.Put(l.buffer)
	}
	return nil
}
