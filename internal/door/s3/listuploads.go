package s3

import (
	"cmp"
	"encoding/xml"
	"errors"
	"net/http"
	"slices"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/s3/keyspace"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// listParts implements ListParts.
func (q *request) listParts() error {
	u, err := q.openUpload()
	if err != nil {
		return err
	}
	after, errAfter := parseCount(q.query.Get, "part-number-marker", 0)
	limit, errLimit := parseCount(q.query.Get, "max-parts", maxKeys)
	if err := cmp.Or(errAfter, errLimit); err != nil {
		return err
	}
	limit = min(limit, maxKeys)
	list, err := q.storedParts(u, after, limit+1) // one more shows whether the page is the last
	if err != nil {
		return err
	}
	type part struct {
		PartNumber   int
		LastModified string
		ETag         string
		Size         int64
		Sum          *objectmeta.Checksum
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
		Bucket: q.bucket.name, Key: u.Key, UploadID: u.dir.ID, Initiator: ownerOf(u.Owner),
		Owner: ownerOf(q.objectOwner(&u.Record.Record)), StorageClass: u.Record.StorageClass(),
		PartNumberMarker: after, MaxParts: limit, IsTruncated: len(list) > limit,
	}
	for _, p := range list[:min(limit, len(list))] {
		one := part{PartNumber: p.Number, LastModified: xmlTime(p.Attr.Mtime), ETag: `"` + p.Record.ETag + `"`, Size: p.Size(), Sum: p.Record.Sum}
		out.Part = append(out.Part, one)
		out.NextPartNumberMarker = p.Number
	}
	return q.replyXML(http.StatusOK, out)
}

// activeUploads lists the incomplete uploads whose keys begin with prefix, sorted by key and then by age.
func (q *request) activeUploads(prefix string) ([]keyspace.UploadSummary, error) {
	return q.keys().Uploads(q.ctx, prefix, func(dir *keyspace.Upload) (string, error) {
		u, err := parseUpload(dir)
		return u.Key, err
	})
}

// uploadsAfter returns the uploads that follow a page marker. If the marked upload has ended, all uploads of its key
// are repeated. Without an id, all of them are skipped.
func uploadsAfter(all []keyspace.UploadSummary, key, id string) []keyspace.UploadSummary {
	if key == "" {
		return all
	}
	if i := slices.IndexFunc(all, func(u keyspace.UploadSummary) bool { return u.Key == key && u.ID == id }); i >= 0 {
		return all[i+1:]
	}
	i := slices.IndexFunc(all, func(u keyspace.UploadSummary) bool { return u.Key > key || u.Key == key && id != "" })
	if i < 0 {
		return nil
	}
	return all[i:]
}

const listUploadsAction = "s3:ListBucketMultipartUploads"

// limitToOwnUploads reports whether a denied listing of uploads can instead show the user's own. Policies cannot say
// that, as the action applies to the whole bucket. It applies to users with a private or shared folder in the bucket,
// unless a policy denies the action or their key's own policy lacks it. It sets q.onlyOwnUploads.
func limitToOwnUploads(q *request, op *operation, refusal error) bool {
	if op.action != listUploadsAction || q.bucket == nil || !errors.Is(refusal, fsapi.Access) {
		return false
	}
	user, err := q.bucket.authorizer.Locate(q.user)
	if err != nil {
		return false
	}
	home, hasHome := user.Home()
	hasFolder := hasHome && home.Bucket == q.bucketName ||
		slices.ContainsFunc(user.Shared(), func(sh iam.Share) bool { return sh.Bucket == q.bucketName })
	q.onlyOwnUploads = hasFolder && q.authorizeWith(op.action, "", nil, true) == nil
	return q.onlyOwnUploads
}

// isOwnUpload reports whether the user began an upload, or it takes space in their private folder, and they may list
// its parts.
func isOwnUpload(q *request, u *upload) bool {
	p := access.Place{Bucket: q.bucketName, Key: u.Key}
	return (u.Owner == q.user.Account() || access.InHome(q.user, p)) &&
		q.bucket.authorizer.May(q.user, &iam.Request{
			Action: "s3:ListMultipartUploadParts", Resource: p.Resource(), Context: q.conditionKeys(),
		}, false) == nil
}

// listUploads implements ListMultipartUploads. It reads the uploads of the page, and one for each common prefix.
func (q *request) listUploads() error {
	l, err := q.newListPage("max-uploads")
	if err != nil {
		return err
	}
	all, err := q.activeUploads(l.prefix)
	if err != nil {
		return err
	}
	type uploadXML struct {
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
		Upload             []uploadXML
		CommonPrefixes     []commonPrefix
	}{Bucket: q.bucket.name, UploadIDMarker: q.query.Get("upload-id-marker"), EncodingType: q.query.Get("encoding-type"), MaxUploads: l.max}
	marker := q.query.Get("key-marker")
	out.KeyMarker, out.Prefix, out.Delimiter = l.encodeKey(marker), l.encodeKey(l.prefix), l.encodeKey(l.delimiter)
	lastPrefix := marker // the previous page may have ended with a common prefix
	for _, s := range uploadsAfter(all, marker, out.UploadIDMarker) {
		prefix := l.commonPrefixOf(s.Key)
		if prefix != "" && prefix == lastPrefix {
			continue
		}
		u, err := loadUpload(q, s.ID)
		if errors.Is(err, keyspace.ErrNoSuchUpload) {
			continue
		}
		if err != nil {
			return err
		}
		if q.onlyOwnUploads && !isOwnUpload(q, u) {
			continue
		}
		if prefix != "" {
			lastPrefix = prefix
			out.CommonPrefixes = append(out.CommonPrefixes, commonPrefix{l.encodeKey(prefix)})
			out.NextKeyMarker, out.NextUploadIDMarker = l.encodeKey(prefix), ""
			continue
		}
		if len(out.Upload) == l.max {
			out.IsTruncated = true
			break
		}
		out.Upload = append(out.Upload, uploadXML{
			l.encodeKey(u.Key), u.dir.ID, ownerOf(u.Owner), ownerOf(u.Owner), u.Record.StorageClass(), xmlTime(u.dir.Created),
		})
		out.NextKeyMarker, out.NextUploadIDMarker = l.encodeKey(u.Key), u.dir.ID
	}
	if !out.IsTruncated {
		out.NextKeyMarker, out.NextUploadIDMarker = "", ""
	}
	return q.replyXML(http.StatusOK, out)
}
