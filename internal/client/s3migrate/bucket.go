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

	"golang.org/x/sync/errgroup"

	"github.com/strakefs/strake/internal/transport/wire/s3import"
)

// bucketCopy brings one bucket up to date.
type bucketCopy struct {
	run  *Run
	from *sourceBucket
	to   *targetBucket

	exists    bool // in Strake; false only in a dry run
	encrypted bool
	state     s3import.State
	mixed     bool // Strake has objects in it that are not from the source; known after copyKeys
	shadows   shadows
	filled    []string // directories of the source that have content

	incomplete     atomic.Bool // a key has failed
	stale          atomic.Bool // a version stays that the source does not have
	slashesChecked atomic.Bool
	noted          sync.Map // texts of findOnce
}

func (b *bucketCopy) find(kind Kind, key, format string, args ...any) {
	b.run.report(Finding{Bucket: b.from.name, Key: key, Kind: kind, Text: fmt.Sprintf(format, args...)})
}

func (b *bucketCopy) findOnce(kind Kind, text string) {
	if _, said := b.noted.LoadOrStore(text, true); !said {
		b.find(kind, "", "%s", text)
	}
}

func (b *bucketCopy) note(key, format string, args ...any) { b.find(Remark, key, format, args...) }

func (b *bucketCopy) noteOnce(text string) { b.findOnce(Remark, text) }

func (b *bucketCopy) fail(key string, err error) { b.find(NotCopied, key, "%v", err) }

func (b *bucketCopy) failKey(key string, err error) {
	b.incomplete.Store(true)
	b.fail(key, err)
}

// would reports whether this is a dry run, and then says what would be done.
func (b *bucketCopy) would(action, key, id string) bool {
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
	b.run.say(action, what)
	return true
}

// do copies the bucket. Settings that act on objects come last: the import itself never applies default
// retention, and State.Copying stops a lifecycle that is there already.
func (b *bucketCopy) do(ctx context.Context) error {
	if err := b.run.retry(ctx, func() error { return b.prepare(ctx) }); err != nil {
		return err
	}
	b.copyUrgentSettings(ctx)
	if err := b.copyKeys(ctx); err != nil {
		return err
	}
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

// prepare makes the bucket, with what its versions need: versioning and object lock.
func (b *bucketCopy) prepare(ctx context.Context) error {
	versioning, err := readSetting(ctx, b.from.from, b.from.name, "versioning")
	if err != nil {
		return err
	}
	lock, err := readSetting(ctx, b.from.from, b.from.name, "object-lock")
	if err != nil {
		return err
	}
	status := valueOf(versioning, "Status")
	b.from.versioned = status == "Enabled" || status == "Suspended"
	b.from.locked = valueOf(lock, "ObjectLockEnabled") == "Enabled"
	if err := b.from.recognize(ctx); err != nil {
		return err
	}
	b.from.askTags = !b.from.minio || b.run.o.Verify // other servers do not count tags in a HEAD
	if err := b.open(ctx); err != nil {
		return err
	}
	if err := b.claim(ctx); err != nil || !b.from.versioned {
		return err
	}
	for _, l := range leavesOf(versioning) {
		if l.name != "Status" && l.value != "Disabled" {
			b.noteOnce("versioning applies to all keys in Strake, without " + l.name + " " + l.value)
		}
	}
	err = b.carry(ctx, "versioning", versioningDocument(status))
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

// open reads the state of the bucket in Strake, which it makes if there is none.
func (b *bucketCopy) open(ctx context.Context) error {
	p, err := b.to.page(ctx, "key", "-")
	if refusalOf(err).Code == noSuchBucket {
		if b.would("create", "", "") {
			return nil
		}
		if _, _, err = b.to.to.fetch(ctx, call{method: http.MethodPut, bucket: b.to.name}); err == nil {
			p, err = b.to.page(ctx, "key", "-")
			p.State.Settings = map[string]string{madeNote: "yes"}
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
	if has, err := readSetting(ctx, b.to.to, b.to.name, "object-lock"); err != nil || has != nil {
		return err
	}
	return b.carry(ctx, "object-lock", []byte(lockWithoutRule))
}

// copyKeys goes through both listings, and has the workers bring each key up to date.
func (b *bucketCopy) copyKeys(ctx context.Context) error {
	if err := b.copyEach(ctx, b.eachKey); err != nil {
		return err
	}
	return b.copyEach(ctx, func(ctx context.Context, fn func(*keyCopy)) error {
		return errors.Join(b.eachHiddenKey(ctx, fn), b.eachFilledDirectory(ctx, fn))
	})
}

func (b *bucketCopy) copyEach(ctx context.Context, each func(context.Context, func(*keyCopy)) error) error {
	workers, ctx := errgroup.WithContext(ctx)
	workers.SetLimit(b.run.o.Workers)
	err := each(ctx, func(k *keyCopy) {
		k.added, k.fresh = map[string]bool{}, !b.exists
		workers.Go(func() error { return k.do(ctx) })
	})
	if werr := workers.Wait(); werr != nil {
		return werr
	}
	return err
}

func isForeign(v s3import.Version) bool { return !v.Imported && !v.Marker }

func isImported(v s3import.Version) bool { return v.Imported }

// eachKey calls fn for the keys of the source, and for those in Strake that have imported versions.
func (b *bucketCopy) eachKey(ctx context.Context, fn func(*keyCopy)) error {
	var s history
	var t s3import.Key
	sources, targets := b.from.list("", b.run.o.PageSize), &targetLister{bucket: b.to, end: !b.exists}
	nextSource := func() (err error) { s, err = b.nextKey(ctx, sources, s.key); return err }
	nextTarget := func() (err error) { t, err = targets.next(ctx); return err }
	err := errors.Join(nextSource(), b.run.retry(ctx, nextTarget))
	empty := s.key == ""
	passed := ""
	for err == nil && ctx.Err() == nil && (s.key != "" || t.Name != nil) {
		if s.key != "" && s.key < passed { // SeaweedFS lists "a/x" before "a-"
			err = errors.Join(b.lateKey(ctx, s, fn), nextSource())
			continue
		}
		k := &keyCopy{bucketCopy: b, key: s.key}
		targetIsNext := s.key == "" || t.Name != nil && bytes.Compare(t.Name, []byte(s.key)) <= 0
		if targetIsNext {
			k.key, k.target = string(t.Name), t.Versions
			b.mixed = b.mixed || slices.ContainsFunc(k.target, isForeign)
			err = b.run.retry(ctx, nextTarget)
		}
		passed = k.key
		if k.key == s.key {
			k.source = s.versions
			b.shadows.see(s.key)
			err = errors.Join(err, nextSource())
		}
		switch {
		case k.source == nil && !slices.ContainsFunc(k.target, isImported):
			if b.run.o.Verify {
				b.find(OnlyInStrake, k.key, "only Strake has this key, and no migration from this address brought it")
			}
		case empty && !b.run.o.Overwrite && !b.from.deleted:
			b.fail("", errors.New("the bucket is empty at the source, so the copy in Strake may be the only one: it is kept; --overwrite deletes it"))
			return err
		default:
			fn(k)
		}
	}
	return errors.Join(err, ctx.Err())
}

// nextKey returns the key that the source lists after before; one without a name at the end.
func (b *bucketCopy) nextKey(ctx context.Context, l *sourceLister, before string) (h history, err error) {
	for standIn := true; standIn && err == nil; before = h.key {
		if err = b.run.retry(ctx, func() (err error) { h, err = l.next(ctx); return err }); err == nil {
			err = b.run.retry(ctx, func() (err error) { standIn, err = b.searchDirectories(ctx, h, before); return err })
		}
	}
	return h, err
}

// lateKey calls fn for a key that the source lists out of order, unless eachKey has had it from Strake's listing.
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
