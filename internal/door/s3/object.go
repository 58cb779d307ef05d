package s3

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/door/s3/ssec"
	"github.com/strakefs/strake/internal/vfs"
)

// object is one version of a key, as of the time it was looked up.
type object struct {
	keyLocation
	attr fsapi.Attr
	rec  record
	// encrypted is set by unlock for an SSE-C object.
	encrypted   *ssec.Object
	content     vfs.File   // set by open
	seen        vfs.Xattrs // by the lookup of its name, until load has used it
	dir         fsapi.Ino  // of its name
	file        string     // its name there
	path        string     // from the volume's root
	historyName string     // as which version it is kept; "": it is the present one

	id          string  // its version, where that is not what its name or record says
	retiredName string  // of the present one, in a bucket with versions: its name when another replaces it
	implicit    bool    // it is a delete marker that has no file: the key was removed through another door
	hides       *object // of an implicit marker: the version below it
}

func errNoSuchKey(key string) error {
	return apiErrorf("NoSuchKey", "The specified key does not exist: %s", key)
}

// findCurrent looks for the present version of a key: NoSuchKey. Permissions on the way are those
// of POSIX. It looks again where another file or directory takes the place of one on the way.
func (q *request) findCurrent(key string) (o *object, err error) {
	for range maxTries {
		if o, err = q.findOnce(key); !isStale(err) {
			break
		}
	}
	return o, err
}

func (q *request) findOnce(key string) (*object, error) {
	defer q.ahead.End()
	p, err := locateKey(key)
	if err != nil {
		return nil, err
	}
	dir, err := q.walkTo(&p)
	if err != nil {
		return nil, err
	}
	o, _, err := q.findIn(dir, p)
	return o, err
}

// findIn is findOnce in the directory of a place. free reports that nothing has the name there.
func (q *request) findIn(dir fsapi.Attr, p keyLocation) (o *object, free bool, err error) {
	o = &object{keyLocation: p, dir: dir.Ino, file: p.name, path: q.b.filePath(&p)}
	o.attr, o.seen, err = vfs.LookupXattrs(q.ctx, q.b.fs, q.cred, dir.Ino, p.name, objectXattr)
	free = errors.Is(err, fsapi.NotExist)
	if o, err = q.looked(o, dir, err); err == nil && q.b.settings.Versioning != "" {
		err = q.identify(o)
	}
	return o, free, err
}

// looked makes an object of what the lookup of its name has found, or failed with.
func (q *request) looked(o *object, dir fsapi.Attr, err error) (*object, error) {
	p, key := &o.keyLocation, o.key
	switch {
	case errors.Is(err, fsapi.NotExist) && p.isFolder():
		return q.folder(o, dir)
	case errors.Is(err, fsapi.NotExist):
		return nil, errNoSuchKey(key)
	case err != nil:
		return nil, err
	case o.attr.Type == fsapi.TypeDirectory: // there are keys below
		o.dir, o.file, o.path = o.attr.Ino, selfName, o.path+"/"+selfName
		o.attr, err = q.b.fs.Lookup(q.ctx, q.cred, o.dir, selfName)
		if errors.Is(err, fsapi.NotExist) && p.isFolder() {
			return q.folder(o, dir)
		}
		if errors.Is(err, fsapi.NotExist) {
			return nil, errNoSuchKey(key)
		}
		if err != nil {
			return nil, err
		}
	}
	if o.attr.Type != fsapi.TypeRegular {
		return nil, errNoSuchKey(key)
	}
	return o, q.loadRecord(o)
}

// folder is the object that a directory with a record is.
func (q *request) folder(o *object, dir fsapi.Attr) (*object, error) {
	o.attr, o.path, o.file = dir, q.b.dirPath(&o.keyLocation), ""
	if err := q.loadRecord(o); err != nil {
		return nil, err
	}
	if !o.rec.Folder {
		return nil, errNoSuchKey(o.key)
	}
	o.attr.Size = 0
	return o, nil
}

// loadRecord reads the record of an object. Where it speaks of other content than the attributes,
// the object may have been replaced in its place after they were read.
func (q *request) loadRecord(o *object) error {
	for range maxTries {
		v, err := o.seen.Get(q.ctx, q.b.fs, q.root, o.attr.Ino, objectXattr)
		o.seen = vfs.Xattrs{}
		if err != nil && !errors.Is(err, fsapi.NoAttr) {
			return err
		}
		if o.rec = readRecord(v); o.rec.stamp == 0 || o.rec.describes(&o.attr) {
			return nil
		}
		now, err := o.attrAgain(q)
		if err != nil || now.Change <= o.attr.Change {
			return err
		}
		if o.attr = now; o.rec.describes(&now) && o.rec.stamp >= now.Ctime.UnixNano() { // else its tags may have changed, too
			return nil
		}
	}
	return nil
}

// attrAgain reads the attributes once more. If the record is newer than they are, a cache or an unfinished
// transaction may give the old ones again. An open with vfs.OpenScan passes the first and waits for the second.
func (o *object) attrAgain(q *request) (fsapi.Attr, error) {
	if o.attr.Type != fsapi.TypeRegular || o.rec.stamp <= o.attr.Ctime.UnixNano() {
		return q.b.fs.Getattr(q.ctx, o.attr.Ino)
	}
	f, a, err := httpdoor.OpenContent(q.ctx, q.b.fs, q.root, o.attr.Ino, vfs.OpenRead|vfs.OpenScan)
	if err != nil {
		return a, err
	}
	return a, f.Close()
}

// walkTo finds the directory of a place: NoSuchKey.
func (q *request) walkTo(p *keyLocation) (fsapi.Attr, error) {
	at := q.b.root
	for _, name := range p.dirs {
		next, err := q.b.fs.Lookup(q.ctx, q.cred, at.Ino, name)
		if errors.Is(err, fsapi.NotExist) || err == nil && next.Type != fsapi.TypeDirectory {
			return at, errNoSuchKey(p.key)
		}
		if err != nil {
			return at, err
		}
		at = next
	}
	return at, nil
}

// findAuthorized returns the requested version if action is allowed on it. action is the name for the current version.
func (q *request) findAuthorized(action string) (*object, error) {
	if q.query.Has("versionId") {
		action = versionAction(action)
	}
	o, err := q.findRequested()
	if err != nil && !isMissing(err) {
		return nil, err
	}
	var tags map[string][]string
	granted := false
	if o != nil {
		tags, granted = existingTags(o.rec.Tags), q.b.rules.ObjectGrants(q.user, action, o.rec.Grants)
	}
	if err != nil { // only users who may list learn that a key is missing
		if q.authorizeWith("s3:ListBucket", "", map[string][]string{"s3:prefix": {q.key}}, false) != nil {
			return nil, apiErrorf("AccessDenied", "Access Denied")
		}
		return nil, err
	}
	return o, q.authorizeWith(action, q.key, tags, granted)
}

// isMissing reports whether err means that a key or version does not exist or is a delete marker.
func isMissing(err error) bool {
	var why *apiError
	return errors.As(err, &why) && slices.Contains([]string{"NoSuchKey", "NoSuchVersion", "MethodNotAllowed"}, why.Code)
}

// findRequested returns the version named by versionId, or else the current one.
func (q *request) findRequested() (*object, error) {
	if !q.query.Has("versionId") {
		o, err := q.findCurrent(q.key)
		if err != nil && isMissing(err) && q.b.settings.Versioning != "" {
			return nil, q.withDeleteMarker(err)
		}
		return o, err
	}
	return q.findVersion(q.key, q.query.Get("versionId"))
}

// versionAction returns the variant of action for requests with a versionId.
func versionAction(action string) string {
	switch action {
	case "s3:GetObject", "s3:DeleteObject":
		return action + "Version"
	case "s3:GetObjectAcl", "s3:PutObjectAcl", "s3:GetObjectTagging", "s3:PutObjectTagging", "s3:DeleteObjectTagging", "s3:GetObjectAttributes":
		return strings.Replace(action, "Object", "ObjectVersion", 1)
	}
	return action
}

// updateRecord changes the record of the requested object. If the object changed concurrently, it looks it up,
// authorizes action again and retries.
func (q *request) updateRecord(o *object, action string, change func(*record)) error {
	for try := 0; ; try++ {
		err := q.updateRecordOnce(o, change)
		if err == nil || !lostRace(err) || try == maxTries {
			return err
		}
		latest, err := q.findAuthorized(action)
		if err != nil {
			return err
		}
		*o = *latest
	}
}

// updateRecordOnce changes and syncs the record of o. It fails if o changed after its lookup.
func (q *request) updateRecordOnce(o *object, change func(*record)) error {
	change(&o.rec)
	if err := q.saveRecord(q.cred, o); err != nil {
		return err
	}
	return q.syncBucket()
}

// saveRecord stores the record of an object for the content that it spoke of before, unless the
// object was changed since it was looked at.
func (q *request) saveRecord(c *fsapi.Cred, o *object) error {
	text, err := o.rec.encode()
	if err != nil {
		return err
	}
	value := append([]byte(itoa(cmp.Or(o.rec.stamp, noContent))+" "), text...)
	attrs, err := q.b.fs.Batch(q.ctx, c, []vfs.Op{{Kind: vfs.OpXattr, Path: o.path, To: objectXattr, Data: value, IfIno: o.attr.Ino, IfChange: o.attr.Change}})
	if err == nil {
		o.attr.Change = attrs[0].Change
	}
	return err
}
