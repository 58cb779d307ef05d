package s3migrate

import (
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

// checkSameBucket refuses a bucket that has nothing in common with the one that was imported from this address. Following
// it would delete all objects of that one. The creation date alone does not tell, since AWS changes it with some settings.
func (b *bucketCopy) checkSameBucket(ctx context.Context) error {
	const maxProbes = 32
	was, is := b.state.Created, b.from.created
	if b.state.Settings[sourceRecord] != b.to.source || was.IsZero() || is.IsZero() || was.Equal(is) {
		return nil
	}
	page, err := b.to.page(ctx, "after", "")
	if err != nil {
		return err
	}
	probes := 0
	for i := 0; i < len(page.Keys); i += 1 + len(page.Keys)/maxProbes {
		key := page.Keys[i]
		for _, v := range slices.Backward(key.Versions) {
			if !v.Imported || v.Marker || v.Folder {
				continue
			}
			h, err := b.from.peek(ctx, string(key.Name), v.ID)
			if transient(err) {
				return err
			}
			if probes++; h != nil && etagOf(h) == v.ETag && !modifiedOtherwise(h, v.Modified) {
				return nil
			}
			break
		}
	}
	if b.replaces = probes > 0; b.replaces && !b.run.o.Overwrite && (!b.run.o.Delete || len(b.run.o.Buckets) == 0) {
		return fmt.Errorf("this is another bucket of this name than the one that was copied from this address, so the copy in Strake "+
			"may be the only one: it is kept; to replace it, use s3://%s --delete", b.from.name)
	}
	return nil
}

// modifiedOtherwise reports whether the Last-Modified of h is not t. Another server may have the same content.
func modifiedOtherwise(h http.Header, t time.Time) bool {
	modified, err := http.ParseTime(h.Get("Last-Modified"))
	return err == nil && modified.Sub(t).Abs() > time.Second
}

// noSiblings is the siblingRecord of a source's only bucket. Releases up to 0.30.0 wrote no such record.
const noSiblings = "-"

// maxSiblings limits a siblingRecord.
const maxSiblings = 16

// siblings returns the fingerprints of some other buckets of the source, by which a later run recognizes it.
func (r *Run) siblings(of string) string {
	list := []string{noSiblings}
	for _, name := range slices.Sorted(maps.Keys(r.listed)) {
		if name != of && len(list) <= maxSiblings {
			list = append(list, r.bucketFingerprint(name))
		}
	}
	return strings.Join(list, " ")
}

func (r *Run) bucketFingerprint(name string) string {
	return fingerprint(fmt.Append(nil, name, " ", r.listed[name].Unix()))[:8]
}

// hasSibling reports whether the source still has one of the buckets in a record of siblings, or there is no record.
func (r *Run) hasSibling(record string) bool {
	known := strings.Fields(record)
	for name := range r.listed {
		if slices.Contains(known, r.bucketFingerprint(name)) {
			return true
		}
	}
	return record == ""
}

// isOfAnotherServer reports whether an imported bucket that the source lacks has evidently come from elsewhere: the source has
// none of its siblings, but an older bucket that would have been one. In doubt the bucket counts as deleted, which closes it.
func (b *bucketCopy) isOfAnotherServer() bool {
	record := b.state.Settings[siblingRecord]
	mayLackSome := len(strings.Fields(record)) > maxSiblings || b.state.Created.IsZero() // zero: the key could not list buckets
	if mayLackSome || b.run.hasSibling(record) {
		return false
	}
	for _, created := range b.run.listed {
		if !created.IsZero() && (created.Before(b.state.Created) || created.Before(b.copiedUpTo())) {
			return true
		}
	}
	return false
}

// SharesAddress reports whether target has buckets from another server at the source's address. What the source lacks
// may then be that server's, and not deleted.
func (r *Run) SharesAddress(ctx context.Context, target Server) (bool, error) {
	to, err := r.connect(target)
	if err != nil {
		return false, err
	}
	defer to.http.CloseIdleConnections()
	var all map[string]time.Time
	if err := r.retry(ctx, func() (err error) { all, err = to.listBuckets(ctx); return err }); err != nil {
		return false, err
	}
	for name := range all {
		if _, listed := r.listed[name]; !listed {
			if b := r.findImported(ctx, name, to); b != nil && b.isOfAnotherServer() {
				return true, nil
			}
		}
	}
	return false, ctx.Err()
}

// findImported returns a bucket of the target with its state, or nil unless that is readable and names the source's address.
func (r *Run) findImported(ctx context.Context, name string, to *endpoint) *bucketCopy {
	b := r.newCopy(&sourceBucket{server: r.from, name: name}, to)
	if err := r.retry(ctx, func() error { return b.openImported(ctx) }); err != nil || !b.exists {
		return nil
	}
	return b
}
