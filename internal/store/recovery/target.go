package recovery

import (
	"context"
	"errors"
	"os"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/pebble"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/store/datadir"
)

// target receives restored or loaded metadata. It stages it first, so that a partial result is never taken for
// a store.
type target interface {
	// open returns an empty engine, to be closed before commit.
	open(ctx context.Context) (kv.Engine, error)
	// commit makes the content the store's metadata. It returns where the previous metadata is kept; "" if there
	// was none.
	commit(ctx context.Context) (kept string, err error)
	// drop undoes open, as far as that loses nothing.
	drop() error
}

// target returns the target for the configured engine; for a dry run always a directory. The keyring must be
// open.
func (r *rebuild) target(dryRun bool) target {
	switch {
	case dryRun || !r.Config.Engine.Shared():
		return dirTarget{r}
	case r.inBucket:
		return uploadTarget{dirTarget{r}, r.present.view.Seq()}
	}
	return &sharedTarget{r: r}
}

// noteRefusal tells a dry run what the shared target of the real one would say. That is no error, since scripts try their backups with the
// configuration of the live store.
func (r *rebuild) noteRefusal(ctx context.Context, p *Plan) {
	if !r.Config.Engine.Shared() || r.inBucket {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	t := &sharedTarget{r: r}
	err := t.connect(ctx)
	if err == nil {
		_, err = t.checkVacant(ctx)
	}
	if err != nil {
		p.Refusal = problem.OneLine(err)
	}
}

// dirTarget is the directory of the embedded engine.
type dirTarget struct{ r *rebuild }

func (t dirTarget) stagingDir() string { return t.r.Dir.StagedMeta() }

// open implements target.
func (t dirTarget) open(context.Context) (kv.Engine, error) {
	if err := t.r.FS.RemoveAll(t.stagingDir()); err != nil {
		return nil, fsapi.Wrap(fsapi.IO, err, "remove the remains of an earlier restore in "+t.stagingDir())
	}
	return pebble.Open(t.r.PebbleOptions(t.stagingDir()))
}

// commit implements target.
func (t dirTarget) commit(context.Context) (kept string, err error) {
	kept = t.r.replacedMeta()
	if err := t.r.Dir.CommitMeta(t.r.FS, kept); err != nil || !osfs.Exists(t.r.FS, kept) {
		return "", err
	}
	return kept, nil
}

// replacedMeta returns the path at which the commit keeps the metadata of the data directory.
func (r *rebuild) replacedMeta() string {
	if r.replaced == "" {
		r.replaced = r.Dir.ReplacedMeta(r.FS, r.Clock.Now())
	}
	return r.replaced
}

// drop implements target.
func (t dirTarget) drop() error { return t.r.FS.RemoveAll(t.stagingDir()) }

// sharedTarget is a bucket prefix or a TiKV name that holds no store, except perhaps the remains of an
// interrupted load. The keyring is written last: without it there is no store.
type sharedTarget struct {
	r    *rebuild
	keys *datadir.BucketKeyring
	mark *datadir.LoadMark
}

func (t *sharedTarget) connect(ctx context.Context) error {
	store, err := t.r.SharedPart(ctx, datadir.BucketKeys)
	if err != nil {
		return err
	}
	t.r.OnClose(store.Close)
	t.keys = t.r.KeyringIn(ctx, store)
	t.mark = datadir.NewLoadMark(store, !t.r.Config.Engine.Lease)
	return nil
}

// open implements target.
func (t *sharedTarget) open(ctx context.Context) (kv.Engine, error) {
	r := t.r
	if err := t.connect(ctx); err != nil {
		return nil, err
	}
	fresh, err := t.begin(ctx)
	if err != nil {
		return nil, err
	}
	n := r.bare()
	n.Keys = r.Keys
	e, err := n.OpenSharedEngine(ctx)
	r.OnClose(n.CloseLayers)
	if err != nil {
		if !fresh && errors.Is(err, fsapi.Corrupt) {
			err = fsapi.Errorf(fsapi.Corrupt, "the remains of another store's load cannot be removed with this store's keys: "+
				"remove everything below %s, or give another prefix: %w", r.Config.Engine.URL, err)
		}
		return nil, err
	}
	if !fresh {
		if err := r.empty(ctx, e, "remove the remains of an interrupted load"); err != nil {
			return nil, errors.Join(err, e.Close())
		}
	}
	return e, nil
}

// checkVacant returns fsapi.Exist unless the bucket is empty, or holds only the remains of an interrupted load. whole reports that this
// load had written all metadata.
func (t *sharedTarget) checkVacant(ctx context.Context) (whole bool, err error) {
	if err := t.refuseStore(); err != nil {
		return false, err
	}
	before, err := t.mark.Read(ctx)
	if errors.Is(err, fsapi.NotExist) {
		err = t.refuseUnknown(ctx)
	}
	return before.Whole, err
}

// begin sets the load marker in a vacant bucket. fresh reports that it was empty.
func (t *sharedTarget) begin(ctx context.Context) (fresh bool, err error) {
	wasWhole, err := t.checkVacant(ctx)
	if err != nil {
		return false, err
	}
	if fresh, err = t.mark.Begin(ctx, datadir.Hostname(), time.Now()); err != nil {
		return false, err
	}
	if err := t.refuseStore(); err != nil { // another load has just finished
		if !fresh && !wasWhole { // its metadata may have been removed: the marker must stay to say so
			return false, err
		}
		return false, errors.Join(err, t.mark.End(ctx))
	}
	return fresh, nil
}

func (t *sharedTarget) refuseStore() error {
	_, err := t.keys.Load()
	switch {
	case errors.Is(err, fsapi.NotExist):
		return nil
	case err != nil:
		return err
	}
	return fsapi.Errorf(fsapi.Exist, "%s holds a store already: give an empty prefix", t.r.Config.Engine.URL)
}

// refuseUnknown refuses metadata without a load marker: without a keyring its owner cannot be determined.
func (t *sharedTarget) refuseUnknown(ctx context.Context) error {
	found, err := t.r.SharedMeta(ctx)
	if err == nil && found {
		err = fsapi.Errorf(fsapi.Exist, "%s holds metadata, but no keyring, and no load is known to have left it. Give an empty prefix", t.r.Config.Engine.URL)
	}
	return err
}

// emptyKeys is how many keys are removed in a transaction.
const emptyKeys = 10_000

// empty deletes every key of an engine, and reports its progress as a phase.
func (r *rebuild) empty(ctx context.Context, e kv.Engine, phase string) error {
	from := []byte{0}
	for n := int64(0); ; {
		var keys [][]byte
		_, err := e.Update(ctx, kv.UpdateOptions{}, func(tx kv.Tx) error {
			keys = nil
			err := tx.PeekScan(from, nil, func(k, _ []byte) (bool, error) {
				keys = append(keys, slices.Clone(k))
				return len(keys) < emptyKeys, nil
			})
			for _, k := range keys {
				tx.Delete(k)
			}
			return err
		})
		if err != nil || len(keys) == 0 {
			return err
		}
		n, from = n+int64(len(keys)), keys[len(keys)-1]
		if err := r.emit(api.FsckEvent{Phase: phase, Done: n}); err != nil {
			return err
		}
	}
}

// commit implements target.
func (t *sharedTarget) commit(ctx context.Context) (string, error) {
	if err := t.mark.MarkComplete(ctx); err != nil {
		return "", err
	}
	if err := t.keys.Save(t.r.Keys.Bytes()); err != nil {
		return "", err
	}
	return "", t.mark.End(ctx)
}

// drop implements target. The objects and the marker stay until the next open.
func (t *sharedTarget) drop() error { return nil }

// populate opens a target, fills it and closes it. After an error it drops the target.
func (r *rebuild) populate(ctx context.Context, t target, fill func(e kv.Engine) error) error {
	e, err := t.open(ctx)
	if err != nil {
		return err
	}
	if err := errors.Join(fill(e), e.Close()); err != nil {
		return errors.Join(err, t.drop())
	}
	return nil
}

// refuseMeta fails if the data directory has metadata.
func (r *rebuild) refuseMeta() error {
	names, err := r.FS.ReadDir(r.Dir.Meta())
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return fsapi.Wrap(fsapi.IO, err, "look into "+r.Dir.Meta())
	}
	if len(names) > 0 {
		return fsapi.Errorf(fsapi.Exist, "%s is not empty: move it away first, so that nothing is lost if it turns out to be good", r.Dir.Meta())
	}
	return nil
}

// putKeyring writes a wrapped keyring to a data directory that has none, or is only a cache.
func (r *rebuild) putKeyring(data []byte) error {
	if r.Config.Engine.Shared() {
		return r.CacheRestoredKeyring(data)
	}
	return fsapi.Wrap(fsapi.IO, osfs.ReplaceFile(r.FS, r.Dir.Keyring(), data, 0o600), "write "+r.Dir.Keyring())
}
