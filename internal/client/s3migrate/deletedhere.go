package s3migrate

import (
	"context"
	"slices"
	"time"
)

// A version that a client deletes in Strake leaves no trace. So each bucket records up to which date it has had all
// versions of the source. That is evidence and no proof: a multipart upload or a replica can appear with an older date.

// recordProgress is called after all keys have been visited by a run that began at start. The newest listed date
// makes up for a source whose clock is behind.
func (b *bucketCopy) recordProgress(start time.Time) {
	upTo := b.newest
	if start.Before(upTo) {
		upTo = start
	}
	if !b.missed.Load() && upTo.After(b.copiedUpTo()) {
		b.state.Settings[copiedRecord] = upTo.UTC().Format(time.RFC3339Nano)
	}
}

func (b *bucketCopy) copiedUpTo() time.Time {
	t, _ := time.Parse(time.RFC3339Nano, b.state.Settings[copiedRecord]) // zero if there is no record
	return t
}

// withoutDeleted finds the versions that were probably deleted in Strake, and leaves them out if Options.KeepDeleted
// says so. Only the first attempt looks for them, since it may itself remove versions to copy them again.
func (k *keyCopy) withoutDeleted(source []version) []version {
	if k.deleted == nil {
		k.deleted = map[string]bool{}
		upTo, inTarget := k.copiedUpTo(), map[string]bool{}
		for _, t := range k.target {
			inTarget[t.ID] = true
		}
		for _, v := range source {
			if !inTarget[v.ID] && !upTo.IsZero() && !v.Modified.After(upTo) && !slices.Contains(k.unreadable, v.ID) {
				k.deleted[v.ID] = true
			}
		}
		k.keepsDeleted = len(k.deleted) > 0 && k.run.o.KeepDeleted != nil && k.run.o.KeepDeleted()
		for _, v := range source {
			if k.keepsDeleted && k.deleted[v.ID] {
				k.report(Differs, k.key, "version %s is older than the last run, so it was probably deleted in Strake: it is not copied", v.ID)
			}
		}
	}
	return slices.DeleteFunc(source, func(v version) bool { return k.keepsDeleted && k.deleted[v.ID] })
}

// A deleted bucket takes its record along. So after a run that has brought all buckets, each records the creation date of
// the newest. If the last one is deleted too, the next run is like the first.

// recordWhole is called with the buckets of a run that has left none out by mistake.
func (r *Run) recordWhole(ctx context.Context, copies []*bucketCopy) error {
	var newest time.Time
	for _, created := range r.listed {
		if created.After(newest) {
			newest = created
		}
	}
	record := newest.UTC().Format(time.RFC3339Nano)
	for _, b := range copies {
		if b.state.Settings[wholeRecord] == record {
			continue
		}
		b.state.Settings[wholeRecord] = record
		if err := b.handleError(ctx, r.retry(ctx, func() error { return b.saveState(ctx) })); err != nil {
			return err
		}
	}
	return nil
}

// deletedBuckets returns the buckets of the run that were probably deleted in Strake.
func (r *Run) deletedBuckets(ctx context.Context, to *endpoint) (map[string]bool, error) {
	var has map[string]time.Time
	if err := r.retry(ctx, func() (err error) { has, err = to.listBuckets(ctx); return err }); err != nil {
		return nil, err
	}
	lacking := slices.DeleteFunc(slices.Clone(r.buckets), func(b *sourceBucket) bool { _, ok := has[b.name]; return ok || b.created.IsZero() })
	deleted := map[string]bool{}
	for name := range has {
		created, listed := r.listed[name]
		if !listed || len(deleted) == len(lacking) {
			continue
		}
		b := r.findImported(ctx, name, to)
		if b == nil || !b.state.Created.Equal(created) || b.state.Settings[keyRecord] != b.keyFingerprint() {
			continue
		}
		upTo, _ := time.Parse(time.RFC3339Nano, b.state.Settings[wholeRecord]) // zero if there is no record
		for _, from := range lacking {
			if !from.created.After(upTo) {
				deleted[from.name] = true
			}
		}
	}
	return deleted, nil
}

// staysDeleted reports a bucket that was probably deleted in Strake, and whether Options.KeepDeleted leaves it out.
func (b *bucketCopy) staysDeleted() bool {
	const cause = "the bucket is older than the last run, so it was probably deleted in Strake: "
	if b.run.o.KeepDeleted != nil && b.run.o.KeepDeleted() {
		b.report(Differs, "", cause+"it is not copied")
		return true
	}
	b.note("", cause+"it is copied again, which --update prevents")
	return false
}
