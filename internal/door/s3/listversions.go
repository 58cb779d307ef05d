package s3

import (
	"cmp"
	"encoding/xml"
	"strconv"

	"github.com/strakefs/strake/internal/vfs"
)

// listVersions implements ListObjectVersions. It lists each key's versions newest first.
func (q *request) listVersions() error {
	l, err := q.newListPage()
	if err != nil {
		return err
	}
	l.after, l.owners = q.query.Get("key-marker"), true
	v := &versionPage{listPage: l, q: q, marker: q.query.Get("version-id-marker")}
	if v.marker != "" && l.after == "" {
		return apiErrorf("InvalidArgument", "A version-id marker cannot be specified without a key marker.")
	}
	v.pastMarker = v.marker == ""
	w := q.newKeyIterator(&keyIterator{prefix: l.prefix, after: l.after, inclusive: v.marker != "", versions: true})
	if err := l.fill(w, v.appendKey); err != nil {
		return err
	}
	var out struct {
		XMLName             xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ ListVersionsResult"`
		Name                string
		Prefix              string
		KeyMarker           string
		VersionIDMarker     string `xml:"VersionIdMarker"`
		NextKeyMarker       string `xml:",omitempty"`
		NextVersionIDMarker string `xml:"NextVersionIdMarker,omitempty"`
		MaxKeys             int
		Delimiter           string `xml:",omitempty"`
		EncodingType        string `xml:",omitempty"`
		IsTruncated         bool
		Contents            rawXML `xml:"Contents"`
		CommonPrefixes      []commonPrefix
	}
	out.Name, out.Prefix, out.KeyMarker, out.VersionIDMarker = q.b.name, l.encodeKey(l.prefix), l.encodeKey(l.after), v.marker
	out.MaxKeys, out.Delimiter, out.EncodingType = l.max, l.encodeKey(l.delimiter), q.query.Get("encoding-type")
	out.IsTruncated, out.CommonPrefixes = l.truncated, prefixesOf(l.prefixes)
	if l.truncated {
		out.NextKeyMarker = l.encodeKey(l.last)
		if len(l.prefixes) == 0 || l.encodeKey(l.last) != l.prefixes[len(l.prefixes)-1] {
			out.NextVersionIDMarker = v.nextMarker
		}
	}
	return q.replyListing(out, l)
}

// versionPage builds one page of versions. It resumes correctly even if the marker's version has been deleted.
type versionPage struct {
	*listPage
	q          *request
	marker     string // id or position of the previous page's last version; may be ""
	pastMarker bool
	nextMarker string
	lastKey    string
}

// appendKey appends as many versions of a key as fit, and returns their number.
func (v *versionPage) appendKey(e *keyEntry) (int, error) {
	if v.lastKey == e.key && v.lastKey != "" { // the iterator repeats a key that also has noncurrent versions
		return 0, nil
	}
	v.lastKey = e.key
	if v.marker != "" && e.key != v.after { // the marker's key has gone
		v.pastMarker = true
	}
	n, first, position := 0, true, ""
	visit := func(o *object) bool {
		id := o.versionID()
		if !v.pastMarker {
			if v.pastMarker = o.position() > v.marker && !v.isMarker(o); !v.pastMarker { // the marker's version may be deleted by now
				v.pastMarker, first = v.isMarker(o), false
				return true
			}
		}
		if v.count+n >= v.max {
			v.truncated, v.nextMarker = true, position
			return false
		}
		v.appendVersion(o, id, first)
		v.nextMarker, position, first = id, o.position(), false
		n++
		return true
	}
	current := &object{attr: e.attr, rec: e.rec, keyLocation: keyLocation{key: e.key}}
	p, err := locateKey(e.key)
	if err != nil {
		return n, err
	}
	h, err := v.q.openHistory(&p)
	if err != nil {
		return n, err
	}
	defer h.close()
	if e.noncurrent {
		err = h.each(true, visit)
	} else if err = h.identify(current); err == nil && visit(current) {
		err = h.each(false, func(o *object) bool { return o.versionID() == current.versionID() || visit(o) }) // it may have been replaced meanwhile
	}
	return n, err
}

// isMarker reports whether o was the last version of the previous page.
func (v *versionPage) isMarker(o *object) bool {
	return o.versionID() == v.marker || o.position() == v.marker || o.historyName == "" && o.versionID() == vfs.VersionID(v.marker)
}

// position returns a sort key for the versions of a key, newest first. It usually equals the id. Page markers use it
// because the id "null" does not say where to resume once that version is deleted.
func (o *object) position() string { return cmp.Or(o.historyName, o.retiredName) }

func (v *versionPage) appendVersion(o *object, id string, latest bool) {
	b, name := v.contents, "Version"
	if o.rec.Deleted {
		name = "DeleteMarker"
	}
	b = append(append(append(b, '<'), name...), "><Key>"...)
	b = appendText(b, v.encodeKey(o.key))
	b = append(append(append(b, "</Key><VersionId>"...), id...), "</VersionId><IsLatest>"...)
	b = strconv.AppendBool(b, latest)
	b = append(b, "</IsLatest><LastModified>"...)
	b = appendXMLTime(b, o.attr.Mtime)
	b = append(b, "</LastModified>"...)
	if !o.rec.Deleted {
		b = append(append(append(b, "<ETag>&#34;"...), o.rec.etag(&o.attr)...), "&#34;</ETag><Size>"...)
		b = strconv.AppendInt(b, o.size(), 10)
		b = append(append(append(b, "</Size><StorageClass>"...), o.rec.storageClass()...), "</StorageClass>"...)
	}
	if v.metadata && !o.rec.Deleted {
		b = appendMetadata(b, v.q, o)
	}
	b = appendOwner(b, v.q.objectOwner(&o.rec))
	v.contents = append(append(append(b, "</"...), name...), '>')
}
