package s3

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// tendEvery is between two looks for what the lifecycles of buckets delete.
const tendEvery = time.Hour

// Tend carries out the lifecycles of all buckets, now and then, until ctx ends.
func (d *Door) Tend(ctx context.Context) {
	for {
		d.Expire(ctx)
		if clock.Sleep(ctx, d.o.Clock, tendEvery) != nil {
			return
		}
	}
}

// Expire carries out the lifecycles of all buckets once. What fails is logged, and tried again
// the next time.
func (d *Door) Expire(ctx context.Context) {
	q := &request{Door: d, ctx: ctx, r: &http.Request{Header: http.Header{}, URL: &url.URL{}}, who: iam.Nobody(), cred: d.root}
	names, away, err := q.bucketNames()
	for _, name := range names {
		if err != nil {
			break
		}
		if a := away[name]; a != nil && !a.lives() {
			continue
		}
		if q.b, err = q.openBucket(name); err != nil || len(q.b.settings.Life) == 0 {
			err = nil // removed meanwhile, or without a lifecycle
			continue
		}
		if q.b.settings.Import.Copying {
			d.o.Log.Warn("s3: the lifecycle of a bucket waits until strake migrate has finished: run that again if it was interrupted", "bucket", name)
			continue
		}
		q.bucketName = name
		for i := range q.b.settings.Life {
			if r := &q.b.settings.Life[i]; !r.Off && r.invalidDate() {
				d.o.Log.Warn("s3: the date of a lifecycle rule is ignored, because it is not a midnight UTC after 1970: put the lifecycle configuration again with such a date", "bucket", name, "rule", r.ID)
			}
		}
		e := &expiry{q: q, rules: q.b.settings.Life, now: d.o.Clock.Now()}
		if xerr := errors.Join(e.keys(), e.uploads()); xerr != nil && ctx.Err() == nil {
			d.o.Log.Warn("s3: the lifecycle of a bucket was not carried out whole", "bucket", name, "err", xerr)
		}
	}
	if err != nil && ctx.Err() == nil {
		d.o.Log.Warn("s3: the lifecycles of buckets were not carried out", "err", err)
	}
}

// expiry is one pass through a bucket.
type expiry struct {
	q     *request
	rules []lifeRule
	now   time.Time
}

func (e *expiry) keys() error {
	w := e.q.newWalk(&walk{versions: e.q.b.settings.Versioning != ""})
	defer w.close()
	last := ""
	for e.q.ctx.Err() == nil {
		k, ok, err := w.next()
		if err != nil || !ok {
			return err
		}
		if !k.past {
			if err := e.present(&k); err != nil {
				return err
			}
		}
		if w.versions && k.key != last && !k.rec.Folder {
			if err := e.versions(k.key); err != nil {
				return err
			}
		}
		last = k.key
	}
	return nil
}

// present deletes or moves the present version of a key, if a rule says so.
func (e *expiry) present(k *entry) error {
	for i := range e.rules {
		r := &e.rules[i]
		old := r.Days != 0 && !e.now.Before(day(k.attr.Mtime, r.Days)) || validDate(r.Date) && !e.now.Before(r.Date)
		if !old || !r.about(k.key, &k.attr, &k.rec) {
			continue
		}
		return e.end(k.key, "", &k.attr, &k.rec)
	}
	return e.movePresent(k)
}

// end deletes what a rule is about, unless it was written anew since it was looked at, or is
// locked.
func (e *expiry) end(key, id string, a *fsapi.Attr, rec *record) error {
	h := http.Header{"If-Match": {rec.etag(a)}}
	if !rec.Folder { // its time is that of a directory
		h.Set("X-Amz-If-Match-Last-Modified-Time", httpTime(a.Mtime))
	}
	_, err := e.q.erase(key, id, id != "", h)
	if err == nil || errors.Is(err, fsapi.Immutable) || asAPI(err).Code == "PreconditionFailed" {
		return nil
	}
	return err
}

// versions deletes or moves versions that are not the present one, and deletes a marker that is alone.
func (e *expiry) versions(key string) error {
	p, err := placeOf(key)
	if err != nil {
		return err
	}
	var list []*object
	since := time.Time{} // when the version that is looked at was replaced
	now, err := e.q.find(key)
	if err == nil {
		since = now.arrived()
	} else if !isMissing(err) {
		return err
	}
	if err := e.q.noncurrent(&p, now == nil, func(o *object) bool { list = append(list, o); return true }); err != nil {
		return err
	}
	newer := 0 // of those that are not the present version
	if now == nil {
		newer = -1 // the marker is
	}
	for _, o := range list {
		if e.goes(o, newer, since, now == nil && len(list) == 1) {
			err = e.end(key, o.version(), &o.attr, &o.rec)
		} else {
			err = e.movePast(o, newer, since)
		}
		if err != nil {
			return err
		}
		since = o.arrived()
		newer++
	}
	return nil
}

// arrived is when a version replaced the one before it, or later. The modification time
// alone does not say so: programs on a mount set it back.
func (o *object) arrived() time.Time {
	times := []time.Time{o.attr.Mtime, o.attr.Btime, o.rec.Arrived}
	if !o.rec.Deleted && !o.rec.speaksOf(&o.attr) { // it may be an old file that was renamed to the key
		times = append(times, o.attr.Ctime)
	}
	return slices.MaxFunc(times, time.Time.Compare)
}

// goes reports whether a rule deletes a version. newer is how many there are that were
// replaced after it; since is when it was replaced, zero for the newest of a deleted key;
// alone: there is no other version.
func (e *expiry) goes(o *object, newer int, since time.Time, alone bool) bool {
	for i := range e.rules {
		r := &e.rules[i]
		if !r.about(o.key, &o.attr, &o.rec) {
			continue
		}
		if o.rec.Deleted && alone && (r.Markers || r.Days != 0 && !e.now.Before(day(o.attr.Mtime, r.Days))) {
			return true
		}
		if r.OldDays != 0 && !since.IsZero() && newer >= r.OldKeep && !e.now.Before(day(since, r.OldDays)) {
			return true
		}
	}
	return false
}

// uploads ends those that began long ago.
func (e *expiry) uploads() error {
	list, err := e.q.uploads()
	if err != nil {
		return err
	}
	for _, u := range list {
		for i := range e.rules {
			r := &e.rules[i]
			if r.Uploads != 0 && !e.now.Before(day(u.dir.Btime, r.Uploads)) && r.about(u.Key, &fsapi.Attr{}, &u.Record) {
				done, terr := e.q.endOf(u.id)
				if terr != nil {
					return terr
				}
				err = errors.Join(err, e.q.dropUpload(u))
				done()
				break
			}
		}
	}
	return err
}
