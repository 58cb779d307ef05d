package s3migrate

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"
)

// Imported versions are labelled with the source's address, but one address can lead to several servers in turn, as a
// tunnel does. S3 has no identity of a server, so a run looks for something that it has seen there before.

// identify finds out which of the imported buckets have come from this server, and names it. A server that has nothing in
// common with any of them counts as another, so that what it lacks does not count as deleted.
func (r *Run) identify(ctx context.Context, to *endpoint) error {
	var all map[string]time.Time
	if err := r.retry(ctx, func() (err error) { all, err = to.listBuckets(ctx); return err }); err != nil {
		return err
	}
	r.knownAs = map[string]bool{}
	for name := range all {
		b := r.newCopy(&sourceBucket{server: r.from, name: name, created: r.listed[name]}, to)
		err := r.retry(ctx, func() error {
			if err := b.openImported(ctx); err != nil || !b.exists || r.knownAs[b.server()] {
				return err
			}
			same, err := b.isOfThisServer(ctx)
			if same {
				r.knownAs[b.server()] = true
			}
			return err
		})
		if transient(err) || ctx.Err() != nil { // other errors are reported for their bucket later
			return cmp.Or(ctx.Err(), err)
		}
	}
	r.server = r.newServerName()
	if len(r.knownAs) > 0 {
		r.server = slices.Min(slices.Collect(maps.Keys(r.knownAs)))
	}
	return nil
}

// newServerName names a server by its address and its oldest bucket. A run that ends before it has recorded the name thus
// leaves the same one to the next.
func (r *Run) newServerName() string {
	if len(r.buckets) == 0 {
		return r.Source()
	}
	names := slices.Sorted(maps.Keys(r.listed))
	if len(names) == 0 {
		names = []string{r.buckets[0].name}
	}
	oldest := slices.MinFunc(names, func(a, b string) int { return r.listed[a].Compare(r.listed[b]) })
	return r.Source() + "#" + r.bucketFingerprint(oldest)
}

// Server names the source, and tells it from other servers at its address. Call Check first.
func (r *Run) Server() string { return r.server }

// server returns the Run.Server that an imported bucket has come from. For releases up to 0.30.0, that was the address.
func (b *bucketCopy) server() string { return cmp.Or(b.state.Settings[serverRecord], b.to.source) }

// isOfThisServer reports whether an imported bucket has left a trace at the source.
func (b *bucketCopy) isOfThisServer(ctx context.Context) (bool, error) {
	r, sameKey := b.run, b.state.Settings[keyRecord] == b.keyFingerprint()
	_, listed := r.listed[b.from.name]
	switch {
	case r.hasSibling(b.state.Settings[siblingRecord]), !b.from.created.IsZero() && b.from.created.Equal(b.state.Created):
		return true, nil
	case listed || slices.ContainsFunc(r.buckets, func(s *sourceBucket) bool { return s.name == b.from.name }):
		shared, probes, err := b.sharesVersion(ctx)
		return shared || probes == 0 && sameKey && b.from.created.IsZero(), err // zero: the key cannot list buckets
	}
	return sameKey && len(r.listed)+len(r.buckets) == 0, nil // its last bucket was deleted: nobody migrates an empty server
}

// checkSameBucket refuses a bucket that has nothing in common with the one that was imported from this address. Following
// it would delete all objects of that one, and its policy. The creation date alone does not tell, since AWS changes it with
// some settings.
func (b *bucketCopy) checkSameBucket(ctx context.Context) error {
	was, is := b.state.Created, b.from.created
	ofAnother := !b.run.knownAs[b.server()]
	if b.state.Settings[sourceRecord] != b.to.source || !ofAnother && (was.IsZero() || is.IsZero() || was.Equal(is)) {
		return nil
	}
	shared, probes, err := b.sharesVersion(ctx)
	if shared || err != nil {
		return err
	}
	b.replaces = probes > 0 || ofAnother && b.imported("policy")
	if b.replaces && !b.run.o.Overwrite && (!b.run.o.Delete || len(b.run.o.Buckets) == 0) {
		return fmt.Errorf("this is another bucket of this name than the one that was copied from this address, so the copy in Strake "+
			"may be the only one: it is kept; to replace it, use s3://%s --delete", b.from.name)
	}
	return nil
}

// sharesVersion looks at the source for some of the imported versions, until it finds one. probes is how many it has tried.
func (b *bucketCopy) sharesVersion(ctx context.Context) (shared bool, probes int, err error) {
	const maxProbes = 32
	page, err := b.to.page(ctx, "after", "")
	if err != nil {
		return false, 0, err
	}
	for i := 0; i < len(page.Keys); i += 1 + len(page.Keys)/maxProbes {
		key := page.Keys[i]
		for _, v := range slices.Backward(key.Versions) {
			if !v.Imported || v.Marker || v.Folder {
				continue
			}
			h, err := b.from.peek(ctx, string(key.Name), v.ID)
			if transient(err) {
				return false, probes, err
			}
			if probes++; h != nil && etagOf(h) == v.ETag && !modifiedOtherwise(h, v.Modified) {
				return true, probes, nil
			}
			break
		}
	}
	return false, probes, nil
}

// modifiedOtherwise reports whether the Last-Modified of h is not t. Another server may have the same content.
func modifiedOtherwise(h http.Header, t time.Time) bool {
	modified, err := http.ParseTime(h.Get("Last-Modified"))
	return err == nil && modified.Sub(t).Abs() > time.Second
}

// maxSiblings limits a siblingRecord.
const maxSiblings = 16

// siblings returns the fingerprints of some other buckets of the source, by which a later run recognizes it.
func (r *Run) siblings(of string) string {
	var list []string
	for _, name := range slices.Sorted(maps.Keys(r.listed)) {
		if name != of && len(list) < maxSiblings {
			list = append(list, r.bucketFingerprint(name))
		}
	}
	return strings.Join(list, " ")
}

func (r *Run) bucketFingerprint(name string) string {
	return fingerprint(fmt.Append(nil, name, " ", r.listed[name].Unix()))[:8]
}

// hasSibling reports whether the source still has one of the buckets in a record of siblings.
func (r *Run) hasSibling(record string) bool {
	known := strings.Fields(record)
	for name := range r.listed {
		if slices.Contains(known, r.bucketFingerprint(name)) {
			return true
		}
	}
	return false
}

// findImported returns a bucket of the target with its state, or nil unless that is readable and names the source's address.
func (r *Run) findImported(ctx context.Context, name string, to *endpoint) *bucketCopy {
	b := r.newCopy(&sourceBucket{server: r.from, name: name}, to)
	if err := r.retry(ctx, func() error { return b.openImported(ctx) }); err != nil || !b.exists {
		return nil
	}
	return b
}
