package s3migrate

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/strakefs/strake/internal/transport/wire/s3import"
)

// keyCopy brings one key up to date. Its first attempt uses the versions from the bucket listings, which may be
// old. Before it removes a version or reports a conflict, it looks the key up again on both sides.
type keyCopy struct {
	*bucketCopy
	key    string
	source []version // oldest first
	target []s3import.Version
	fresh  bool // source and target come from a lookup of this key, not from the listings

	unreadable   []string        // IDs of the versions that need an SSE-C key
	eventHeld    []string        // ids of the versions with an event hold
	added        map[string]bool // IDs of the versions that any attempt has added
	deleted      map[string]bool // see withoutDeleted; nil before the first attempt
	keepsDeleted bool
}

// errNeedLookup requests another attempt, after a fresh lookup of the key.
var errNeedLookup = errors.New("the listings are not enough")

// keyRetries bounds how often a key is started again after a retryable error.
const keyRetries = 4

// do copies the key, and reports failures as findings. It returns an error only if the whole bucket must stop:
// ctx has ended, or a server is unreachable or rejects the credentials.
func (k *keyCopy) do(ctx context.Context) error {
	err := k.attempt(ctx)
	for try := 0; try < keyRetries && retryable(err) && ctx.Err() == nil; try++ {
		if transient(err) {
			k.run.pause(ctx, try)
		}
		if err = k.run.retry(ctx, func() error { return k.lookUp(ctx) }); errors.Is(err, errConnection) {
			return err
		}
		if err == nil {
			err = k.attempt(ctx)
		}
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if responseOf(err).Code == "InvalidAccessKeyId" { // expired, perhaps while the machine slept: every object would fail
		return err
	}
	for _, id := range k.unreadable {
		k.failKey(k.key, fmt.Errorf("version %s: %w", id, errUnreadable))
	}
	for _, id := range k.eventHeld {
		k.fail(k.key, fmt.Errorf("version %s: %w", id, errEventHold))
	}
	if err != nil {
		if !errors.Is(err, errConflict) {
			k.missed.Store(true)
		}
		k.failKey(k.key, err)
	}
	return nil
}

func retryable(err error) bool {
	status := responseOf(err).status
	return transient(err) || errors.Is(err, errNeedLookup) || errors.Is(err, errChanged) || responseOf(err).Code == "IncompleteBody" ||
		slices.Contains([]int{http.StatusPreconditionFailed, http.StatusNotFound, http.StatusConflict}, status)
}

func (k *keyCopy) lookUp(ctx context.Context) (err error) {
	k.fresh = true
	if k.source, err = k.from.lookUp(ctx, k.key); err == nil && k.exists {
		k.target, err = k.to.lookUp(ctx, k.key)
	}
	return err
}

func (k *keyCopy) attempt(ctx context.Context) error {
	source, err := k.readableVersions(ctx)
	if err != nil {
		return err
	}
	overwrite := k.run.o.Overwrite && len(k.unreadable) == 0 // what a client wrote may be the only copy of an unreadable version
	p, err := newPlan(k.withoutDeleted(source), k.target, overwrite)
	if !k.fresh && (err != nil || p.removes()) { // the listings differ in age, and perhaps in order
		return errNeedLookup
	}
	if err != nil {
		return err
	}
	if err := k.apply(ctx, &p); err != nil || !k.run.o.Verify || k.run.o.DryRun {
		return err
	}
	return k.verify(ctx, &p)
}

// readableVersions returns the source's versions with their headers, tags and locks. Those that use SSE-C are left
// out, or replaced by delete markers.
func (k *keyCopy) readableVersions(ctx context.Context) (list []version, err error) {
	k.unreadable, k.eventHeld = nil, nil
	for _, v := range k.source {
		if !v.Marker {
			err = k.from.describe(ctx, k.key, &v)
		}
		switch {
		case errors.Is(err, errUnreadable):
			k.unreadable, err = append(k.unreadable, v.ID), nil
			if k.needsStandIn(v.ID) {
				list = append(list, version{Version: s3import.Version{ID: v.ID, Modified: v.Modified, Marker: true}})
			}
			continue
		case err != nil:
			return nil, fmt.Errorf("version %s: %w", v.ID, err)
		}
		if v.eventHold {
			k.eventHeld = append(k.eventHeld, v.ID)
		}
		if v.header.Get("X-Amz-Missing-Meta") != "" {
			k.report(Differs, k.key, "version %s has metadata that the source cannot send as headers", v.ID)
		}
		for name, values := range metadata(v.header) {
			if !k.run.o.Verify && !utf8.ValidString(strings.Join(values, ",")) { // verify compares the two
				k.report(Differs, k.key, "version %s has %s %q, which is not UTF-8: Strake replaces the invalid bytes",
					v.ID, name, values[0])
			}
		}
		k.checkSlashes(ctx, &v)
		unversioned := len(k.source) == 1 && v.ID == nullVersion
		v.Folder = unversioned && strings.HasSuffix(k.key, "/") && v.Size == 0 && !v.Marker && v.Lock == s3import.Lock{}
		list = append(list, v)
	}
	return list, nil
}

// needsStandIn reports whether a delete marker takes the place of an unreadable version, so that Strake does not serve an
// older one as the current. A key that a client has written, as by copying it with its customer key, needs no new one.
func (k *keyCopy) needsStandIn(id string) bool {
	has := slices.ContainsFunc(k.target, func(v s3import.Version) bool { return v.ID == id && v.Marker && v.Imported })
	return k.from.versioned && (has || !slices.ContainsFunc(k.target, isForeign))
}

func (k *keyCopy) apply(ctx context.Context, p *plan) error {
	if i := slices.IndexFunc(p.displaced, isLocked); i >= 0 { // before any of them is removed
		return fmt.Errorf("version %s is locked in Strake, and would have to be copied again to get the source's history",
			p.displaced[i].ID)
	}
	for _, v := range p.displaced {
		if err := k.remove(ctx, v); err != nil {
			return err
		}
	}
	for _, v := range p.add {
		if err := k.add(ctx, &v, p.after); err != nil {
			return fmt.Errorf("version %s: %w", v.ID, err)
		}
		p.after = v.ID
	}
	var errs []error
	for _, pair := range p.kept {
		errs = append(errs, k.update(ctx, &pair))
	}
	for _, v := range p.stale {
		errs = append(errs, k.removeStale(ctx, v))
	}
	for _, v := range p.left {
		if v.Imported {
			k.keepStale(DeletedAtSource, v, "although the source does not have it, as clients have written the key since")
		} else if k.run.o.Verify {
			k.report(OnlyInStrake, k.key, "version %s was written in Strake", v.ID)
		}
	}
	return errors.Join(errs...)
}

func isLocked(v s3import.Version) bool {
	return v.Lock.Hold || v.Lock.Mode != "" && v.Lock.Until.After(time.Now())
}

func (k *keyCopy) add(ctx context.Context, v *version, after string) (err error) {
	switch {
	case k.skipForDryRun("copy", k.key, v.ID):
		k.run.Bytes.Add(v.Size)
	case v.Marker:
		err = k.to.change(ctx, k.key, s3import.Change{Action: s3import.Add, Version: v.Version, After: after}, nil, nil)
	default:
		err = k.copyObject(ctx, v, after)
	}
	if err != nil {
		return err
	}
	k.added[v.ID] = true
	if k.deleted[v.ID] {
		k.note(k.key, "version %s is older than the last run, so it was probably deleted in Strake: it is copied again, "+
			"which --update prevents", v.ID)
	}
	if v.Marker {
		k.run.Markers.Add(1)
	} else {
		k.run.Versions.Add(1)
	}
	return nil
}

// update copies changed tags and locks to a version that both sides have. It never weakens a lock, and keeps
// tags that were set in Strake unless Options.Overwrite is set.
func (k *keyCopy) update(ctx context.Context, p *versionPair) error {
	want := p.target
	want.Lock = strongerLock(p.source.Lock, p.target.Lock, time.Now())
	if l := p.source.Lock; l.Mode == compliance && want.Lock.Mode != compliance && l.Until.After(time.Now()) {
		k.failKey(k.key, fmt.Errorf("version %s is in compliance mode at the source, "+
			"and keeps its longer governance retention in Strake: end that, and run again", want.ID))
	} else if !sameLock(want.Lock, l) && isLocked(want) {
		k.note(k.key, "version %s keeps its lock in Strake, which is stronger than at the source", want.ID)
	}
	if k.run.o.Overwrite || want.Imported && !want.Retagged {
		want.Tags = p.source.Tags
	} else if want.Tags != p.source.Tags {
		k.report(Differs, k.key, "version %s keeps the tags that it has in Strake; --overwrite replaces them", want.ID)
	}
	if want.Tags == p.target.Tags && sameLock(want.Lock, p.target.Lock) {
		if !k.added[want.ID] {
			k.run.Unchanged.Add(1)
		}
		return nil
	}
	if !k.skipForDryRun("update", k.key, want.ID) {
		if err := k.to.change(ctx, k.key, s3import.Change{Action: s3import.Update, Version: want}, nil, nil); err != nil {
			return fmt.Errorf("the tags or the lock of version %s: %w", want.ID, err)
		}
	}
	k.run.Updated.Add(1)
	return nil
}

// removeStale removes a version that the source does not list, unless it is locked. For an imported version, the
// source must confirm the deletion, or have replaced it by an unreadable one.
func (k *keyCopy) removeStale(ctx context.Context, v s3import.Version) error {
	if v.Imported && !slices.Contains(k.unreadable, v.ID) {
		gone, err := k.from.gone(ctx, k.key, v.ID)
		if err != nil {
			return err
		}
		if !gone {
			k.keepStale(Differs, v, "without being compared: the source does not list it, but does not confirm that it was deleted")
			return nil
		}
	}
	if isLocked(v) {
		k.keepStale(DeletedAtSource, v, "under its lock, although the source does not have it")
		return nil
	}
	return k.remove(ctx, v)
}

func (k *keyCopy) keepStale(kind Kind, v s3import.Version, why string) {
	k.stale.Store(true)
	k.report(kind, k.key, "version %s stays in Strake %s", v.ID, why)
}

func (k *keyCopy) remove(ctx context.Context, v s3import.Version) error {
	if !k.skipForDryRun("delete", k.key, v.ID) {
		v.Lock = s3import.Lock{}
		if err := k.to.change(ctx, k.key, s3import.Change{Action: s3import.Remove, Version: v}, nil, nil); err != nil {
			return fmt.Errorf("delete version %s: %w", v.ID, err)
		}
	}
	k.run.Deleted.Add(1)
	return nil
}
