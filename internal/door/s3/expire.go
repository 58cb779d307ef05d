package s3

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/age"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/s3/keyspace"
)

const lifecycleInterval = time.Hour

// RunLifecycles applies the lifecycle rules of all buckets every hour, until ctx ends. It logs failures, and the
// next pass retries them. Days end at midnight UTC, so it applies a rule that only counts days once a day, and
// again when the bucket's rules have changed or a pass was incomplete.
func (d *Door) RunLifecycles(ctx context.Context) {
	var done map[string]dailyPass
	for {
		done = applyLifecycles(ctx, d, done)
		if clock.Sleep(ctx, d.opts.Clock, lifecycleInterval) != nil {
			return
		}
	}
}

// dailyPass identifies a complete pass over a bucket.
type dailyPass struct {
	day      time.Time // midnight UTC
	root     fsapi.Ino
	settings bucketSettings
}

// applyLifecycles makes one pass over all buckets. done has each bucket's last complete pass; if that was today
// and had the same settings, the rules that count days are skipped. It returns done for the next call.
func applyLifecycles(ctx context.Context, d *Door, done map[string]dailyPass) map[string]dailyPass {
	complete := map[string]dailyPass{}
	q := &request{Door: d, ctx: ctx, r: &http.Request{Header: http.Header{}, URL: &url.URL{}}, user: iam.Nobody(), cred: d.serverCred}
	names, remote, err := q.bucketNames()
	for _, name := range names {
		if err != nil {
			break
		}
		if a := remote[name]; a != nil && !a.mayHaveLifecycle() {
			continue
		}
		if q.bucket, err = q.openBucket(q.ctx, name); err != nil || len(q.bucket.settings.Lifecycle) == 0 {
			err = nil // removed meanwhile, or without a lifecycle
			continue
		}
		if q.bucket.settings.Import.Copying {
			d.opts.Log.Warn("s3: the lifecycle of a bucket waits until strake migrate has finished: run that again if it was interrupted",
				"bucket", name)
			continue
		}
		q.bucketName = name
		for i := range q.bucket.settings.Lifecycle {
			if r := &q.bucket.settings.Lifecycle[i]; !r.Disabled && r.hasInvalidDate() {
				d.opts.Log.Warn("s3: the date of a lifecycle rule is ignored, because it is not a midnight UTC after 1970: "+
					"put the lifecycle configuration again with such a date", "bucket", name, "rule", r.ID)
			}
		}
		ages := d.opts.Ages.Or(d.opts.Clock)()
		e := &lifecyclePass{request: q, rules: q.bucket.settings.Lifecycle, ages: ages, now: ages.Earliest()}
		pass := dailyPass{e.now.UTC().Truncate(24 * time.Hour), q.bucket.root.Ino, q.bucket.settings}
		dailyDone := reflect.DeepEqual(pass, done[name])
		if xerr := errors.Join(e.applyToKeys(dailyDone), e.abortOldUploads(dailyDone)); xerr != nil && ctx.Err() == nil {
			d.opts.Log.Warn("s3: the lifecycle of a bucket was applied only in part", "bucket", name, "err", xerr)
		} else if !e.postponed {
			complete[name] = pass
		}
	}
	if err != nil && ctx.Err() == nil {
		d.opts.Log.Warn("s3: cannot apply bucket lifecycles", "err", err)
	}
	return complete
}

// lifecyclePass applies a bucket's lifecycle rules once. It never deletes a version that is locked or was rewritten
// after the rules were evaluated.
type lifecyclePass struct {
	// request is synthetic: it has the bucket and the server's credentials, but no client.
	request   *request
	rules     []lifecycleRule
	ages      age.Reading
	now       time.Time // ages.Earliest
	postponed bool      // an action was due, and may succeed later
}

// applyToKeys walks the prefixes of the rules that can act on a key. If dailyDone is set, it skips
// the rules that only count days.
func (p *lifecyclePass) applyToKeys(dailyDone bool) (err error) {
	var prefixes []string
	for i := range p.rules {
		if r := &p.rules[i]; r.actsAtAnyHour(p.now) || !dailyDone && r.countsDays() {
			prefixes = append(prefixes, r.Prefix)
		}
	}
	slices.Sort(prefixes)
	for len(prefixes) > 0 {
		outer := prefixes[0]
		prefixes = slices.DeleteFunc(prefixes, func(inner string) bool { return strings.HasPrefix(inner, outer) })
		err = errors.Join(err, p.applyBelow(outer))
	}
	return err
}

// actsAtAnyHour reports whether the rule can act on a key as soon as that has changed.
func (r *lifecycleRule) actsAtAnyHour(now time.Time) bool {
	passed := func(date time.Time) bool { return validDate(date) && !now.Before(date) }
	return !r.Disabled && (passed(r.ExpireDate) || r.ExpireDeleteMarkers || r.NoncurrentDays == 0 && r.NoncurrentKeep != 0 ||
		slices.ContainsFunc(r.Transitions, func(t transition) bool { return passed(t.Date) }))
}

// countsDays reports whether the rule acts on versions of some age.
func (r *lifecycleRule) countsDays() bool {
	return !r.Disabled && (cmp.Or(r.currentDays(), r.NoncurrentDays, r.DeletedAfterDays, len(r.NoncurrentTransitions)) != 0 ||
		slices.ContainsFunc(r.Transitions, func(t transition) bool { return t.Date.IsZero() }))
}

// applyBelow applies all rules to the keys with a prefix.
func (p *lifecyclePass) applyBelow(prefix string) error {
	versioned := p.request.bucket.settings.Versioning != ""
	w := p.request.newKeyIterator(keyspace.ListOptions{Prefix: prefix, Versions: versioned})
	defer w.Close()
	for p.request.ctx.Err() == nil {
		k, ok, err := w.Next()
		if err != nil || !ok {
			return err
		}
		if err := p.applyToKey(&k, versioned && !k.Record.IsFolder); err != nil {
			return err
		}
	}
	return nil
}

// applyToKey applies the rules to all versions of a key. hasVersions is false for a folder object, and without versioning.
func (p *lifecyclePass) applyToKey(k *keyspace.Entry, hasVersions bool) error {
	if hasVersions {
		if expired, err := p.expireAllVersions(k.Key); expired || err != nil {
			return err
		}
	}
	if !k.OnlyNoncurrent {
		if err := p.applyToCurrent(k.Current(), hasVersions); err != nil {
			return err
		}
	}
	if !hasVersions || !slices.ContainsFunc(p.rules, func(r lifecycleRule) bool { return r.actsOnHistory(k) }) {
		return nil
	}
	return p.applyToNoncurrent(k.Key)
}

// actsOnHistory reports whether the rule may act on a noncurrent version or delete marker of a key.
func (r *lifecycleRule) actsOnHistory(k *keyspace.Entry) bool {
	onMarker := k.OnlyNoncurrent && (r.ExpireDeleteMarkers || r.currentDays() != 0)
	onVersions := cmp.Or(r.NoncurrentDays, r.NoncurrentKeep, len(r.NoncurrentTransitions)) != 0
	return !r.Disabled && strings.HasPrefix(k.Key, r.Prefix) && (onMarker || onVersions)
}

// isDue reports whether days have passed after since, rounded up to midnight. It is false if days is 0. Time that
// only the wall clock shows does not count, so that a clock jump deletes nothing (promise D29).
func (p *lifecyclePass) isDue(since time.Time, days int) bool {
	unseen := max(0, p.ages.Wall.Sub(since)-p.ages.Since(since))
	return days != 0 && !p.ages.Wall.Before(dueDate(since.Add(unseen), days))
}

// applyToCurrent expires or transitions the current version of a key if a rule is due.
func (p *lifecyclePass) applyToCurrent(k *keyspace.Object, hasVersions bool) error {
	for i := range p.rules {
		r := &p.rules[i]
		byAge := p.isDue(k.Attr.Mtime, r.ExpireDays)
		withAllVersions := !hasVersions && p.isDue(writtenAt(k), r.ExpireAllDays)
		byDate := validDate(r.ExpireDate) && !p.now.Before(r.ExpireDate)
		expired := byAge || withAllVersions || byDate
		if !expired || !r.appliesTo(k.Key, &k.Attr, &k.Record) {
			continue
		}
		return p.deleteIfUnchanged(k, "")
	}
	return p.transitionCurrent(k)
}

// deleteIfUnchanged deletes the key of o, or its version id, unless o has changed or is locked.
func (p *lifecyclePass) deleteIfUnchanged(o *keyspace.Object, id string) error {
	_, err := p.request.deleteKey(o.Key, id, id != "", ifUnchanged(o))
	if isLockedOrChanged(err) {
		return nil
	}
	return err
}

func isLockedOrChanged(err error) bool {
	return err != nil && (errors.Is(err, fsapi.Immutable) || toAPIError(err).Code == "PreconditionFailed")
}

// applyToNoncurrent expires or transitions the noncurrent versions of a key, and removes a delete marker that is its
// only version.
func (p *lifecyclePass) applyToNoncurrent(key string) error {
	list, err := p.request.keys().Versions(p.request.ctx, key)
	if err != nil || len(list) == 0 {
		return err
	}
	alone := len(list) == 1
	since := time.Time{} // when the next version in list became noncurrent
	newer := -1          // number of newer noncurrent versions; a delete marker at the top is not one
	if !list[0].Noncurrent {
		since, newer, list = becameCurrent(list[0]), 0, list[1:]
	}
	for _, o := range list {
		if p.isExpired(o, newer, since, alone) {
			err = p.deleteIfUnchanged(o, o.ID)
		} else {
			err = p.transitionNoncurrent(o, newer, since)
		}
		if err != nil {
			return err
		}
		since = becameCurrent(o)
		newer++
	}
	return nil
}

// becameCurrent returns a time no earlier than when o replaced its predecessor. The mtime is not enough, because
// programs on a mount can set it back.
func becameCurrent(o *keyspace.Object) time.Time {
	times := []time.Time{o.Attr.Mtime, o.Attr.Btime, o.Record.CurrentSince}
	if !o.Record.IsDeleteMarker && !o.Record.Describes(&o.Attr) { // it may be an old file that was renamed to the key
		times = append(times, o.Attr.Ctime)
	}
	return slices.MaxFunc(times, time.Time.Compare)
}

// isExpired reports whether a rule deletes o. newer counts the newer noncurrent versions. since is when o became
// noncurrent, or zero for a current delete marker. alone means that the key has no other version.
func (p *lifecyclePass) isExpired(o *keyspace.Object, newer int, since time.Time, alone bool) bool {
	counted := false // an earlier rule says how many versions to keep
	for i := range p.rules {
		r := &p.rules[i]
		if !r.appliesTo(o.Key, &o.Attr, &o.Record) {
			continue
		}
		if o.Record.IsDeleteMarker && alone && (r.ExpireDeleteMarkers || p.isDue(o.Attr.Mtime, r.currentDays())) {
			return true
		}
		// A number without days is MinIO's rule. Up to early 2025 MinIO followed only the first number that applies.
		due := p.isDue(since, r.NoncurrentDays) || r.NoncurrentDays == 0 && r.NoncurrentKeep != 0 && !counted
		if due && !since.IsZero() && newer >= r.NoncurrentKeep {
			return true
		}
		counted = counted || r.NoncurrentKeep != 0
	}
	return false
}

// abortOldUploads applies AbortIncompleteMultipartUpload, unless an earlier pass has done so today.
func (p *lifecyclePass) abortOldUploads(dailyDone bool) error {
	if dailyDone || !slices.ContainsFunc(p.rules, func(r lifecycleRule) bool { return !r.Disabled && r.AbortDays != 0 }) {
		return nil
	}
	list, err := p.request.activeUploads("")
	if err != nil {
		return err
	}
	for _, s := range list {
		if err := p.request.ctx.Err(); err != nil {
			return err
		}
		err = errors.Join(err, p.abortIfDue(s))
	}
	return err
}

// abortIfDue aborts an upload if a rule says so. It reads the upload only if that is old enough.
func (p *lifecyclePass) abortIfDue(s keyspace.UploadSummary) error {
	oldEnough := func(r lifecycleRule) bool {
		return strings.HasPrefix(s.Key, r.Prefix) && p.isDue(s.Created, r.AbortDays)
	}
	if !slices.ContainsFunc(p.rules, oldEnough) {
		return nil
	}
	done, err := p.request.lockUpload(s.ID)
	if err != nil {
		return err
	}
	defer done()
	u, err := loadUpload(p.request, s.ID)
	if errors.Is(err, keyspace.ErrNoSuchUpload) {
		return nil
	}
	if err != nil {
		return err
	}
	for i := range p.rules {
		if r := &p.rules[i]; p.isDue(u.dir.Created, r.AbortDays) && r.appliesTo(u.Key, &fsapi.Attr{}, &u.Record.Record) {
			return p.request.dropUpload(u)
		}
	}
	return nil
}
