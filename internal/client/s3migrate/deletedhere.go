package s3migrate

import (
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
