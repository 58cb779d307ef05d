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

// Entries of s3import.State.Settings that describe the migration itself instead of a bucket setting.
const (
	sourceRecord  = "source"   // the source of the last run
	keyRecord     = "key"      // the fingerprint of that run's access key
	createdRecord = "made"     // set if a run created the bucket
	copiedRecord  = "copied"   // see recordProgress
	serverRecord  = "server"   // see Run.Server
	siblingRecord = "siblings" // see Run.siblings
	wholeRecord   = "whole"    // see Run.recordWhole
)

func (b *bucketCopy) keyFingerprint() string { return fingerprint([]byte(b.run.o.Source.AccessKey)) }

// bindToSource records that the bucket is being copied from this source. Anything imported from another source
// then counts as written in Strake. The creation date distinguishes the same bucket at a new address from
// another bucket.
func (b *bucketCopy) bindToSource(ctx context.Context) error {
	if other := b.state.Settings[sourceRecord]; other != "" && other != b.to.source && !b.state.Created.Equal(b.from.created) {
		b.noteOnce("it has the objects and settings of another bucket of this name, from " + other + ": those stay, " +
			"and apply to what is copied now")
		b.state.Settings = nil
	}
	if b.state.Settings == nil {
		b.state.Settings = map[string]string{}
	}
	if b.replaces {
		delete(b.state.Settings, copiedRecord)
	}
	if b.replaces || b.state.Settings[keyRecord] != b.keyFingerprint() { // another key may see other buckets
		delete(b.state.Settings, wholeRecord)
	}
	b.state.Settings[serverRecord], b.state.Settings[siblingRecord] = b.run.server, b.run.siblings(b.from.name)
	b.state.Created, b.state.Copying = b.from.created, true
	b.state.Settings[sourceRecord], b.state.Settings[keyRecord] = b.to.source, b.keyFingerprint()
	return b.saveState(ctx)
}

// Check validates a run without changing anything. It returns fsapi.Invalid if the source is the target itself,
// and the source's error if a bucket of Options.Buckets neither exists there nor was imported earlier.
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
		b := r.newCopy(&sourceBucket{server: r.from, name: name}, to)
		if err := r.retry(ctx, func() error { return b.openImported(ctx) }); err != nil || !b.exists {
			return fmt.Errorf("bucket %s: %w", name, cmp.Or(err, r.missing[name]))
		}
	}
	if r.server != "" {
		return nil
	}
	return r.identify(ctx, to)
}

// retireDeleted retires the imported buckets that the source no longer lists.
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
		b := r.newCopy(&sourceBucket{server: r.from, name: name}, to)
		err := r.retry(ctx, func() error { return b.openImported(ctx) })
		if err == nil && b.exists {
			err = b.retire(ctx)
		} else if other := b.state.Settings[sourceRecord]; err == nil && other != "" {
			b.report(OnlyInStrake, "", "it came from %s, and stays as it is: if that is this source, which no longer lists it, "+
				"run the command with that address", other)
		}
		if err := b.handleError(ctx, err); err != nil {
			return err
		}
	}
	return nil
}

// openImported loads the import state of a bucket, and sets exists only if it came from this source. It creates
// nothing.
func (b *bucketCopy) openImported(ctx context.Context) error {
	p, err := b.to.page(ctx, "key", "-")
	if responseOf(err).Code == noSuchBucket {
		return nil
	}
	b.state, b.exists = p.State, p.State.Settings[sourceRecord] == b.to.source
	if err == nil && p.State.Settings[sourceRecord] == "" && !p.State.Created.IsZero() { // before 0.14.0 only versions named their source
		p, err = b.to.page(ctx, "after", "")
		b.exists = slices.ContainsFunc(p.Keys, func(k s3import.Key) bool { return slices.ContainsFunc(k.Versions, isImported) })
	}
	return err
}

// retire handles an imported bucket that the source does not list. Only if the source confirms the deletion does
// it revoke the access that the imported policy grants and, with Options.Delete, remove the imported objects. If
// the source might be the wrong server or tenant, the user must name the bucket for either.
func (b *bucketCopy) retire(ctx context.Context) error {
	sameKey := b.state.Settings[keyRecord] == b.keyFingerprint()
	inDoubt := len(b.run.o.Buckets) == 0 && !b.run.knownAs[b.server()]
	switch err := b.run.retry(ctx, func() error { return b.from.probe(ctx) }); {
	case err == nil:
		b.report(Differs, "", "the source has it but does not list it, so it was not compared: name it as s3://%s", b.from.name)
		return nil
	case responseOf(err).status == http.StatusForbidden && !sameKey: // at Garage, each application has a key for its buckets
		b.report(Differs, "", "it was not compared: an earlier run brought it, and this access key may not read it")
		return nil
	case responseOf(err).Code != noSuchBucket:
		return fmt.Errorf("the source no longer lists it, and does not confirm that it was deleted: %w", err)
	case inDoubt && !b.run.o.Delete:
		b.report(OnlyInStrake, "", "it seems to come from another server at this address, so it stays, and so does its policy: "+
			"if this source has deleted it, name it as s3://%s", b.from.name)
		return nil
	}
	b.from.deleted = true
	closed := ""
	if b.imported("policy") && !inDoubt {
		closed = " Its policy no longer allows anything."
		if err := b.run.retry(ctx, func() error { return b.withdraw(ctx, "policy") }); err != nil || b.run.o.DryRun {
			closed = ""
			if err := b.handleError(ctx, err); err != nil {
				return err
			}
		}
	}
	if !b.run.o.Delete {
		b.report(DeletedAtSource, "",
			"the bucket was deleted at the source, and stays in Strake.%s --delete moves its objects to the trash", closed)
		return nil
	}
	if len(b.run.buckets)+len(b.run.o.Buckets) == 0 {
		b.fail("", fmt.Errorf("the source has no bucket at all, so the copy in Strake may be the only one: it is kept; to delete it, "+
			"name it as s3://%s", b.from.name))
		return nil
	}
	if len(b.run.o.Buckets) == 0 && !sameKey && b.state.Settings[keyRecord] != "" {
		b.fail("", fmt.Errorf("it was copied with another access key, and may be of another tenant or server at this address: "+
			"it is kept; to delete it, name it as s3://%s", b.from.name))
		return nil
	}
	if inDoubt {
		b.fail("", fmt.Errorf("the source has none of the buckets that it had then, and may be another server at this address: "+
			"it is kept; to delete it, name it as s3://%s", b.from.name))
		return nil
	}
	if err := b.copyKeys(ctx); err != nil || b.incomplete.Load() {
		return err
	}
	return b.run.retry(ctx, func() error { return b.removeBucket(ctx) })
}

// removeBucket deletes the target bucket if a run created it and it is empty. Otherwise it withdraws the
// imported settings.
func (b *bucketCopy) removeBucket(ctx context.Context) error {
	if b.stale.Load() {
		b.report(DeletedAtSource, "", "the bucket was deleted at the source, and stays in Strake for the versions named above")
		return nil
	}
	if b.skipForDryRun("delete", "", "") {
		return nil
	}
	if b.state.Settings[createdRecord] != "" {
		_, _, err := b.to.server.fetch(ctx, call{method: http.MethodDelete, bucket: b.to.name})
		if code := responseOf(err).Code; err == nil || code == noSuchBucket {
			b.note("", "the bucket was deleted at the source, and now in Strake")
			return nil
		} else if code != "BucketNotEmpty" {
			return err
		}
	}
	var errs []error
	for _, name := range copiedSettings() {
		if b.imported(name) {
			errs = append(errs, b.withdraw(ctx, name))
		}
	}
	if b.run.o.Quotas != nil && b.importedQuota() != 0 {
		errs = append(errs, b.mergeQuota(ctx, 0))
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	b.report(OnlyInStrake, "", "the bucket was deleted at the source; it stays in Strake without what the migration brought")
	b.state = s3import.State{}
	return b.saveState(ctx)
}
