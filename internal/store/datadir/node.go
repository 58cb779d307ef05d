package datadir

import (
	"context"
	"crypto/hkdf"
	"crypto/sha256"
	"errors"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/pebble"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/ditto"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/store/billing"
)

// Node is what a process has before it opens a store: the configuration, the data
// directory and its lock, the keyring. It knows neither metadata nor drives.
type Node struct {
	Config config.Config
	Dir    Layout
	FS     osfs.FS
	Log    *slog.Logger
	Clock  clock.Clock
	Meter  *billing.Meter // counts the requests to all buckets

	Part     PartOpener        // of the bucket that holds everything
	Cluster  ClusterOpener     // that holds the metadata
	KeyFS    osfs.FS           // for the keyring's file
	Held     bool              // the data directory is locked by who made this
	Asked    keyring.KEK       // the password that a person is asked for; nil: nobody
	KeyCache *keyring.KeyCache // for the password; nil: each open runs Argon2id
	KeyAgent *KeyAgent         // of the process; nil in some tools
	Keys     *keyring.Keyring  // nil: not open yet
	Shared   *BucketKeyring    // nil: the store is on this machine

	damage  *ditto.Log     // of the vital files
	tikv    *tikvClient    // nil: not connected
	left    *LoadMark      // of a load into the bucket that has come to its end; nil: there is none
	closers []func() error // in the order of opening
}

// New is a process as a configuration wants it. It does no I/O: Open does.
func New(cfg config.Config, log *slog.Logger) Node {
	meter := billing.NewMeter(cfg.Engine.URL)
	dir := Layout{cfg.Data.Dir}
	return Node{
		Config: cfg, Dir: dir, FS: dir.FS(), KeyFS: dir.FS(), Log: log, Clock: clock.Real, Meter: meter,
		Part: partsByURL(meter), Cluster: OpenCluster, damage: new(ditto.Log),
	}
}

// Bare is the same process with nothing open. The keyring and what there is to close
// stay with n.
func (n *Node) Bare() Node {
	b := *n
	b.Keys, b.tikv, b.closers = nil, nil, nil
	return b
}

// Mode says what Open may do.
type Mode int

const (
	OpenExisting  Mode = iota // for tools: refuse a directory that is not a store
	OpenOrCreate              // for serve and init
	OpenFollowing             // for serve that only follows another server
)

// OnClose adds a step of closing, done in reverse order.
func (n *Node) OnClose(fn func() error) { n.closers = append(n.closers, fn) }

// CloseLayers closes what was opened, in the reverse order.
func (n *Node) CloseLayers() error {
	var errs []error
	for i := len(n.closers) - 1; i >= 0; i-- {
		errs = append(errs, n.closers[i]())
	}
	n.closers = nil
	return errors.Join(errs...)
}

func (n *Node) openDir(ctx context.Context, mode Mode) error {
	if n.Held {
		return nil
	}
	if _, err := n.FS.Stat(n.Dir.Voter()); err == nil {
		return fsapi.Errorf(fsapi.NotSupported, "%s belongs to a voter of a cluster, and only its running server can do this: start it, and give the command to the leader. To recover a store whose nodes are lost, give another directory with --data", n.Dir.Path)
	}
	if err := n.refuseRecovering(mode); err != nil {
		return err
	}
	made, err := n.Dir.Exists(n.FS)
	if err != nil {
		return fsapi.Wrap(fsapi.IO, err, "look into data directory "+n.Dir.Path)
	}
	if n.Config.Engine.Shared() {
		return n.OpenSharedDir(ctx, mode)
	}
	if err := n.refuseCache(); err != nil {
		return err
	}
	if !made && mode == OpenExisting {
		return fsapi.Errorf(fsapi.NotExist, "%s is not a Strake data directory: it has no keyring (make one with strake init or strake serve)", n.Dir.Path)
	}
	if !made {
		if names, _ := osfs.Contents(n.FS, n.Dir.Meta()); len(names) > 0 { // refuseForeign covers an unreadable one
			return fsapi.Errorf(fsapi.Exist, "%s has metadata but no keyring: copy meta/keyring from one of its drives to %s", n.Dir.Path, n.Dir.Keyring())
		}
		if err := n.refuseForeign(); err != nil {
			return err
		}
	}
	lock, err := n.Dir.Take(n.FS)
	if err != nil {
		return err
	}
	n.OnClose(lock.Close)
	return nil
}

// refuseForeign keeps a new store out of a directory that holds other things.
func (n *Node) refuseForeign() error {
	names, err := osfs.Contents(n.FS, n.Dir.Path)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return fsapi.Wrap(fsapi.IO, err, "look into data directory "+n.Dir.Path)
	}
	for _, name := range names {
		switch name {
		case "lock", "password", ditto.TempName("password"), filepath.Base(n.Dir.marker()), filepath.Base(n.Dir.Reserve()), filepath.Base(n.Dir.run()):
		default:
			return fsapi.Errorf(fsapi.Exist, "%s holds %s but no Strake store: give an empty directory", n.Dir.Path, name)
		}
	}
	return nil
}

// RefuseLost keeps an empty store from taking the place of one whose metadata is
// gone, on the drives as well.
func (n *Node) RefuseLost() error {
	if len(n.Keys.Volumes()) == 0 {
		return nil
	}
	names, err := osfs.Contents(n.FS, n.Dir.Meta())
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return fsapi.Wrap(fsapi.IO, err, "look into "+n.Dir.Meta())
	}
	if len(names) > 0 {
		return nil
	}
	return fsapi.Errorf(fsapi.NotExist, "the metadata in %s is gone, though the keyring knows volumes: rebuild it with strake fsck --rebuild, load a dump with strake meta load, or move back what was moved away (meta.new, meta.before-…)", n.Dir.Meta())
}

// Pebble opens the embedded engine.
func (n *Node) Pebble(context.Context) (kv.Engine, error) {
	return pebble.Open(n.PebbleOptions(n.Dir.Meta()))
}

// ErrRestart ends a server whose data directory now calls for another role: the process reads it
// again, and starts over.
var ErrRestart = errors.New("this machine has another role in the cluster now")

// Owner is this store, as the places that belong to it know it: by an id that is
// derived from the store key (HKDF-SHA-256 without salt, info "strake store id
// v1"), and so is the same after a rebuild and in a copy of the data directory, which
// incarnations tell apart on drives: see claims.
func (n *Node) Owner() *identity.Owner {
	return &identity.Owner{Store: StoreID(n.Keys.StoreKey()), Host: Hostname(), Since: n.Clock.Now()}
}

// StoreID is the id of the store that has a key.
func StoreID(storeKey []byte) identity.StoreID {
	id, err := hkdf.Key(sha256.New, storeKey, nil, "strake store id v1", len(identity.StoreID{}))
	if err != nil {
		panic(err) // 16 bytes are within HKDF's limit
	}
	return identity.StoreID(id)
}

// Hostname is this machine's name, for people.
func Hostname() string {
	host, err := os.Hostname()
	if err != nil {
		return "unknown"
	}
	return host
}
