package s3

import (
	"encoding/xml"
	"errors"
	"net/http"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

type deleteResult struct {
	marker  bool   // a delete marker was created or deleted
	version string // id of the deleted version or new marker; "" in an unversioned bucket
}

func (q *request) deleteObject() error {
	r, err := q.authorizeAndDelete(q.key, q.query.Get("versionId"), q.query.Has("versionId"), q.r.Header)
	if err != nil {
		return err
	}
	if err := q.syncBucket(); err != nil {
		return err
	}
	if r.version != "" {
		q.w.Header().Set("X-Amz-Version-Id", r.version)
	}
	if r.marker {
		q.w.Header().Set("X-Amz-Delete-Marker", "true")
	}
	return q.replyEmpty(http.StatusNoContent)
}

// authorizeAndDelete deletes a key or one of its versions. A missing one is not an error. The caller must sync.
func (q *request) authorizeAndDelete(key, id string, versioned bool, h http.Header) (deleteResult, error) {
	action := "s3:DeleteObject"
	if versioned {
		action = "s3:DeleteObjectVersion"
	}
	if err := q.authorize(action, key); err != nil {
		return deleteResult{}, err
	}
	return q.deleteKey(key, id, versioned, h)
}

// deleteKey is authorizeAndDelete without the access policy check.
func (q *request) deleteKey(key, id string, versioned bool, h http.Header) (deleteResult, error) {
	if versioned && id != "" && (q.b.settings.Versioning != "" || id != nullVersion || q.hasNoncurrent(key)) {
		return q.deleteVersion(key, id, h)
	}
	for try := 0; ; try++ {
		t, err := q.resolveTarget(key)
		if err != nil {
			return deleteResult{}, err
		}
		if t.current == nil && isConditional(h) {
			return deleteResult{}, checkDeleted(h, t)
		}
		if err := checkDelete(h, t.current); err != nil {
			return deleteResult{}, err
		}
		var r deleteResult
		if q.b.settings.Versioning != "" {
			r, err = q.putDeleteMarker(t, h)
		} else {
			err = q.unlinkCurrent(t, h)
		}
		if err == nil || !lostRace(err) || try == maxTries {
			return r, err
		}
	}
}

// checkDeleted evaluates a conditional deletion of a key without a current object, which changes nothing. A delete
// marker matches no ETag, size or time.
func checkDeleted(h http.Header, t *writeTarget) error {
	named := strings.Trim(h.Get("If-Match"), "*") + h.Get("X-Amz-If-Match-Size") + h.Get("X-Amz-If-Match-Last-Modified-Time")
	if named != "" && t.newest != "" {
		return errPrecondition("the latest version is a delete marker")
	}
	return nil
}

// removeOp removes o unless it was replaced or, for a conditional request, modified.
func (o *object) removeOp(h http.Header) vfs.Op {
	op := vfs.Op{Kind: vfs.OpRemove, Path: o.path, IfIno: o.attr.Ino}
	if isConditional(h) {
		op.IfChange = o.attr.Change
	}
	return op
}

// unlinkCurrent removes the current object without keeping a version.
func (q *request) unlinkCurrent(t *writeTarget, h http.Header) error {
	if t.current == nil {
		return nil
	}
	if t.current.rec.Folder {
		err := q.b.fs.Removexattr(q.ctx, q.cred, t.current.attr.Ino, objectXattr)
		if err != nil && !errors.Is(err, fsapi.NoAttr) && !isStale(err) { // else another request was faster
			return err
		}
		return q.pruneEmptyDirs(t.dirs)
	}
	if _, err := q.b.fs.Batch(q.ctx, q.cred, []vfs.Op{t.current.removeOp(h)}); err != nil {
		return err
	}
	return q.pruneEmptyDirs(t.current.parentDirs())
}

// parentDirs returns the directory names from the bucket down to the object's file.
func (o *object) parentDirs() []string {
	if o.file == selfName {
		return append(o.dirs[:len(o.dirs):len(o.dirs)], o.name)
	}
	return o.dirs
}

// putDeleteMarker deletes a key of a bucket with versions: what is there is kept, and a delete marker
// comes before it.
func (q *request) putDeleteMarker(t *writeTarget, h http.Header) (deleteResult, error) {
	if t.current != nil && t.current.rec.Folder {
		return deleteResult{version: nullVersion}, q.unlinkCurrent(t, h)
	}
	if err := q.storeMarker(t.marker); err != nil {
		return deleteResult{}, err
	}
	kept := q.keep(t)
	ops := append(append([]vfs.Op{}, t.mkdirOps...), kept...)
	rec := record{Deleted: true}
	name := vfs.NewVersionName(q.o.Clock.Now(), t.newest, !q.b.settings.versioningEnabled())
	if q.b.settings.versioningEnabled() {
		rec.Version = name
	} else {
		old, err := q.nullVersion(t)
		if err != nil {
			return deleteResult{}, err
		}
		if ops = append(ops, old...); kept == nil && t.current != nil {
			ops = append(ops, t.current.removeOp(h))
		}
	}
	if q.imported != nil {
		name = q.imported.assignVersion(t, &rec)
	}
	text, err := rec.encode()
	if err != nil {
		return deleteResult{}, err
	}
	path := q.b.historyPath(&t.keyLocation) + "/" + name
	ops = append(append(ops, q.shelf(t)...),
		vfs.Op{Kind: vfs.OpPut, Path: path, IfAbsent: true},
		vfs.Op{Kind: vfs.OpXattr, Path: path, To: objectXattr, Data: text, Stamped: true})
	_, err = q.b.fs.Batch(q.ctx, q.cred, q.imported.withMtime(ops))
	return deleteResult{marker: true, version: vfs.VersionID(name)}, err
}

// deleteVersion deletes a version for good. Where it was the present one, that before it
// takes its place.
func (q *request) deleteVersion(key, id string, h http.Header) (deleteResult, error) {
	// Clients delete a key's versions in parallel, and each deletion may move another version or change its derived id.
	// Deletions at different nodes still race: one may then leave its version in place.
	done, err := q.locks.LockContext(q.ctx, "versions/"+q.b.name+"/"+key)
	if err != nil {
		return deleteResult{}, err
	}
	defer done()
	for try := 0; ; try++ {
		o, err := q.anyVersion(key, id)
		if isMissing(err) {
			return deleteResult{version: id}, nil
		}
		if isStale(err) && try < maxTries { // the history went with its last version, which may be the present one now
			continue
		}
		if err != nil {
			return deleteResult{}, err
		}
		if err := checkDelete(h, o); err != nil {
			return deleteResult{}, err
		}
		if o.rec.Folder && o.historyName == "" { // the directory stays for the keys in it
			return deleteResult{version: id}, q.unlinkCurrent(&writeTarget{keyLocation: o.keyLocation, current: o}, h)
		}
		if err := q.releaseGovernance(o); err != nil {
			return deleteResult{}, err
		}
		err = q.removeOnce(o, h)
		if err == nil {
			if err = q.pruneEmptyDirs(append(o.dirs[:len(o.dirs):len(o.dirs)], versionsName, o.name)); err == nil && o.historyName == "" {
				err = q.pruneEmptyDirs(o.parentDirs())
			}
		}
		if err == nil || !lostRace(err) || try == maxTries {
			return deleteResult{marker: o.rec.Deleted, version: id}, err
		}
	}
}

// removeOnce is the transaction of deleteVersion. It fails if the version is not what was looked at.
func (q *request) removeOnce(o *object, h http.Header) error {
	if err := q.keepIDs(o); err != nil {
		return err
	}
	ops, err := q.successor(o)
	if err != nil {
		return err
	}
	if !o.implicit {
		ops = append([]vfs.Op{o.removeOp(h)}, ops...)
	}
	_, err = q.b.fs.Batch(q.ctx, q.cred, ops)
	return err
}

// successor gives the key to the newest version that is left, if the one that goes was before
// all others, and that is no delete marker. Otherwise it checks that the version in the way is still there:
// two deletions at once would each leave the work to the other.
func (q *request) successor(o *object) (ops []vfs.Op, err error) {
	to := o.path
	if o.historyName != "" { // a marker hides the versions before it; any other is one of those
		if !o.rec.Deleted {
			return nil, nil
		}
		t, err := q.resolveTarget(o.key)
		if err != nil {
			return nil, err
		}
		if t.current != nil {
			return t.current.stillThere(), nil
		}
		free, err := q.free(t)
		if err != nil {
			return nil, err
		}
		ops, to = append(free, t.mkdirOps...), t.path
	}
	var next *object
	err = q.noncurrent(&o.keyLocation, false, func(p *object) bool {
		if p.historyName == o.historyName {
			return true
		}
		next = p
		return false
	})
	if next == nil || err != nil {
		return nil, err
	}
	if next.rec.Deleted || next.historyName < o.historyName {
		return next.stillThere(), nil
	}
	return append(ops, vfs.Op{Kind: vfs.OpRename, Path: next.path, To: to, IfIno: next.attr.Ino, Retained: true}), q.recordID(next)
}

// stillThere fails a batch if a version has left its place.
func (o *object) stillThere() []vfs.Op {
	return []vfs.Op{{Kind: vfs.OpSetattr, Path: o.path, IfIno: o.attr.Ino}}
}

// free fails later if anything was written where a target has nothing: a file that is renamed
// would replace it.
func (q *request) free(t *writeTarget) ([]vfs.Op, error) {
	above := t.path[:strings.LastIndexByte(t.path, '/')]
	dir, err := vfs.Walk(q.ctx, q.b.fs, q.root, above+"/", false)
	if err != nil {
		return nil, err
	}
	now, err := q.resolveTarget(t.key)
	if err != nil {
		return nil, err
	}
	if now.current != nil || now.path != t.path {
		return nil, fsapi.Errorf(fsapi.Precondition, "%s was written meanwhile", t.key)
	}
	return []vfs.Op{{Kind: vfs.OpSetattr, Path: above + "/", IfIno: dir.Ino, IfChange: dir.Change}}, nil
}

// maxDeletes limits the keys of one DeleteObjects request.
const maxDeletes = 1000

// deleteObjects implements DeleteObjects. Each key succeeds or fails on its own.
func (q *request) deleteObjects() error {
	if err := q.mayDeleteSome(); err != nil {
		return err
	}
	type objectID struct {
		Key       string
		VersionID *string `xml:"VersionId"`
		ETag      string
		Size      string
		Modified  string `xml:"LastModifiedTime"`
	}
	var in struct {
		XMLName xml.Name `xml:"Delete"`
		Quiet   bool
		Object  boundedList[objectID]
	}
	if err := q.readXML(&in); err != nil {
		return err
	}
	if len(in.Object) == 0 || len(in.Object) > maxDeletes {
		return apiErrorf("MalformedXML", "The XML you provided was not well-formed or did not validate against our published schema: give 1 to %d objects", maxDeletes)
	}
	type (
		deletedXML struct {
			Key                   string
			VersionID             string `xml:"VersionId,omitempty"`
			DeleteMarker          bool   `xml:",omitempty"`
			DeleteMarkerVersionID string `xml:"DeleteMarkerVersionId,omitempty"`
		}
		errorXML struct {
			Key       string
			VersionID string `xml:"VersionId,omitempty"`
			Code      string
			Message   string
		}
	)
	var out struct {
		XMLName xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ DeleteResult"`
		Deleted []deletedXML
		Error   []errorXML
	}
	for _, item := range in.Object {
		h := http.Header{}
		for name, v := range map[string]string{"If-Match": item.ETag, "X-Amz-If-Match-Size": item.Size, "X-Amz-If-Match-Last-Modified-Time": item.Modified} {
			if v != "" {
				h.Set(name, v)
			}
		}
		id := ""
		if item.VersionID != nil {
			id = *item.VersionID
		}
		r, err := q.authorizeAndDelete(item.Key, id, item.VersionID != nil && id != "", h)
		if err != nil {
			e := toAPIError(err)
			out.Error = append(out.Error, errorXML{item.Key, id, e.Code, e.Message})
			continue
		}
		if in.Quiet {
			continue
		}
		g := deletedXML{Key: item.Key, VersionID: id, DeleteMarker: r.marker}
		if r.marker {
			g.DeleteMarkerVersionID = r.version
		}
		out.Deleted = append(out.Deleted, g)
	}
	if err := q.syncBucket(); err != nil {
		return err
	}
	return q.replyXML(http.StatusOK, out)
}
