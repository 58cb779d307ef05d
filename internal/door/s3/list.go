package s3

import (
	"bytes"
	"encoding/base64"
	"encoding/xml"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/transport/wire/sigv4"
)

// maxKeys is the most keys of one answer.
const maxKeys = 1000

// listing is what a request wants of the keys of a bucket.
type listing struct {
	prefix, delimiter string
	after             string // what comes after it is wanted
	max               int
	escaped           bool // names are sent as in URLs
	owners            bool
	metadata          bool // MinIO's extension: each key has its metadata and tags

	contents  []byte  // XML of the keys
	buffer    *[]byte // of Door.texts, in which contents begins
	prefixes  []string
	count     int
	last      string // the last key or prefix
	truncated bool
}

func (q *request) newListing() (*listing, error) {
	l := &listing{prefix: q.query.Get("prefix"), delimiter: q.query.Get("delimiter"), max: maxKeys}
	if text := q.query.Get("max-keys"); q.query.Has("max-keys") && text != "" {
		n, err := strconv.Atoi(text)
		if err != nil || n < 0 {
			return nil, refuse("InvalidArgument", "Argument max-keys must be an integer between 0 and 2147483647: %q", text)
		}
		l.max = min(n, maxKeys)
	}
	l.metadata = q.query.Get("metadata") == "true"
	l.buffer = q.texts.Get().(*[]byte)
	l.contents = (*l.buffer)[:0]
	var err error
	l.escaped, err = q.wantsEscaped()
	return l, err
}

// wantsEscaped reports whether names are to be sent as in URLs: XML has no way to write some.
func (q *request) wantsEscaped() (bool, error) {
	switch text := q.query.Get("encoding-type"); text {
	case "":
		return false, nil
	case "url":
		return true, nil
	default:
		return false, refuse("InvalidArgument", "Invalid Encoding Method specified in Request: %q", text)
	}
}

// name is a key as the answer has it.
func (l *listing) name(key string) string {
	if l.escaped {
		return sigv4.Escape(key, true)
	}
	return key
}

// fill goes through the keys until the page is full. more answers one key, and says how many
// places of the page it took.
func (l *listing) fill(w *walk, more func(e *entry) (int, error)) error {
	defer w.close()
	if l.max == 0 {
		return nil
	}
	if l.delimiter != "" && strings.HasPrefix(l.after, l.prefix) {
		if rest := l.after[len(l.prefix):]; strings.Index(rest, l.delimiter) == len(rest)-len(l.delimiter) && strings.Contains(rest, l.delimiter) {
			w.skipped = l.after // it was a common prefix of the page before
		}
	}
	w.delimiter = l.delimiter
	e := new(entry) // one for all keys
	for {
		var ok bool
		var err error
		w.left = l.max - l.count + 1 // one more shows whether the page is the last
		if *e, ok, err = w.next(); err != nil || !ok {
			return err
		}
		if l.count >= l.max {
			l.truncated = true
			return nil
		}
		if i := strings.Index(e.key[len(l.prefix):], l.delimiter); l.delimiter != "" && i >= 0 {
			l.last = e.key[:len(l.prefix)+i+len(l.delimiter)]
			l.prefixes = append(l.prefixes, l.name(l.last))
			l.count++
			w.skip(l.last)
			continue
		}
		l.last = e.key
		n, err := more(e)
		if err != nil {
			return err
		}
		l.count += n
	}
}

// content adds a key.
func (l *listing) content(q *request, e *entry) {
	b := append(l.contents, "<Contents><Key>"...)
	b = appendText(b, l.name(e.key))
	b = append(b, "</Key><LastModified>"...)
	b = appendStamp(b, e.attr.Mtime)
	b = append(b, "</LastModified><ETag>&#34;"...)
	b = append(b, e.rec.etag(&e.attr)...)
	b = append(b, "&#34;</ETag>"...)
	if s := e.rec.Sum; s != nil && e.rec.speaksOf(&e.attr) {
		b = append(append(append(b, "<ChecksumAlgorithm>"...), s.Kind...), "</ChecksumAlgorithm><ChecksumType>"...)
		b = append(append(b, s.kindOf(len(e.rec.Parts) > 0)...), "</ChecksumType>"...)
	}
	b = append(b, "<Size>"...)
	b = strconv.AppendInt(b, e.rec.size(&e.attr), 10)
	b = append(b, "</Size>"...)
	if l.metadata {
		b = appendMetadata(b, q, &object{place: place{key: e.key}, attr: e.attr, rec: e.rec})
	}
	if l.owners {
		b = appendOwner(b, q.objectOwner(&e.rec))
	}
	b = append(append(b, "<StorageClass>"...), e.rec.class()...)
	l.contents = append(b, "</StorageClass></Contents>"...)
}

func appendOwner(b []byte, name string) []byte {
	o := ownerOf(name)
	b = append(append(append(b, "<Owner><ID>"...), o.ID...), "</ID><DisplayName>"...)
	return append(appendText(b, o.DisplayName), "</DisplayName></Owner>"...)
}

// appendText adds text as XML has it.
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
	_ = xml.EscapeText(&t, []byte(s)) // a Builder takes everything
	return append(b, t.String()...)
}

// inner is XML that was made already.
type inner struct {
	XML []byte `xml:",innerxml"`
}

type commonPrefix struct{ Prefix string }

func prefixesOf(list []string) []commonPrefix {
	out := make([]commonPrefix, len(list))
	for i, p := range list {
		out[i].Prefix = p
	}
	return out
}

func (q *request) listV1() error {
	l, err := q.newListing()
	if err != nil {
		return err
	}
	l.after, l.owners = q.query.Get("marker"), true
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
		Contents       inner `xml:"Contents"`
		CommonPrefixes []commonPrefix
	}
	out.Name, out.Prefix, out.Marker, out.Delimiter = q.b.name, l.name(l.prefix), l.name(l.after), l.name(l.delimiter)
	out.MaxKeys, out.EncodingType, out.IsTruncated, out.CommonPrefixes = l.max, q.query.Get("encoding-type"), l.truncated, prefixesOf(l.prefixes)
	if l.truncated && l.delimiter != "" {
		out.NextMarker = l.name(l.last)
	}
	return q.spliced(out, l)
}

func (q *request) listV2() error {
	if q.query.Get("list-type") != "2" {
		return refuse("InvalidArgument", "Invalid List Type specified in Request")
	}
	l, err := q.newListing()
	if err != nil {
		return err
	}
	token := q.query.Get("continuation-token")
	l.after, l.owners = q.query.Get("start-after"), q.query.Get("fetch-owner") == "true"
	if q.query.Has("continuation-token") {
		b, err := base64.RawURLEncoding.DecodeString(token)
		if err != nil {
			return refuse("InvalidArgument", "The continuation token provided is incorrect")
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
		Contents              inner `xml:"Contents"`
		CommonPrefixes        []commonPrefix
	}
	out.Name, out.Prefix, out.StartAfter, out.Delimiter = q.b.name, l.name(l.prefix), l.name(q.query.Get("start-after")), l.name(l.delimiter)
	out.KeyCount, out.MaxKeys = l.count, l.max
	if q.query.Has("continuation-token") {
		out.ContinuationToken = &token
	}
	out.EncodingType, out.IsTruncated, out.CommonPrefixes = q.query.Get("encoding-type"), l.truncated, prefixesOf(l.prefixes)
	if l.truncated {
		out.NextContinuationToken = base64.RawURLEncoding.EncodeToString([]byte(l.last))
	}
	return q.spliced(out, l)
}

func (q *request) listKeys(l *listing) error {
	if len(q.way) > 0 {
		l.fillWay(q.way)
		return nil
	}
	w := q.newWalk(&walk{prefix: l.prefix, after: l.after})
	return l.fill(w, func(e *entry) (int, error) {
		l.content(q, e)
		return 1, nil
	})
}

// keptText bounds the buffer of a listing that is used again, in bytes.
const keptText = 512 << 10

// spliced answers a document whose element Contents stands for the contents of l, which it uses up.
func (q *request) spliced(v any, l *listing) error {
	b, err := xml.Marshal(v)
	if err != nil {
		return err
	}
	head, tail, _ := bytes.Cut(append([]byte(xml.Header), b...), []byte("<Contents></Contents>"))
	text := append(slices.Insert(l.contents, 0, head...), tail...)
	h := q.w.Header()
	h.Set("Content-Type", "application/xml")
	contentLength(h, int64(len(text)))
	q.w.WriteHeader(http.StatusOK)
	if err := q.writeBytes(text); err != nil {
		return err
	}
	if cap(text) <= keptText {
		*l.buffer = text
		q.texts.Put(l.buffer)
	}
	return nil
}
