package s3

import (
	"encoding/xml"
	"strconv"

	"github.com/strakefs/strake/internal/door/s3/keyspace"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// listVersions implements ListObjectVersions. It lists each key's versions newest first.
func (q *request) listVersions() error {
	l, err := q.newListPage("max-keys")
	if err != nil {
		return err
	}
	l.after, l.withOwners = q.query.Get("key-marker"), true
	v := &versionPage{listPage: l, q: q, marker: q.query.Get("version-id-marker")}
	if v.marker != "" && l.after == "" {
		return apiErrorf("InvalidArgument", "A version-id marker cannot be specified without a key marker.")
	}
	w := q.newKeyIterator(keyspace.ListOptions{Prefix: l.prefix, After: l.after, Inclusive: v.marker != "", Versions: true})
	if err := l.fill(w, v.appendKey); err != nil {
		return err
	}
	q.keys().Show(q.ctx, v.unshown...) // a file that is being written is listed all the same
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
	out.Name, out.Prefix, out.KeyMarker, out.VersionIDMarker = q.bucket.name, l.encodeKey(l.prefix), l.encodeKey(l.after), v.marker
	out.MaxKeys, out.Delimiter, out.EncodingType = l.max, l.encodeKey(l.delimiter), q.query.Get("encoding-type")
	out.IsTruncated, out.CommonPrefixes = l.truncated, l.prefixes
	if l.truncated {
		out.NextKeyMarker = l.encodeKey(l.last)
		if len(l.prefixes) == 0 || l.encodeKey(l.last) != l.prefixes[len(l.prefixes)-1].Prefix {
			out.NextVersionIDMarker = v.nextMarker
		}
	}
	return q.replyListing(out, l)
}

// versionPage builds one page of versions. It resumes correctly even if the marker's version has been deleted:
// within a key the marker is a version's name, which unlike the id "null" says where to continue.
type versionPage struct {
	*listPage
	q          *request
	marker     string // id or name of the previous page's last version; may be ""
	nextMarker string
	unshown    []*keyspace.Object // listed saves of a mount
}

// appendKey appends as many versions of a key as fit, and returns their number.
func (v *versionPage) appendKey(e *keyspace.Entry) (int, error) {
	n, first, position := 0, true, ""
	visit := func(o *keyspace.Object) bool {
		if v.count+n >= v.max {
			v.truncated, v.nextMarker = true, position
			return false
		}
		v.appendVersion(o, first)
		if v.q.bucket.isUnshownSave(o) {
			v.unshown = append(v.unshown, o)
		}
		v.nextMarker, position, first = o.ID, o.Name, false
		n++
		return true
	}
	current := e.Current()
	if v.marker != "" && e.Key == v.after {
		after, err := v.resumeAfter(e.Key, current)
		if err != nil {
			return 0, err
		}
		if after != "" {
			first = false
			err = v.q.keys().EachVersionAfter(v.q.ctx, e.Key, after, func(o *keyspace.Object) bool {
				return current != nil && o.ID == current.ID || visit(o) // current may have been replaced since
			})
			return n, err
		}
	}
	err := v.q.keys().EachVersion(v.q.ctx, e.Key, current, visit)
	return n, err
}

// resumeAfter returns the name after which the versions of the marker's key continue, or "" if all of them follow the
// marker, whose own version may be deleted by now. It identifies current.
func (v *versionPage) resumeAfter(key string, current *keyspace.Object) (string, error) {
	var newest *keyspace.Object
	err := v.q.keys().EachVersion(v.q.ctx, key, current, func(o *keyspace.Object) bool { newest = o; return false })
	switch {
	case err != nil || newest == nil:
		return "", err
	case newest.ID == v.marker || !newest.Noncurrent && newest.ID == objectmeta.VersionID(v.marker):
		return newest.Name, nil
	}
	after := v.marker
	if !objectmeta.IsAlias(after) {
		o, err := v.q.keys().FindVersion(v.q.ctx, key, after)
		if err == nil {
			after = o.Name
		} else if !keyspace.IsMissing(err) {
			return "", err
		}
	}
	if newest.Name > after {
		return "", nil
	}
	return after, nil
}

func (v *versionPage) appendVersion(o *keyspace.Object, latest bool) {
	b, name := v.contents, "Version"
	if o.Record.IsDeleteMarker {
		name = "DeleteMarker"
	}
	b = append(append(append(b, '<'), name...), "><Key>"...)
	b = appendText(b, v.encodeKey(o.Key))
	b = append(append(append(b, "</Key><VersionId>"...), o.ID...), "</VersionId><IsLatest>"...)
	b = strconv.AppendBool(b, latest)
	b = append(b, "</IsLatest><LastModified>"...)
	b = appendXMLTime(b, o.Attr.Mtime)
	b = append(b, "</LastModified>"...)
	if !o.Record.IsDeleteMarker {
		b = append(append(append(b, "<ETag>&#34;"...), o.ETag()...), "&#34;</ETag><Size>"...)
		b = strconv.AppendInt(b, o.Size(), 10)
		b = append(append(append(b, "</Size><StorageClass>"...), o.Record.StorageClass()...), "</StorageClass>"...)
	}
	if v.withMetadata && !o.Record.IsDeleteMarker {
		b = appendMetadata(b, v.q, o)
	}
	b = appendOwner(b, v.q.objectOwner(&o.Record))
	v.contents = append(append(append(b, "</"...), name...), '>')
}
