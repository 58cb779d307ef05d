package s3

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/door/s3/keyspace"
	"github.com/strakefs/strake/internal/transport/wire/s3import"
	"github.com/strakefs/strake/internal/transport/wire/sigv4"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// importer applies one s3import.Change for strake migrate. New versions go through putObject or putDeleteMarker, which take their
// id, date, ETag and lock from the importer. Without Overwrite, an import never replaces what a client wrote.
type importer struct {
	*s3import.Change
	lock    policy.Retained
	content *importedContent // nil unless the change adds an object
}

// authorizeImport admits administrators only: an import sets dates and ids, and skips default retention.
func authorizeImport(q *request) error {
	if !(&access.Grant{User: q.user}).Administers() {
		return apiErrorf("AccessDenied", "Only an administrator imports objects, as that sets their dates and version ids")
	}
	return nil
}

// importChange serves a POST of an s3import.Change.
func importChange(q *request) error {
	if err := authorizeImport(q); err != nil {
		return err
	}
	if q.sig == nil || q.sig.Payload != sigv4.UnsignedPayload {
		return apiErrorf("InvalidArgument", "An import is signed with %s", sigv4.UnsignedPayload)
	}
	done := limitReadTime(http.NewResponseController(q.w))
	c, err := s3import.ReadChange(q.r.Body, q.r.Header.Get(s3import.Header))
	done()
	if err != nil {
		return apiErrorf("InvalidArgument", "The import is not understood: %v", err)
	}
	m := &importer{Change: c}
	if m.lock, err = importedLock(q, c.Version.Lock); err != nil {
		return err
	}
	unlock, err := q.locks.LockContext(q.ctx, "import/"+q.bucket.name+"/"+q.key)
	if err != nil {
		return err
	}
	defer unlock()
	switch {
	case c.Action == s3import.Add && !c.Version.Marker:
		return m.addObject(q)
	case c.Action == s3import.Add:
		err = m.addMarker(q)
	case c.Action == s3import.Update:
		err = m.update(q)
	default:
		err = m.remove(q)
	}
	if err == nil {
		err = q.syncBucket()
	}
	if err != nil {
		return err
	}
	return q.replyEmpty(http.StatusOK)
}

// importedLock validates an imported object lock. Its date may be in the past.
func importedLock(q *request, l s3import.Lock) (policy.Retained, error) {
	r := policy.Retained{Mode: policy.RetentionMode(strings.ToLower(l.Mode)), Until: l.Until, Hold: l.Hold}
	if l.Mode == "" && !l.Hold {
		return policy.Retained{}, nil
	}
	if q.bucket.settings.Lock == nil {
		return r, apiErrorf("InvalidRequest", "Bucket is missing Object Lock Configuration")
	}
	return policy.ParseRetained(r.String())
}

func (i *importer) addObject(q *request) (err error) {
	if tag := i.Version.ETag; tag == "" || len(tag) > 128 || sigv4.Escape(tag, false) != tag { // listings do not escape it
		return apiErrorf("InvalidArgument", "The entity tag %q cannot be stored", tag)
	}
	t, err := i.resolveTarget(q)
	if err != nil {
		return err
	}
	if t.Current == nil { // the precondition fails the commit if a client writes the key after checkOrder
		q.r.Header.Set("If-None-Match", "*")
	} else {
		q.r.Header.Set("If-Match", "*")
	}
	if i.content, err = newImportedContent(q.r, i.Change); err != nil {
		return err
	}
	return q.putObject()
}

func (i *importer) addMarker(q *request) error {
	if q.bucket.settings.Versioning == "" {
		return apiErrorf("InvalidBucketState", "The bucket has no versioning, and so no delete markers")
	}
	t, err := i.resolveTarget(q)
	if err != nil {
		return err
	}
	q.r.Header.Set("If-Match", "*") // as in addObject
	_, err = q.putDeleteMarker(t, q.r.Header)
	return err
}

// resolveTarget validates the new version, finds its target and marks the request as an import.
func (i *importer) resolveTarget(q *request) (*keyspace.Target, error) {
	if err := q.authorize("s3:PutObject", q.key); err != nil {
		return nil, err
	}
	if id := i.Version.ID; !objectmeta.ImportableID(id) {
		return nil, apiErrorf("InvalidArgument", "The version id %q cannot be stored", id)
	}
	if year := i.Version.Modified.Year(); year < 1970 || year > 2200 {
		return nil, apiErrorf("InvalidArgument", "The date %s cannot be stored", i.Version.Modified)
	}
	q.importer = i
	t, err := q.keys().Resolve(q.ctx, q.key)
	if err != nil {
		return nil, err
	}
	return t, i.checkOrder(q, t)
}

// checkOrder checks that the version may become the newest of t. It also sets the request's view of versioning to the
// state in which the source wrote it: suspended for a null version, otherwise enabled.
func (i *importer) checkOrder(q *request, t *keyspace.Target) error {
	id, s := i.Version.ID, &q.bucket.settings
	switch {
	case s.Versioning == "" && id != objectmeta.NullVersion:
		return apiErrorf("InvalidBucketState", "The bucket has no versioning, and so no version ids")
	case s.Versioning == "":
	case id == objectmeta.NullVersion:
		s.Versioning = "Suspended"
	default:
		s.Versioning = "Enabled"
	}
	newest, existing, err := newestAndNamed(q, t, id)
	switch {
	case err != nil:
		return err
	case newest != i.After:
		return errPrecondition(fmt.Sprintf("the newest version is %q, not %q", newest, i.After))
	case t.CurrentIsFolder() && (id != objectmeta.NullVersion || i.Version.Marker):
		return errPrecondition("the key is a folder, which keeps no versions")
	case existing == nil:
		return nil
	case id != objectmeta.NullVersion:
		return errPrecondition("the key has version " + id + " already")
	}
	return i.checkReplaceable(existing)
}

// newestAndNamed returns the id of t's newest version and the version with the given id. Either may be zero.
func newestAndNamed(q *request, t *keyspace.Target, id string) (newest string, named *keyspace.Object, err error) {
	top, versioned := t.Current, q.bucket.settings.Versioning != ""
	if versioned {
		err = q.keys().EachVersion(q.ctx, t.Key, t.Current, func(o *keyspace.Object) bool { top = o; return false })
	}
	switch {
	case err != nil || top == nil:
		return "", nil, err
	case top.ID == id:
		named = top
	case versioned:
		if named, err = q.keys().FindVersion(q.ctx, t.Key, id); keyspace.IsMissing(err) {
			err = nil
		}
	}
	return top.ID, named, err
}

// checkReplaceable protects versions that clients wrote.
func (i *importer) checkReplaceable(o *keyspace.Object) error {
	if i.Overwrite || importedFrom(o, i.Source) {
		return nil
	}
	return errPrecondition("version " + o.ID + " was not imported from this source")
}

// store is request.storeBytes for an import.
func (i *importer) store(q *request, t *keyspace.Target, rec *record, data []byte) (fsapi.Attr, error) {
	plain := len(data) == 0 && i.Version.ID == objectmeta.NullVersion && i.lock == policy.Retained{}
	if !i.Version.Folder || !plain || !t.IsFolder() || t.Current != nil && !t.Current.Record.IsFolder {
		return q.commit(t, rec, keyspace.NewVersion{Data: data})
	}
	rec.IsFolder = true
	if err := i.completeRecord(q, t, rec); err != nil {
		return fsapi.Attr{}, err
	}
	return q.putFolder(t, rec)
}

// completeRecord completes the record of an object that is about to be committed.
func (i *importer) completeRecord(q *request, t *keyspace.Target, rec *record) error {
	if rec.sseKey != nil {
		return apiErrorf("InvalidRequest", "An import takes no customer-provided key")
	}
	if err := i.checkOrder(q, t); err != nil {
		return err
	}
	i.content.fillRecord(rec)
	i.assignVersion(t, &rec.Record)
	return nil
}

// assignVersion sets the id and origin in rec.
func (i *importer) assignVersion(t *keyspace.Target, rec *objectmeta.Record) {
	v := &i.Version
	rec.SetVersion(objectmeta.NameForID(v.Modified, t.NewestVersionName, v.ID))
	rec.OriginHash, rec.OriginTagsHash = originOf(i.Source, t.Key, v.ID, v.Modified, rec), hashTags(rec.Tags)
}

// findVersion returns the version to change, provided that it still has the expected ETag.
func (i *importer) findVersion(q *request) (*keyspace.Object, error) {
	o, err := q.keys().FindVersion(q.ctx, q.key, i.Version.ID)
	if err == nil && !o.Record.IsDeleteMarker && o.ETag() != i.Version.ETag {
		err = errPrecondition("the version has other content")
	}
	return o, err
}

// update sets the tags of a version, and extends its lock.
func (i *importer) update(q *request) error {
	tags, err := tagsOfHeader(i.Version.Tags, true)
	if err != nil {
		return err
	}
	done, err := q.locks.LockContext(q.ctx, versionsLock(q.bucket.name, q.key))
	if err != nil {
		return err
	}
	defer done()
	o, err := i.findVersion(q)
	if err == nil && encodeTags(tags) != encodeTags(o.Record.Tags) {
		err = i.retag(q, o, tags)
	}
	if err != nil || i.lock == (policy.Retained{}) {
		return err
	}
	return i.extendLock(q, o)
}

func (i *importer) retag(q *request, o *keyspace.Object, tags []objectmeta.Tag) error {
	if err := q.authorize("s3:PutObjectVersionTagging", q.key); err != nil {
		return err
	}
	if !i.Overwrite && (!importedFrom(o, i.Source) || retagged(o)) {
		return errPrecondition("the tags were set by a client")
	}
	return q.tryUpdateRecord(o, func(r *objectmeta.Record) { r.Tags, r.OriginTagsHash = tags, hashTags(tags) })
}

// extendLock never releases a legal hold. The file system refuses a shorter retention (same rules at every door, D19).
func (i *importer) extendLock(q *request, o *keyspace.Object) error {
	old, err := q.retentionOf(o)
	if err != nil {
		return err
	}
	if err := q.authorize("s3:PutObjectRetention", q.key); err != nil {
		return err
	}
	r := i.lock
	if r.Mode == "" {
		r = old
		r.SameEnd = r.Mode != ""
	}
	r.Hold = old.Hold || i.lock.Hold
	return q.opts.SetRetention(q.ctx, q.bucket.volume, o.Attr.Ino, r, policy.Override{})
}

// remove deletes a version, unless it is locked.
func (i *importer) remove(q *request) error {
	o, err := i.findVersion(q)
	if isMissing(err) {
		return nil
	}
	if err == nil {
		err = i.checkReplaceable(o)
	}
	if err != nil {
		return err
	}
	q.r.Header.Del("X-Amz-Bypass-Governance-Retention")
	_, err = q.authorizeAndDelete(q.key, i.Version.ID, !o.Record.IsFolder, ifUnchanged(o))
	return err
}

// originOf returns the hash that marks a version as imported. Records survive copies, renames and writes through other
// doors, so the hash covers the key, id and date.
func originOf(source, key, id string, modified time.Time, rec *objectmeta.Record) string {
	if rec.IsFolder {
		modified = time.Unix(0, 0)
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %d", source, key, id, modified.UnixNano()))
	return fmt.Sprintf("%x", sum[:8])
}

func hashTags(list []objectmeta.Tag) string {
	if len(list) == 0 {
		return ""
	}
	sum := sha256.Sum256([]byte(encodeTags(list)))
	return fmt.Sprintf("%x", sum[:4])
}

func encodeTags(list []objectmeta.Tag) string {
	values := url.Values{}
	for _, t := range list {
		values.Set(t.Key, t.Value)
	}
	return values.Encode()
}

// importedFrom reports whether a version is still what an import from a source stored.
func importedFrom(o *keyspace.Object, source string) bool {
	return o.Record.OriginHash != "" && o.Record.Describes(&o.Attr) &&
		o.Record.OriginHash == originOf(source, o.Key, o.ID, o.Attr.Mtime, &o.Record)
}

// retagged reports whether the tags of an imported version were changed by a client.
func retagged(o *keyspace.Object) bool { return o.Record.OriginTagsHash != hashTags(o.Record.Tags) }
