package s3

import (
	"cmp"
	"encoding/xml"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// listParts answers the parts of an upload that have arrived.
func (q *request) listParts() error {
	u, err := q.openUpload()
	if err != nil {
		return err
	}
	after, most := 0, maxKeys
	for name, n := range map[string]*int{"part-number-marker": &after, "max-parts": &most} {
		if text := q.query.Get(name); text != "" {
			if *n, err = strconv.Atoi(text); err != nil || *n < 0 {
				return refuse("InvalidArgument", "Argument %s must be an integer between 0 and 2147483647", name)
			}
		}
	}
	most = min(most, maxKeys)
	list, err := q.parts(u, after)
	if err != nil {
		return err
	}
	type part struct {
		PartNumber   int
		LastModified string
		ETag         string
		Size         int64
		Sum          *sumRecord
	}
	out := struct {
		XMLName              xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ ListPartsResult"`
		Bucket               string
		Key                  string
		UploadID             string `xml:"UploadId"`
		Initiator            ownerXML
		Owner                ownerXML
		StorageClass         string
		PartNumberMarker     int
		NextPartNumberMarker int `xml:",omitempty"`
		MaxParts             int
		IsTruncated          bool
		Part                 []part
	}{
		Bucket: q.b.name, Key: u.Key, UploadID: u.id, Initiator: ownerOf(u.Owner), Owner: ownerOf(q.objectOwner(&u.Record)), StorageClass: u.Record.class(),
		PartNumberMarker: after, MaxParts: most, IsTruncated: len(list) > most,
	}
	for _, p := range list[:min(most, len(list))] {
		one := part{PartNumber: p.number, LastModified: stamp(p.attr.Mtime), ETag: `"` + p.rec.ETag + `"`, Size: p.size(), Sum: p.rec.Sum}
		out.Part = append(out.Part, one)
		out.NextPartNumberMarker = p.number
	}
	return q.xml(http.StatusOK, out)
}

// uploads are all that are not at their end, by key and then by age.
func (q *request) uploads() (list []*upload, err error) {
	at, err := q.b.fs.Lookup(q.ctx, q.root, q.b.root.Ino, uploadsName)
	if errors.Is(err, fsapi.NotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	h, err := q.b.fs.OpenDir(q.ctx, q.root, at.Ino)
	if err != nil {
		return nil, err
	}
	defer h.Close()
	var dirs []fsapi.Dirent
	if err := h.ReadNames(q.ctx, "", "", func(e fsapi.Dirent, _ []byte) bool { dirs = append(dirs, e); return true }); err != nil {
		return nil, err
	}
	for _, e := range dirs {
		u, err := q.readUpload(e.Name, e.Attr)
		if isMissing(err) || err != nil && asAPI(err).Code == "NoSuchUpload" {
			continue // it came to its end meanwhile
		}
		if err != nil {
			return nil, err
		}
		list = append(list, u)
	}
	slices.SortFunc(list, func(a, b *upload) int {
		return cmp.Or(strings.Compare(a.Key, b.Key), a.dir.Btime.Compare(b.dir.Btime))
	})
	return list, nil
}

// after leaves out the uploads up to the last one of a page. Where that has ended, those of its
// key come again; without an id, none of them does.
func after(all []*upload, key, id string) []*upload {
	if key == "" {
		return all
	}
	if i := slices.IndexFunc(all, func(u *upload) bool { return u.Key == key && u.id == id }); i >= 0 {
		return all[i+1:]
	}
	i := slices.IndexFunc(all, func(u *upload) bool { return u.Key > key || u.Key == key && id != "" })
	if i < 0 {
		return nil
	}
	return all[i:]
}

func (q *request) listUploads() error {
	all, err := q.uploads()
	if err != nil {
		return err
	}
	l := &listing{prefix: q.query.Get("prefix"), delimiter: q.query.Get("delimiter"), max: maxKeys}
	if text := q.query.Get("max-uploads"); text != "" {
		if l.max, err = strconv.Atoi(text); err != nil || l.max < 0 {
			return refuse("InvalidArgument", "Argument max-uploads must be an integer between 0 and 2147483647")
		}
		l.max = min(l.max, maxKeys)
	}
	if l.escaped, err = q.wantsEscaped(); err != nil {
		return err
	}
	type one struct {
		Key          string
		UploadID     string `xml:"UploadId"`
		Initiator    ownerXML
		Owner        ownerXML
		StorageClass string
		Initiated    string
	}
	out := struct {
		XMLName            xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ ListMultipartUploadsResult"`
		Bucket             string
		KeyMarker          string
		UploadIDMarker     string `xml:"UploadIdMarker"`
		NextKeyMarker      string `xml:",omitempty"`
		NextUploadIDMarker string `xml:"NextUploadIdMarker,omitempty"`
		Prefix             string
		Delimiter          string `xml:",omitempty"`
		EncodingType       string `xml:",omitempty"`
		MaxUploads         int
		IsTruncated        bool
		Upload             []one
		CommonPrefixes     []commonPrefix
	}{Bucket: q.b.name, UploadIDMarker: q.query.Get("upload-id-marker"), EncodingType: q.query.Get("encoding-type"), MaxUploads: l.max}
	marker := q.query.Get("key-marker")
	out.KeyMarker, out.Prefix, out.Delimiter = l.name(marker), l.name(l.prefix), l.name(l.delimiter)
	for _, u := range after(all, marker, out.UploadIDMarker) {
		if !strings.HasPrefix(u.Key, l.prefix) {
			continue
		}
		if i := strings.Index(u.Key[len(l.prefix):], l.delimiter); l.delimiter != "" && i >= 0 {
			p := l.name(u.Key[:len(l.prefix)+i+len(l.delimiter)])
			if n := len(out.CommonPrefixes); n == 0 || out.CommonPrefixes[n-1].Prefix != p {
				out.CommonPrefixes = append(out.CommonPrefixes, commonPrefix{p})
			}
			out.NextKeyMarker, out.NextUploadIDMarker = l.name(u.Key), u.id
			continue
		}
		if len(out.Upload) == l.max {
			out.IsTruncated = true
			break
		}
		out.Upload = append(out.Upload, one{l.name(u.Key), u.id, ownerOf(u.Owner), ownerOf(u.Owner), u.Record.class(), stamp(u.dir.Btime)})
		out.NextKeyMarker, out.NextUploadIDMarker = l.name(u.Key), u.id
	}
	if !out.IsTruncated {
		out.NextKeyMarker, out.NextUploadIDMarker = "", ""
	}
	return q.xml(http.StatusOK, out)
}
