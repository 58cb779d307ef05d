package s3

import (
	"encoding/xml"
	"errors"
	"net/http"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// removed is what became of a deletion.
type removed struct {
	marker  bool   // a delete marker was made, or removed
	version string // that was deleted, or the marker's; "": the bucket has none
}

func (q *request) deleteObject() error {
	r, err := q.remove(q.key, q.query.Get("versionId"), q.query.Has("versionId"), q.r.Header)
	if err != nil {
		return err
	}
	if err := q.durable(); err != nil {
		return err
	}
	if r.version != "" {
		q.w.Header().Set("X-Amz-Version-Id", r.version)
	}
	if r.marker {
		q.w.Header().Set("X-Amz-Delete-Marker", "true")
	}
	return q.empty(http.StatusNoContent)
}

// remove deletes a key, or a version of it. What is not there is deleted already. The caller
// makes it durable.
func (q *request) remove(key, id string, versioned bool, h http.Header) (removed, error) {
	action := "s3:DeleteObject"
	if versioned {
		action = "s3:DeleteObjectVersion"
	}
	if err := q.allow(action, key); err != nil {
		return removed{}, err
	}
	return q.erase(key, id, versioned, h)
}

// erase is remove for who may.
func (q *request) erase(key, id string, versioned bool, h http.Header) (removed, error) {
	if versioned && id != "" && (q.b.settings.Versioning != "" || id != nullVersion || q.hasNoncurrent(key)) {
		return q.removeVersion(key, id, h)
	}
	for try := 0; ; try++ {
		t, err := q.aim(key)
		if err != nil {
			return removed{}, err
		}
		if t.now == nil && conditional(h) {
			return removed{}, checkDeleted(h, t)
		}
		if err := checkDelete(h, t.now); err != nil {
			return removed{}, err
		}
		var r removed
		if q.b.settings.Versioning != "" {
			r, err = q.mark(t, h)
		} else {
			err = q.unlink(t, h)
		}
		if err == nil || !overtaken(err) || try == maxTries {
			return r, err
		}
	}
}

// checkDeleted answers a conditional deletion of a key without a present version, which changes nothing.
// A delete marker has no entity tag, size or time that a client could name.
func checkDeleted(h http.Header, t *target) error {
	named := strings.Trim(h.Get("If-Match"), "*") + h.Get("X-Amz-If-Match-Size") + h.Get("X-Amz-If-Match-Last-Modified-Time")
	if named != "" && t.newest != "" {
		return failed("the latest version is a delete marker")
	}
	return nil
}

// removal deletes what was looked at: with conditions, only as it was then.
func (o *object) removal(h http.Header) vfs.Op {
	op := vfs.Op{Kind: vfs.OpRemove, Path: o.path, IfIno: o.attr.Ino}
	if conditional(h) {
		op.IfChange = o.attr.Change
	}
	return op
}

// unlink removes the present version.
func (q *request) unlink(t *target, h http.Header) error {
	if t.now == nil {
		return nil
	}
	if t.now.rec.Folder {
		err := q.b.fs.Removexattr(q.ctx, q.cred, t.now.attr.Ino, objectXattr)
		if err != nil && !errors.Is(err, fsapi.NoAttr) && !isGone(err) { // else another request was faster
			return err
		}
		return q.prune(t.dirs)
	}
	if _, err := q.b.fs.Batch(q.ctx, q.cred, []vfs.Op{t.now.removal(h)}); err != nil {
		return err
	}
	return q.prune(t.now.within())
}

// within are the names of the directories that an object is in.
func (o *object) within() []string {
	if o.file == selfName {
		return append(o.dirs[:len(o.dirs):len(o.dirs)], o.name)
	}
	return o.dirs
}

// mark deletes a key of a bucket with versions: what is there is kept, and a delete marker
// comes before it.
func (q *request) mark(t *target, h http.Header) (removed, error) {
	if t.now != nil && t.now.rec.Folder {
		return removed{version: nullVersion}, q.unlink(t, h)
	}
	if err := q.storeMarker(t.marker); err != nil {
		return removed{}, err
	}
	kept := q.keep(t)
	ops := append(append([]vfs.Op{}, t.make...), kept...)
	rec := record{Deleted: true}
	name := vfs.NewVersionName(q.o.Clock.Now(), t.newest, !q.b.settings.keeps())
	if q.b.settings.keeps() {
		rec.Version = name
	} else {
		old, err := q.nullVersion(t)
		if err != nil {
			return removed{}, err
		}
		if ops = append(ops, old...); kept == nil && t.now != nil {
			ops = append(ops, t.now.removal(h))
		}
	}
	if q.imported != nil {
		name = q.imported.label(t, &rec)
	}
	text, err := rec.text()
	if err != nil {
		return removed{}, err
	}
	path := q.b.versions(&t.place) + "/" + name
	ops = append(append(ops, q.shelf(t)...),
		vfs.Op{Kind: vfs.OpPut, Path: path, IfAbsent: true},
		vfs.Op{Kind: vfs.OpXattr, Path: path, To: objectXattr, Data: text, Stamped: true})
	_, err = q.b.fs.Batch(q.ctx, q.cred, q.imported.dated(ops))
	return removed{marker: true, version: vfs.VersionID(name)}, err
}

// removeVersion deletes a version for good. Where it was the present one, that before it
// takes its place.
func (q *request) removeVersion(key, id string, h http.Header) (removed, error) {
	// Clients delete a key's versions in parallel, and each deletion may move another version or change its derived id.
	// Deletions at different nodes still race: one may then leave its version in place.
	done, err := q.locks.LockContext(q.ctx, "versions/"+q.b.name+"/"+key)
	if err != nil {
		return removed{}, err
	}
	defer done()
	for try := 0; ; try++ {
		o, err := q.anyVersion(key, id)
		if isMissing(err) {
			return removed{version: id}, nil
		}
		if isGone(err) && try < maxTries { // the history went with its last version, which may be the present one now
			continue
		}
		if err != nil {
			return removed{}, err
		}
		if err := checkDelete(h, o); err != nil {
			return removed{}, err
		}
		if o.rec.Folder && o.old == "" { // the directory stays for the keys in it
			return removed{version: id}, q.unlink(&target{place: o.place, now: o}, h)
		}
		if err := q.releaseGovernance(o); err != nil {
			return removed{}, err
		}
		err = q.removeOnce(o, h)
		if err == nil {
			if err = q.prune(append(o.dirs[:len(o.dirs):len(o.dirs)], versionsName, o.name)); err == nil && o.old == "" {
				err = q.prune(o.within())
			}
		}
		if err == nil || !overtaken(err) || try == maxTries {
			return removed{marker: o.rec.Deleted, version: id}, err
		}
	}
}

// removeOnce is the transaction of removeVersion. It fails if the version is not what was looked at.
func (q *request) removeOnce(o *object, h http.Header) error {
	if err := q.keepIDs(o); err != nil {
		return err
	}
	ops, err := q.successor(o)
	if err != nil {
		return err
	}
	if !o.implicit {
		ops = append([]vfs.Op{o.removal(h)}, ops...)
	}
	_, err = q.b.fs.Batch(q.ctx, q.cred, ops)
	return err
}

// successor gives the key to the newest version that is left, if the one that goes was before
// all others, and that is no delete marker. Otherwise it checks that the version in the way is still there:
// two deletions at once would each leave the work to the other.
func (q *request) successor(o *object) (ops []vfs.Op, err error) {
	to := o.path
	if o.old != "" { // a marker hides the versions before it; any other is one of those
		if !o.rec.Deleted {
			return nil, nil
		}
		t, err := q.aim(o.key)
		if err != nil {
			return nil, err
		}
		if t.now != nil {
			return t.now.stillThere(), nil
		}
		free, err := q.free(t)
		if err != nil {
			return nil, err
		}
		ops, to = append(free, t.make...), t.path
	}
	var next *object
	err = q.noncurrent(&o.place, false, func(p *object) bool {
		if p.old == o.old {
			return true
		}
		next = p
		return false
	})
	if next == nil || err != nil {
		return nil, err
	}
	if next.rec.Deleted || next.old < o.old {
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
func (q *request) free(t *target) ([]vfs.Op, error) {
	above := t.path[:strings.LastIndexByte(t.path, '/')]
	dir, err := vfs.Walk(q.ctx, q.b.fs, q.root, above+"/", false)
	if err != nil {
		return nil, err
	}
	now, err := q.aim(t.key)
	if err != nil {
		return nil, err
	}
	if now.now != nil || now.path != t.path {
		return nil, fsapi.Errorf(fsapi.Precondition, "%s was written meanwhile", t.key)
	}
	return []vfs.Op{{Kind: vfs.OpSetattr, Path: above + "/", IfIno: dir.Ino, IfChange: dir.Change}}, nil
}

// maxDeletes is the most keys of one request.
const maxDeletes = 1000

// deleteObjects deletes many keys, and says of each what became of it.
func (q *request) deleteObjects() error {
	if err := q.mayDeleteSome(); err != nil {
		return err
	}
	type chosen struct {
		Key       string
		VersionID *string `xml:"VersionId"`
		ETag      string
		Size      string
		Modified  string `xml:"LastModifiedTime"`
	}
	var in struct {
		XMLName xml.Name `xml:"Delete"`
		Quiet   bool
		Object  several[chosen]
	}
	if err := q.document(&in); err != nil {
		return err
	}
	if len(in.Object) == 0 || len(in.Object) > maxDeletes {
		return refuse("MalformedXML", "The XML you provided was not well-formed or did not validate against our published schema: give 1 to %d objects", maxDeletes)
	}
	type (
		gone struct {
			Key                   string
			VersionID             string `xml:"VersionId,omitempty"`
			DeleteMarker          bool   `xml:",omitempty"`
			DeleteMarkerVersionID string `xml:"DeleteMarkerVersionId,omitempty"`
		}
		left struct {
			Key       string
			VersionID string `xml:"VersionId,omitempty"`
			Code      string
			Message   string
		}
	)
	var out struct {
		XMLName xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ DeleteResult"`
		Deleted []gone
		Error   []left
	}
	for _, one := range in.Object {
		h := http.Header{}
		for name, v := range map[string]string{"If-Match": one.ETag, "X-Amz-If-Match-Size": one.Size, "X-Amz-If-Match-Last-Modified-Time": one.Modified} {
			if v != "" {
				h.Set(name, v)
			}
		}
		id := ""
		if one.VersionID != nil {
			id = *one.VersionID
		}
		r, err := q.remove(one.Key, id, one.VersionID != nil && id != "", h)
		if err != nil {
			e := asAPI(err)
			out.Error = append(out.Error, left{one.Key, id, e.Code, e.Message})
			continue
		}
		if in.Quiet {
			continue
		}
		g := gone{Key: one.Key, VersionID: id, DeleteMarker: r.marker}
		if r.marker {
			g.DeleteMarkerVersionID = r.version
		}
		out.Deleted = append(out.Deleted, g)
	}
	if err := q.durable(); err != nil {
		return err
	}
	return q.xml(http.StatusOK, out)
}
