package s3migrate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/strakefs/strake/internal/transport/wire/s3import"
)

// bucketCopy brings one bucket up to date.
type bucketCopy struct {
	run  *Run
	from *sourceBucket
	to   *targetBucket

	exists        bool // Strake has the bucket; after open, false only in a dry run
	encrypted     bool
	replaces      bool // the target has the objects of another bucket at this address, which the user wants deleted
	state         s3import.State
	hasForeign    bool      // the target has objects that were not imported; known after copyKeys
	newest        time.Time // the date of the newest version that the source has listed
	shadows       shadowTracker
	directoryKeys []string // keys that the source has turned into directories; see paths.go

	incomplete     atomic.Bool // a key has failed
	missed         atomic.Bool // a version that can be copied may be missing in the target
	stale          atomic.Bool // the target keeps a version that the source does not have
	slashesChecked atomic.Bool
	noted          sync.Map // texts that reportOnce has reported
}

func (b *bucketCopy) report(kind Kind, key, format string, args ...any) {
	b.run.report(Finding{Bucket: b.from.name, Key: key, Kind: kind, Text: fmt.Sprintf(format, args...)})
}

func (b *bucketCopy) reportOnce(kind Kind, text string) {
	if _, seen := b.noted.LoadOrStore(text, true); !seen {
		b.report(kind, "", "%s", text)
	}
}

func (b *bucketCopy) note(key, format string, args ...any) { b.report(Remark, key, format, args...) }

func (b *bucketCopy) noteOnce(text string) { b.reportOnce(Remark, text) }

func (b *bucketCopy) fail(key string, err error) { b.report(NotCopied, key, "%v", err) }

func (b *bucketCopy) failKey(key string, err error) {
	b.incomplete.Store(true)
	b.fail(key, err)
}

// skipForDryRun reports whether this is a dry run, and if so announces the action.
func (b *bucketCopy) skipForDryRun(action, key, id string) bool {
	if !b.run.o.DryRun {
		return false
	}
	what := b.from.name
	if key != "" {
		what += "/" + key
	}
	if id != "" && id != nullVersion {
		what += " " + id
	}
	b.run.announce(action, what)
	return true
}

// do copies the bucket. Settings that act on objects are copied last. If the target already has them, they do no
// harm: an import never applies default retention, and State.Copying suspends the lifecycle rules.
func (b *bucketCopy) do(ctx context.Context) error {
	if err := b.run.retry(ctx, func() error { return b.prepare(ctx) }); err != nil {
		return err
	}
	b.copyUrgentSettings(ctx)
	start := time.Now()
	if err := b.copyKeys(ctx); err != nil {
		return err
	}
	b.recordProgress(start)
	if err := b.copySettings(ctx); err != nil {
		return err
	}
	b.state.Copying = false
	return b.run.retry(ctx, func() error { return b.saveState(ctx) })
}

func (b *bucketCopy) saveState(ctx context.Context) error {
	if b.run.o.DryRun {
		return nil
	}
	return b.to.putState(ctx, b.state)
}

// prepare creates the target bucket, and enables the settings that its versions need: versioning and Object
// Lock.
func (b *bucketCopy) prepare(ctx context.Context) error {
	versioning, err := readSetting(ctx, b.from.server, b.from.name, "versioning")
	if err != nil {
		return err
	}
	lock, err := readSetting(ctx, b.from.server, b.from.name, "object-lock")
	if err != nil {
		return err
	}
	status := valueOf(versioning, "Status")
	b.from.versioned = status == "Enabled" || status == "Suspended"
	b.from.locked = valueOf(lock, "ObjectLockEnabled") == "Enabled"
	if err := b.from.detectMinIO(ctx); err != nil {
		return err
	}
	b.from.fetchTags = !b.from.minio || b.run.o.Verify // other servers do not count tags in a HEAD
	if err := b.open(ctx); err != nil {
		return err
	}
	if err := b.checkSameBucket(ctx); err != nil {
		return err
	}
	if err := b.bindToSource(ctx); err != nil || !b.from.versioned {
		return err
	}
	for _, l := range leavesOf(versioning) {
		if l.name != "Status" && l.value != "Disabled" {
			b.noteOnce("versioning applies to all keys in Strake, without " + l.name + " " + l.value)
		}
	}
	err = b.mergeSetting(ctx, "versioning", versioningDocument(status))
	if errors.Is(err, errSettingConflict) { // versions can be imported in either state
		b.noteOnce(err.Error())
	} else if err != nil {
		return err
	}
	return b.enableLock(ctx)
}

func versioningDocument(status string) []byte {
	return []byte("<VersioningConfiguration><Status>" + status + "</Status></VersioningConfiguration>")
}

// open loads the import state of the target bucket, and creates the bucket if it is missing.
func (b *bucketCopy) open(ctx context.Context) error {
	p, err := b.to.page(ctx, "key", "-")
	if responseOf(err).Code == noSuchBucket {
		if b.skipForDryRun("create", "", "") {
			return nil
		}
		if _, _, err = b.to.server.fetch(ctx, call{method: http.MethodPut, bucket: b.to.name}); err == nil {
			p, err = b.to.page(ctx, "key", "-")
			p.State.Settings = map[string]string{createdRecord: "yes"}
		}
	}
	b.exists, b.encrypted, b.state = true, p.Encrypted, p.State
	return err
}

// lockWithoutRule enables object lock without a default retention.
const lockWithoutRule = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>"

func (b *bucketCopy) enableLock(ctx context.Context) error {
	if !b.from.locked || b.run.o.DryRun {
		return nil
	}
	if has, err := readSetting(ctx, b.to.server, b.to.name, "object-lock"); err != nil || has != nil {
		return err
	}
	return b.mergeSetting(ctx, "object-lock", []byte(lockWithoutRule))
}

// copyKeys brings every key up to date: first the listed keys, then those that MinIO or SeaweedFS omit from
// listings.
func (b *bucketCopy) copyKeys(ctx context.Context) error {
	if err := b.copyEach(ctx, b.eachKey); err != nil {
		return err
	}
	return b.copyEach(ctx, func(ctx context.Context, fn func(*keyCopy)) error {
		return errors.Join(b.eachHiddenKey(ctx, fn), b.eachDirectoryKey(ctx, fn))
	})
}

// copyEach copies the keys that each yields, Options.Workers at a time.
func (b *bucketCopy) copyEach(ctx context.Context, each func(context.Context, func(*keyCopy)) error) error {
	workers, ctx := errgroup.WithContext(ctx)
	workers.SetLimit(b.run.o.Workers)
	err := each(ctx, func(k *keyCopy) {
		k.added, k.fresh = map[string]bool{}, !b.exists
		for _, v := range k.source {
			if v.Modified.After(b.newest) {
				b.newest = v.Modified
			}
		}
		workers.Go(func() error { return k.do(ctx) })
	})
	if werr := workers.Wait(); werr != nil {
		return werr
	}
	return err
}

// isForeign reports whether v has content that did not come from this source.
func isForeign(v s3import.Version) bool { return !v.Imported && !v.Marker }

func isImported(v s3import.Version) bool { return v.Imported }

// eachKey merges the two sorted listings. It calls fn for each key of the source, and for each key of the target
// that has imported versions. If the source bucket is empty it fails instead, since the target may hold the only
// copy.
func (b *bucketCopy) eachKey(ctx context.Context, fn func(*keyCopy)) error {
	var s history
	var t s3import.Key
	sources, targets := b.from.list("", b.run.o.PageSize), &targetLister{bucket: b.to, end: !b.exists}
	nextSource := func() (err error) { s, err = b.nextKey(ctx, sources, s.key); return err }
	nextTarget := func() (err error) { t, err = targets.next(ctx); return err }
	err := errors.Join(nextSource(), b.run.retry(ctx, nextTarget))
	sourceEmpty := s.key == ""
	lastKey := ""
	for err == nil && ctx.Err() == nil && (s.key != "" || t.Name != nil) {
		if s.key != "" && s.key < lastKey { // SeaweedFS lists "a/x" before "a-"
			err = errors.Join(b.lateKey(ctx, s, fn), nextSource())
			continue
		}
		k := &keyCopy{bucketCopy: b, key: s.key}
		targetIsNext := s.key == "" || t.Name != nil && bytes.Compare(t.Name, []byte(s.key)) <= 0
		if targetIsNext {
			k.key, k.target = string(t.Name), t.Versions
			b.hasForeign = b.hasForeign || slices.ContainsFunc(k.target, isForeign)
			err = b.run.retry(ctx, nextTarget)
		}
		lastKey = k.key
		if k.key == s.key {
			k.source = s.versions
			b.shadows.see(s.key)
			err = errors.Join(err, nextSource())
		}
		switch {
		case k.source == nil && !slices.ContainsFunc(k.target, isImported):
			if b.run.o.Verify {
				b.report(OnlyInStrake, k.key, "only Strake has this key, and no migration from this address brought it")
			}
		case sourceEmpty && !b.run.o.Overwrite && !b.from.deleted:
			b.fail("", errors.New("the bucket is empty at the source, so the copy in Strake may be the only one: it is kept; "+
				"--overwrite deletes it"))
			return err
		default:
			fn(k)
		}
	}
	return errors.Join(err, ctx.Err())
}

// nextKey returns the source's key that follows before, or an empty key at the end. It skips the aliases that
// searchDirectories detects.
func (b *bucketCopy) nextKey(ctx context.Context, l *sourceLister, before string) (h history, err error) {
	for isAlias := true; isAlias && err == nil; before = h.key {
		if err = b.run.retry(ctx, func() (err error) { h, err = l.next(ctx); return err }); err == nil {
			err = b.run.retry(ctx, func() (err error) { isAlias, err = b.searchDirectories(ctx, h, before); return err })
		}
	}
	return h, err
}

// lateKey calls fn for a key that was not listed in order. It skips a key with imported versions, which eachKey
// finds in the target's listing.
func (b *bucketCopy) lateKey(ctx context.Context, h history, fn func(*keyCopy)) (err error) {
	var target []s3import.Version
	if b.exists {
		err = b.run.retry(ctx, func() (err error) { target, err = b.to.lookUp(ctx, h.key); return err })
	}
	if err == nil && !slices.ContainsFunc(target, isImported) {
		fn(&keyCopy{bucketCopy: b, key: h.key, source: h.versions, target: target})
	}
	return err
}
