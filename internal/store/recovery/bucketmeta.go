package recovery

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/bucket"
	"github.com/strakefs/strake/internal/backend/kv/pebble"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/readonly"
)

// This file reads and replaces the metadata of a store in a bucket.

// formerSetting holds the bucket.History that the last restore within this bucket has replaced.
const formerSetting = "restore.former"

// followOnce returns options that open the last consistent state of a bucket store and never poll for a newer
// one.
func followOnce(objects object.Store, storeKey []byte, cfg *config.Config) bucket.Options {
	const never = 365 * 24 * time.Hour
	return bucket.Options{Objects: objects, Key: storeKey, DiskBytes: int64(cfg.Engine.Cache), PollMin: never, PollMax: never, AcceptLoss: true}
}

// openBucketStore locks the cache directory of a store in a bucket, and opens its keyring. It does not fence the server.
func (r *rebuild) openBucketStore(ctx context.Context) error {
	if err := r.Open(ctx, datadir.OpenExisting); err != nil {
		return err
	}
	r.finder, r.inBucket = newFinder(r.FS), true
	r.finder.machine = r.Machine
	r.finder.setStore(datadir.StoreID(r.Keys.StoreKey()))
	r.OnClose(r.finder.close)
	return nil
}

// scratch returns an empty directory for a purpose, which only this process can decrypt. The caller closes it.
func (r *rebuild) scratch(purpose string) (*readonly.Scratch, error) {
	s := &readonly.Scratch{FS: readonly.Ephemeral(r.FS), Dir: r.Dir.Meta() + "." + purpose, User: "the recovery", Log: r.Log}
	if r.checking {
		s.Dir = filepath.Join(os.TempDir(), scratchPrefix+rand.Text())
	}
	return s, s.Close() // a killed process may have left one
}

// bucketReader is the last consistent state of a history in a bucket.
type bucketReader struct {
	*bucket.Follower
	former *bucket.History // nil: the present one
	opened []io.Closer
}

// Close implements kv.Engine.
func (b *bucketReader) Close() error { return closeInReverse(&b.opened) }

// readBucket opens the metadata of the store at url, or one of its former histories. It writes only a cache. The caller closes it.
func readBucket(ctx context.Context, n *datadir.Node, cache *readonly.Scratch, url string, former *bucket.History) (*bucketReader, error) {
	objects, err := n.Part(ctx, url, datadir.BucketMeta)
	if err != nil {
		return nil, err
	}
	b, o := &bucketReader{former: former, opened: []io.Closer{objects, cache}}, followOnce(objects, n.Keys.StoreKey(), &n.Config)
	o.Former = former
	if b.Follower, err = cache.Follow(ctx, o); err != nil {
		return nil, errors.Join(err, b.Close())
	}
	b.opened = append(b.opened, b.Follower)
	return b, nil
}

// readFormer opens the history that the last restore of m has replaced in n's bucket. It returns fsapi.NotExist if that is not kept.
func (r *rebuild) readFormer(ctx context.Context, n *datadir.Node, m *meta.Store) (*bucketReader, error) {
	var former bucket.History
	found, err := m.SettingJSON(ctx, formerSetting, "the record of the replaced metadata", &former)
	if err != nil {
		return nil, err
	}
	if !found {
		return nil, fsapi.Errorf(fsapi.NotExist, "no replaced metadata is on record")
	}
	return r.readHistory(ctx, n, &former)
}

// readHistory is readFormer for any history that the bucket keeps.
func (r *rebuild) readHistory(ctx context.Context, n *datadir.Node, former *bucket.History) (*bucketReader, error) {
	if !n.Config.Engine.Bucket() {
		return nil, fsapi.Errorf(fsapi.NotExist, "the metadata that was replaced is in the bucket that this store has left")
	}
	cache, err := r.scratch("former")
	if err != nil {
		return nil, err
	}
	return readBucket(ctx, n, cache, n.Config.Engine.URL, former)
}

// openBucket reads all metadata of the store at url. A gap is fsapi.Corrupt. purpose is as for scratch.
func (r *rebuild) openBucket(ctx context.Context, purpose, url string) (*state, error) {
	cache, err := r.scratch(purpose)
	if err != nil {
		return nil, err
	}
	b, err := readBucket(ctx, &r.Node, cache, url, nil)
	if err != nil {
		return nil, err
	}
	if loss := b.Loss(); loss != nil {
		return nil, errors.Join(loss.Err, b.Close())
	}
	return readState(ctx, b, b)
}

// bucketTarget is the bucket that holds the store. Unlike other targets it does not start empty, but with the last consistent state.
// Opening it fences the server; the metadata in the bucket changes only with the commit.
type bucketTarget struct {
	r      *rebuild
	engine *bucket.Engine
}

// unclosed keeps an engine open for the commit.
type unclosed struct{ kv.Engine }

// Close implements kv.Engine.
func (unclosed) Close() error { return nil }

// open implements target.
func (t *bucketTarget) open(ctx context.Context) (kv.Engine, error) {
	if e := t.r.Config.Engine; e.ReadOnly {
		return nil, fsapi.Errorf(fsapi.ReadOnly, "engine.read_only is set, and this would take %s over from the server that writes: give another configuration", e.URL)
	}
	o, err := t.r.BucketOptions(ctx)
	if err != nil {
		return nil, err
	}
	o.AcceptLoss = true
	if t.engine, err = bucket.Open(ctx, o); err != nil {
		return nil, err
	}
	return unclosed{t.engine}, nil
}

// commit implements target.
func (t *bucketTarget) commit(ctx context.Context) (_ string, err error) {
	defer func() { err = errors.Join(err, t.engine.Close()) }()
	former, err := t.engine.Replaced(ctx)
	if err != nil {
		return "", err
	}
	m, err := meta.Open(ctx, t.engine, meta.Options{Clock: t.r.Clock})
	if err != nil {
		return "", err
	}
	if err := m.PutSettingJSON(ctx, formerSetting, &former); err != nil {
		return "", err
	}
	return "", t.engine.Replace(ctx)
}

// drop implements target.
func (t *bucketTarget) drop() error { return t.engine.Close() }

var errBucketChanged = fsapi.Errorf(fsapi.Conflict, "the metadata in the bucket has changed meanwhile, and was not replaced: "+
	"stop the store's server, and repeat the command")

// uploadTarget stages in the data directory, and commits to the bucket that holds the store. So a plan that is refused
// fences no server.
type uploadTarget struct {
	dirTarget
	planned kv.Seq // the last batch of the metadata that the plan was made for
}

// commit implements target.
func (t uploadTarget) commit(ctx context.Context) (_ string, err error) {
	defer func() { err = errors.Join(err, t.drop()) }()
	local, err := pebble.Open(t.r.PebbleOptions(t.stagingDir()))
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, local.Close()) }()
	remote := &bucketTarget{r: t.r}
	err = t.r.populate(ctx, remote, func(e kv.Engine) error {
		if e.LastSeq() != t.planned || remote.engine.Loss() != nil {
			return errBucketChanged
		}
		if err := t.r.empty(ctx, e, "replace the metadata"); err != nil {
			return err
		}
		return local.View(ctx, func(from kv.Reader) error { return copyKeys(ctx, from, e) })
	})
	if err != nil {
		return "", err
	}
	return remote.commit(ctx)
}
