package datadir

import (
	"context"
	"errors"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/kv/bucket"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/provider"
	objecturl "github.com/strakefs/strake/internal/backend/object/url"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/store/billing"
)

// The prefixes, called parts, below the URL of a bucket that holds a whole store.
const (
	BucketKeys = "keys"  // the keyring
	BucketMeta = "meta"  // the metadata engine's
	BucketData = "drive" // the first drive
)

// Below returns the URL of a part of the bucket at raw.
func Below(raw, part string) (string, error) {
	if err := objecturl.All().Check(raw); err != nil {
		return "", fsapi.Errorf(fsapi.KindOf(err), "engine.url: %w", err)
	}
	u, err := url.Parse(raw)
	if err != nil {
		return "", fsapi.Errorf(fsapi.Invalid, "engine.url is malformed")
	}
	u.Path = path.Join("/", u.Path, part)
	return u.String(), nil
}

// PartOpener opens a part of the bucket at a URL.
type PartOpener func(ctx context.Context, raw, part string) (object.Store, error)

// partsByURL returns the default PartOpener, which counts its requests in meter.
func partsByURL(m Machine, meter *billing.Meter) PartOpener {
	return func(ctx context.Context, raw, part string) (object.Store, error) {
		where, err := Below(raw, part)
		if err != nil {
			return nil, err
		}
		return m.OpenBucket(ctx, where, objecturl.Secrets{}, provider.Options{Counts: meter.Counts(where)})
	}
}

// OpenSharedDir locks the data directory of a store that is in a bucket or TiKV cluster, and caches the store's
// keyring in it. It refuses a partly loaded or partly lost store. For a new store, openKeys creates the keyring
// afterwards.
func (n *Node) OpenSharedDir(ctx context.Context, mode Mode) error {
	if err := n.RefuseOwnStore(); err != nil {
		return err
	}
	lock, err := n.Dir.Take(n.FS)
	if err != nil {
		return err
	}
	n.OnClose(lock.Close)
	if err := n.keepEndpoint(); err != nil {
		return err
	}
	store, err := n.SharedPart(ctx, BucketKeys)
	if err != nil {
		return err
	}
	n.OnClose(store.Close)
	keys := n.KeyringIn(ctx, store)
	n.Shared, n.KeyFS = keys, keys
	data, err := n.loadWithRetry(ctx, mode, keys.Load)
	if err == nil || errors.Is(err, fsapi.NotExist) {
		var merr error
		if n.finishedLoad, merr = RefusePartialLoad(ctx, store, n.Config.Engine.URL, err == nil); merr != nil {
			return merr
		}
		if merr = refuseDamagedBucket(ctx, n, err == nil); merr != nil {
			return merr
		}
	}
	switch {
	case errors.Is(err, fsapi.NotExist) && strings.HasPrefix(n.Config.Engine.URL, "file:") && osfs.Exists(n.FS, n.Dir.bucket()):
		return fsapi.Errorf(fsapi.NoDevice, "%s holds no Strake store, but %s has been the cache of one: is its disk mounted? "+
			"For a new store, give another directory with --data", n.Config.Engine.URL, n.Dir.Path)
	case errors.Is(err, fsapi.NotExist) && mode != OpenOrCreate:
		return fsapi.Errorf(fsapi.NotExist, "%s holds no Strake store: make one with strake serve", n.Config.Engine.URL)
	case errors.Is(err, fsapi.NotExist) && n.Config.Engine.TiKV():
		return n.refuseUnknownKeys()
	case errors.Is(err, fsapi.NotExist):
		if keys.conditional { // before the keyring is written, so that a refused bucket stays empty
			if err := object.RequireFencing(ctx, store); err != nil {
				return err
			}
		}
		return n.setCacheAside()
	case err != nil:
		return err
	}
	if err := n.requirePassword(data); err != nil {
		return err
	}
	return n.cacheKeyring(data)
}

// keepEndpoint records Config.Endpoint for the next start. It removes what a failed first start has recorded.
func (n *Node) keepEndpoint() (err error) {
	file := filepath.Join(n.Dir.Path, config.EndpointFile)
	kept, _ := osfs.ReadFile(n.FS, file) // one that cannot be read is written again
	switch at := n.Config.Endpoint; {
	case at != "" && string(kept) != at+"\n":
		err = osfs.ReplaceFile(n.FS, file, []byte(at+"\n"), 0o600)
	case at == "" && kept != nil && !osfs.Exists(n.FS, n.Dir.Keyring()):
		err = n.FS.Remove(file)
	}
	return fsapi.Wrap(fsapi.IO, err, "record the bucket's endpoint")
}

// refuseDamagedBucket keeps a bucket that has lost its keyring, or all of its metadata, from being taken for a new one (D27).
func refuseDamagedBucket(ctx context.Context, n *Node, hasKeyring bool) error {
	if n.Config.Engine.TiKV() {
		return nil
	}
	found, err := hasObjects(ctx, n, BucketMeta)
	if err != nil || found && hasKeyring {
		return err
	}
	if !found {
		if found, err = hasObjects(ctx, n, BucketData); err != nil || !found {
			return err
		}
	}
	lost := "everything below " + BucketMeta + "/"
	if !hasKeyring {
		lost = path.Join(BucketKeys, KeyringObject) + " and its copy"
	}
	return fsapi.Errorf(fsapi.Corrupt, "%s holds objects of a store, but has lost %s: put that back from the bucket's old versions, "+
		"or restore the metadata from another drive or a backup with 'strake meta restore', under a new prefix. For a new store, give an empty prefix",
		n.Config.Engine.URL, lost)
}

// A server that has used the bucket before waits for it at startup.
const (
	// bucketWait bounds the wait.
	bucketWait = 10 * time.Minute
	// bucketRetryInterval separates the attempts, each of which has retries of its own.
	bucketRetryInterval = 2 * time.Second
)

// loadWithRetry calls load to read the keyring from the bucket. If a cached keyring shows that this server has
// used the bucket before, it retries while the bucket is unavailable. A new server fails at once, since its URL
// may be wrong.
func (n *Node) loadWithRetry(ctx context.Context, mode Mode, load func() ([]byte, error)) ([]byte, error) {
	_, missing := n.FS.Stat(n.Dir.Keyring())
	if mode.IsTool() || missing != nil && os.IsNotExist(missing) {
		return load()
	}
	for begin, logged := n.Clock.Now(), false; ; logged = true {
		data, err := load()
		if fsapi.FailureOf(err) != fsapi.FailureUnavailable || fsapi.KindOf(err) == fsapi.NoDevice || n.Clock.Now().Sub(begin) >= bucketWait {
			return data, err
		}
		if !logged {
			n.Log.Warn("the bucket that holds the store does not answer: the start waits for it",
				"store", n.Config.Engine.URL, "at most", bucketWait, "err", err)
		}
		if clock.Sleep(ctx, n.Clock, bucketRetryInterval) != nil {
			return nil, err
		}
	}
}

// RefuseOwnStore returns fsapi.Exist for a directory that holds a store, which must not become a cache.
func (n *Node) RefuseOwnStore() error {
	if _, err := n.FS.Stat(n.Dir.Meta()); err == nil && n.Config.Engine.TiKV() {
		return fsapi.Errorf(fsapi.Exist,
			"%s has metadata of its own, in %s: bring it to TiKV with strake meta dump and strake meta load, and move it away; "+
				"or give another directory with --data", n.Dir.Path, n.Dir.Meta())
	} else if err == nil {
		return fsapi.Errorf(fsapi.Exist,
			"%s holds a store of its own: give another directory with --data, which is only a cache of the bucket", n.Dir.Path)
	} else if !errors.Is(err, os.ErrNotExist) {
		return fsapi.Wrap(fsapi.IO, err, "look into data directory "+n.Dir.Path)
	}
	return nil
}

// refuseCache keeps a cache of a bucket from being taken for a store.
func (n *Node) refuseCache() error {
	if _, err := n.FS.Stat(n.Dir.bucket()); err == nil {
		return fsapi.Errorf(fsapi.Exist, "%s is a cache of a bucket, which holds the store: name the bucket with --bucket", n.Dir.Path)
	} else if !errors.Is(err, os.ErrNotExist) {
		return fsapi.Wrap(fsapi.IO, err, "look into data directory "+n.Dir.Path)
	}
	return nil
}

// requirePassword returns fsapi.Unauthorized, with advice, if this machine has no password or key at all to try on
// the wrapped keyring in data.
func (n *Node) requirePassword(data []byte) error {
	given, err := n.GivenPassword()
	if err != nil || given != nil || n.PasswordPrompt != nil || n.Config.Keys.File != "" || len(n.Config.KMS) > 0 {
		return err
	}
	if _, err := n.FS.Stat(n.Dir.Password()); err == nil {
		return nil
	}
	wraps, err := keyring.Wrappings(data)
	if err != nil {
		return err
	}
	var names []string
	for _, w := range wraps {
		names = append(names, w.Name)
	}
	return fsapi.Errorf(fsapi.Unauthorized,
		"%s holds a store that opens with: %s. Give the password with --password-file or in the environment variable %s. %s",
		n.Config.Engine.URL, strings.Join(names, ", "), n.Config.Data.PasswordEnv, kitAdvice(n))
}

// TakeOver fences the bucket's previous writer off from the keyring, as the engine does for the metadata. It
// also adds the keys that only the cache had, and removes the marker that a completed load may have left.
func (n *Node) TakeOver(ctx context.Context) error {
	if err := n.Shared.fence(n.Log); err != nil {
		return err
	}
	if err := n.salvageNewerKeyrings(ctx); err != nil {
		return err
	}
	if n.finishedLoad == nil {
		return nil
	}
	return n.finishedLoad.End(ctx)
}

// BucketOptions opens the part of the bucket that holds the metadata, for an engine.
func (n *Node) BucketOptions(ctx context.Context) (bucket.Options, error) {
	store, err := n.SharedPart(ctx, BucketMeta)
	if err != nil {
		return bucket.Options{}, err
	}
	n.OnClose(store.Close)
	m := EngineMemoryOf(&n.Config)
	o := bucket.Options{
		Objects: store, Key: n.Keys.StoreKey(), FS: n.FS, Dir: n.Dir.bucket(), WriterName: Hostname(), OutageWait: n.Config.Read.OutageWait,
		DiskBytes: int64(n.Config.Engine.Cache), Clock: n.Clock, Log: n.Log,
		CacheBytes: m.Cache, MemTableBytes: m.MemTable, TailBytes: m.Tail, PendingBytes: n.Config.Buffer(bucket.DefaultPendingBytes, 16<<20),
	}
	if c, err := n.FS.StatFS(n.Dir.Path); err == nil && c.Total > 0 {
		o.DiskBytes = min(o.DiskBytes, c.Total/4)
	}
	if n.Config.Engine.Lease {
		o.Lease = &bucket.Lease{Duration: n.Config.Engine.Term}
	}
	if tune := n.Machine.TuneBucketEngine; tune != nil {
		tune(&o)
	}
	return o, nil
}
