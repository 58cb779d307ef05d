package s3migrate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/s3import"
)

// Notes in the state of a bucket, beside those on its settings.
const (
	sourceNote = "source" // the source of the last run
	keyNote    = "key"    // the mark of its access key
	madeNote   = "made"   // not empty: a run has made the bucket
)

func (b *bucketCopy) keyMark() string { return mark([]byte(b.run.o.Source.AccessKey)) }

// claim notes that the bucket follows this source. What another source has brought counts as Strake's own from then on.
// The date tells the same bucket under another address from another bucket.
func (b *bucketCopy) claim(ctx context.Context) error {
	if other := b.state.Settings[sourceNote]; other != "" && other != b.to.source && !b.state.Created.Equal(b.from.created) {
		b.noteOnce("it has the objects and settings of another bucket of this name, from " + other + ": those stay, and apply to what is copied now")
		b.state.Settings = nil
	}
	if b.state.Settings == nil {
		b.state.Settings = map[string]string{}
	}
	b.state.Created, b.state.Copying = b.from.created, true
	b.state.Settings[sourceNote], b.state.Settings[keyNote] = b.to.source, b.keyMark()
	return b.saveState(ctx)
}

// Check returns the source's error for a bucket that was named, unless the source has it or an earlier run brought it,
// and fsapi.Invalid if the source is the target. It changes nothing.
func (r *Run) Check(ctx context.Context, target Server) error {
	to, err := r.connect(target)
	if err != nil {
		return err
	}
	defer to.http.CloseIdleConnections()
	if r.from.isSameAs(ctx, to) {
		return fsapi.Errorf(fsapi.Invalid, "the source is this Strake itself: name the server that has the buckets")
	}
	for _, name := range slices.Sorted(maps.Keys(r.missing)) {
		b := r.newCopy(&sourceBucket{from: r.from, name: name}, to)
		if err := r.retry(ctx, func() error { return b.openBrought(ctx) }); err != nil || !b.exists {
			return fmt.Errorf("bucket %s: %w", name, cmp.Or(err, r.missing[name]))
		}
	}
	return nil
}

// retireDeleted deals with the buckets that earlier runs brought and the source no longer has.
func (r *Run) retireDeleted(ctx context.Context, to *endpoint) error {
	names := slices.Sorted(maps.Keys(r.missing))
	if len(r.o.Buckets) == 0 {
		err := r.retry(ctx, func() error {
			all, err := to.listBuckets(ctx)
			for _, b := range r.buckets {
				delete(all, b.name)
			}
			names = slices.Sorted(maps.Keys(all))
			return err
		})
		if err != nil {
			return err
		}
	}
	for _, name := range names {
		b := r.newCopy(&sourceBucket{from: r.from, name: name}, to)
		err := r.retry(ctx, func() error { return b.openBrought(ctx) })
		if err == nil && b.exists {
			err = b.retire(ctx)
		} else if other := b.state.Settings[sourceNote]; err == nil && other != "" {
			b.find(OnlyInStrake, "", "it came from %s, and stays as it is: if that is this source, which no longer lists it, run the command with that address", other)
		}
		if err := b.conclude(ctx, err); err != nil {
			return err
		}
	}
	return nil
}

// openBrought is open for a bucket that came from this source. It leaves exists false for any other.
func (b *bucketCopy) openBrought(ctx context.Context) error {
	p, err := b.to.page(ctx, "key", "-")
	if refusalOf(err).Code == noSuchBucket {
		return nil
	}
	b.state, b.exists = p.State, p.State.Settings[sourceNote] == b.to.source
	if err == nil && p.State.Settings[sourceNote] == "" && !p.State.Created.IsZero() { // before 0.14.0 only versions named their source
		p, err = b.to.page(ctx, "after", "")
		b.exists = slices.ContainsFunc(p.Keys, func(k s3import.Key) bool { return slices.ContainsFunc(k.Versions, isImported) })
	}
	return err
}

// retire closes a bucket that the source does not list, and with Options.Delete removes what was brought.
func (b *bucketCopy) retire(ctx context.Context) error {
	sameKey := b.state.Settings[keyNote] == b.keyMark()
	switch err := b.run.retry(ctx, func() error { return b.from.probe(ctx) }); {
	case err == nil:
		b.find(Differs, "", "the source has it but does not list it, so it was not compared: name it as s3://%s", b.from.name)
		return nil
	case refusalOf(err).status == http.StatusForbidden && !sameKey: // at Garage, each application has a key for its buckets
		b.find(Differs, "", "it was not compared: an earlier run brought it, and this access key may not read it")
		return nil
	case refusalOf(err).Code != noSuchBucket:
		return fmt.Errorf("the source no longer lists it, and does not confirm that it was deleted: %w", err)
	}
	b.from.deleted = true
	closed := ""
	if b.brought("policy") {
		closed = " Its policy no longer allows anything."
		if err := b.run.retry(ctx, func() error { return b.withdraw(ctx, "policy") }); err != nil || b.run.o.DryRun {
			closed = ""
			if err := b.conclude(ctx, err); err != nil {
				return err
			}
		}
	}
	if !b.run.o.Delete {
		b.find(DeletedAtSource, "", "the bucket was deleted at the source, and stays in Strake.%s --delete moves its objects to the trash", closed)
		return nil
	}
	if len(b.run.buckets)+len(b.run.o.Buckets) == 0 {
		b.fail("", fmt.Errorf("the source has no bucket at all, so the copy in Strake may be the only one: it is kept; to delete it, name it as s3://%s", b.from.name))
		return nil
	}
	if len(b.run.o.Buckets) == 0 && !sameKey && b.state.Settings[keyNote] != "" {
		b.fail("", fmt.Errorf("it was copied with another access key, and may be of another tenant or server at this address: it is kept; to delete it, name it as s3://%s", b.from.name))
		return nil
	}
	if err := b.copyKeys(ctx); err != nil || b.incomplete.Load() {
		return err
	}
	return b.run.retry(ctx, func() error { return b.removeBucket(ctx) })
}

// removeBucket deletes a bucket that a run has made and is empty. Any other loses the settings that were brought.
func (b *bucketCopy) removeBucket(ctx context.Context) error {
	if b.stale.Load() {
		b.find(DeletedAtSource, "", "the bucket was deleted at the source, and stays in Strake for the versions named above")
		return nil
	}
	if b.would("delete", "", "") {
		return nil
	}
	if b.state.Settings[madeNote] != "" {
		_, _, err := b.to.to.fetch(ctx, call{method: http.MethodDelete, bucket: b.to.name})
		if code := refusalOf(err).Code; err == nil || code == noSuchBucket {
			b.note("", "the bucket was deleted at the source, and now in Strake")
			return nil
		} else if code != "BucketNotEmpty" {
			return err
		}
	}
	var errs []error
	for _, name := range carriedSettings() {
		if b.brought(name) {
			errs = append(errs, b.withdraw(ctx, name))
		}
	}
	if b.run.o.Quotas != nil && b.broughtQuota() != 0 {
		errs = append(errs, b.carryQuota(ctx, 0))
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	b.find(OnlyInStrake, "", "the bucket was deleted at the source; it stays in Strake without what the migration brought")
	b.state = s3import.State{}
	return b.saveState(ctx)
}
