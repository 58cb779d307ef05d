package s3

import (
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/door/s3/keyspace"
)

// expireAllVersions applies MinIO's ExpiredObjectAllVersions and DelMarkerExpiration to a key, and reports whether one
// was due. Like MinIO it skips buckets with object lock. It also skips a key that has a version under retention.
func (p *lifecyclePass) expireAllVersions(key string) (expired bool, err error) {
	q := p.request
	covers := func(r lifecycleRule) bool { return r.expiresAllVersions() && strings.HasPrefix(key, r.Prefix) }
	if q.bucket.settings.Lock != nil || !slices.ContainsFunc(p.rules, covers) {
		return false, nil
	}
	list, err := q.keys().Versions(q.ctx, key)
	if err != nil || len(list) == 0 || !p.allVersionsDue(list[0]) {
		return false, err
	}
	for _, o := range list {
		if o.Record.IsDeleteMarker {
			continue
		}
		r, err := q.retentionOf(o)
		if keyspace.LostRace(err) {
			return false, nil
		}
		if err != nil || r.Hold || r.Until.After(p.now) {
			return false, err
		}
	}
	return true, p.deleteOldestFirst(list)
}

// allVersionsDue reports whether a rule deletes the key whose newest version is top. Only top has to match the filter.
func (p *lifecyclePass) allVersionsDue(top *keyspace.Object) bool {
	if top.HiddenVersion != nil { // a mount removed the file at an unknown time
		return false
	}
	since := writtenAt(top)
	return slices.ContainsFunc(p.rules, func(r lifecycleRule) bool {
		if top.Record.IsDeleteMarker { // which has neither a size nor tags
			return !r.Disabled && strings.HasPrefix(top.Key, r.Prefix) && p.isDue(since, r.DeletedAfterDays)
		}
		return p.isDue(since, r.ExpireAllDays) && r.appliesTo(top.Key, &top.Attr, &top.Record)
	})
}

// writtenAt is becameCurrent, except that an imported version keeps the age that it had at its source.
func writtenAt(o *keyspace.Object) time.Time {
	if r := &o.Record; r.OriginHash != "" && r.CurrentSince.IsZero() && (r.IsDeleteMarker || r.Describes(&o.Attr)) {
		return o.Attr.Mtime
	}
	return becameCurrent(o)
}

// deleteOldestFirst deletes the versions of a key, which list has newest first. In this order no old version becomes
// current, even after a crash. It stops once a client has written or undeleted the key, or a version is locked.
func (p *lifecyclePass) deleteOldestFirst(list []*keyspace.Object) error {
	q, top := p.request, list[0]
	for _, o := range slices.Backward(list) {
		now, err := q.keys().Newest(q.ctx, top.Key)
		if err != nil || now == nil || now.ID != top.ID || !now.Attr.Mtime.Equal(top.Attr.Mtime) {
			return err
		}
		if _, err = q.deleteKey(o.Key, o.ID, true, ifUnchanged(o)); isLockedOrChanged(err) {
			return nil
		} else if err != nil {
			return err
		}
	}
	return nil
}
