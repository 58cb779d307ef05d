package s3

import (
	"cmp"
	"encoding/xml"
	"strconv"

	"github.com/strakefs/strake/internal/vfs"
)

// listVersions answers all versions of the keys, the newest of each first.
func (q *request) listVersions() error {
	l, err := q.newListing()
	if err != nil {
		return err
	}
	l.after, l.owners = q.query.Get("key-marker"), true
	v := &versionList{listing: l, q: q, from: q.query.Get("version-id-marker")}
	if v.from != "" && l.after == "" {
		return refuse("InvalidArgument", "A version-id marker cannot be specified without a key marker.")
	}
	v.seen = v.from == ""
	w := q.newWalk(&walk{prefix: l.prefix, after: l.after, from: v.from != "", versions: true})
	if err := l.fill(w, v.key); err != nil {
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
		Contents            inner `xml:"Contents"`
		CommonPrefixes      []commonPrefix
	}
	out.Name, out.Prefix, out.KeyMarker, out.VersionIDMarker = q.b.name, l.name(l.prefix), l.name(l.after), v.from
	out.MaxKeys, out.Delimiter, out.EncodingType = l.max, l.name(l.delimiter), q.query.Get("encoding-type")
	out.IsTruncated, out.CommonPrefixes = l.truncated, prefixesOf(l.prefixes)
	if l.truncated {
		out.NextKeyMarker = l.name(l.last)
		if len(l.prefixes) == 0 || l.name(l.last) != l.prefixes[len(l.prefixes)-1] {
			out.NextVersionIDMarker = v.last
		}
	}
	return q.spliced(out, l)
}

// versionList answers versions.
type versionList struct {
	*listing
	q    *request
	from string // the last version of the page before: its id or its position; "": none
	seen bool   // it was come by
	last string
	done string // the key that was answered last
}

// key answers the versions of a key that have room on the page.
func (v *versionList) key(e *entry) (int, error) {
	if v.done == e.key && v.done != "" { // it has a present version, and others
		return 0, nil
	}
	v.done = e.key
	if v.from != "" && e.key != v.after { // the marker's key has gone
		v.seen = true
	}
	n, first, position := 0, true, ""
	one := func(o *object) bool {
		id := o.version()
		if !v.seen {
			if v.seen = o.position() > v.from && !v.endedAt(o); !v.seen { // the marker's version may be deleted by now
				v.seen, first = v.endedAt(o), false
				return true
			}
		}
		if v.count+n >= v.max {
			v.truncated, v.last = true, position
			return false
		}
		v.add(o, id, first)
		v.last, position, first = id, o.position(), false
		n++
		return true
	}
	now := &object{attr: e.attr, rec: e.rec, place: place{key: e.key}}
	p, err := placeOf(e.key)
	if err != nil {
		return n, err
	}
	h, err := v.q.openHistory(&p)
	if err != nil {
		return n, err
	}
	defer h.close()
	if e.past {
		err = h.each(true, one)
	} else if err = h.identify(now); err == nil && one(now) {
		err = h.each(false, func(o *object) bool { return o.version() == now.version() || one(o) }) // it may have been replaced meanwhile
	}
	return n, err
}

// endedAt reports whether the page before ended with a version.
func (v *versionList) endedAt(o *object) bool {
	return o.version() == v.from || o.position() == v.from || o.old == "" && o.version() == vfs.VersionID(v.from)
}

// position sorts a version among those of its key, the newest first. It is the id of most; that of the
// null version says nothing about where to go on once it is deleted.
func (o *object) position() string { return cmp.Or(o.old, o.keepAs) }

func (v *versionList) add(o *object, id string, latest bool) {
	b, name := v.contents, "Version"
	if o.rec.Deleted {
		name = "DeleteMarker"
	}
	b = append(append(append(b, '<'), name...), "><Key>"...)
	b = appendText(b, v.name(o.key))
	b = append(append(append(b, "</Key><VersionId>"...), id...), "</VersionId><IsLatest>"...)
	b = strconv.AppendBool(b, latest)
	b = append(b, "</IsLatest><LastModified>"...)
	b = appendStamp(b, o.attr.Mtime)
	b = append(b, "</LastModified>"...)
	if !o.rec.Deleted {
		b = append(append(append(b, "<ETag>&#34;"...), o.rec.etag(&o.attr)...), "&#34;</ETag><Size>"...)
		b = strconv.AppendInt(b, o.size(), 10)
		b = append(append(append(b, "</Size><StorageClass>"...), o.rec.class()...), "</StorageClass>"...)
	}
	if v.metadata && !o.rec.Deleted {
		b = appendMetadata(b, v.q, o)
	}
	b = appendOwner(b, v.q.objectOwner(&o.rec))
	v.contents = append(append(append(b, "</"...), name...), '>')
}
