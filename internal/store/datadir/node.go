package datadir

import (
	"cmp"
	"context"
	"crypto/hkdf"
	"crypto/sha256"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/intent"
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

// Node holds the state that a process needs before it opens a store: the configuration, the data directory with
// its lock, and the keyring. It knows neither metadata nor drives.
type Node struct {
	Config  config.Config
	Machine Machine
	Dir     Layout
	FS      osfs.FS
	Log     *slog.Logger
	Clock   clock.Clock
	Meter   *billing.Meter // counts the requests to all buckets

	Part           PartOpener        // for a store in a bucket
	Cluster        ClusterOpener     // for metadata in TiKV
	KeyFS          osfs.FS           // for the keyring's file
	Held           bool              // the creator of this Node has already locked the data directory
	PasswordPrompt keyring.KEK       // prompts for the password; nil if that is not possible
	KeyCache       *keyring.KeyCache // for the password; nil: each open runs Argon2id
	KeyAgent       *KeyAgent         // of the process; nil in some tools
	Keys           *keyring.Keyring  // nil: not open yet
	Shared         *BucketKeyring    // nil: the store is on this machine

	damage       *ditto.Log     // of the vital files
	keeping      *sync.Mutex    // held by keepKeyring: several drives may have the same copy
	tikv         *tikvClient    // nil: not connected
	finishedLoad *LoadMark      // the marker that a completed load left behind, or nil
	closers      []func() error // in the order of opening
}

// New returns the Node for a configuration. It does no I/O: call Open next.
func New(cfg config.Config, log *slog.Logger) Node { return NewOn(Machine{}, cfg, log) }

// NewOn is New on a machine that may be simulated.
func NewOn(m Machine, cfg config.Config, log *slog.Logger) Node {
	meter := billing.NewMeter(cfg.Engine.URL)
	dir := Layout{Path: cfg.Data.Dir, fs: m.FS}
	return Node{
		Config: cfg, Machine: m, Dir: dir, FS: dir.FS(), KeyFS: dir.FS(), Log: log, Clock: cmp.Or(m.Clock, clock.Real), Meter: meter,
		Part: partsByURL(m, meter), Cluster: OpenCluster, damage: new(ditto.Log), keeping: new(sync.Mutex),
	}
}

// Bare returns a copy of n with nothing open. n keeps its keyring, and remains responsible for closing.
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
	OpenReading               // for tools that only read a store in a bucket or in TiKV, whose server may be running
)

// IsTool reports whether the process ends after one task, and so waits for nothing that is absent.
func (m Mode) IsTool() bool { return m == OpenExisting || m == OpenReading }

// Follows reports whether the store is left to the server that writes it.
func (m Mode) Follows() bool { return m == OpenFollowing || m == OpenReading }

// OnClose registers fn to be called by CloseLayers.
func (n *Node) OnClose(fn func() error) { n.closers = append(n.closers, fn) }

// CloseLayers calls the functions given to OnClose, in reverse order, and joins their errors.
func (n *Node) CloseLayers() error {
	var errs []error
	for i := len(n.closers) - 1; i >= 0; i-- {
		errs = append(errs, n.closers[i]())
	}
	n.closers = nil
	return errors.Join(errs...)
}

// openDir checks that the data directory suits the mode and the configured engine, and locks it.
func (n *Node) openDir(ctx context.Context, mode Mode) error {
	if n.Held {
		return nil
	}
	if _, err := n.FS.Stat(n.Dir.Voter()); err == nil {
		return fsapi.Errorf(fsapi.NotSupported,
			"%s belongs to a voter of a cluster, and only its running server can do this: "+
				"start it, and give the command to the leader. "+
				"To recover a store whose nodes are lost, give another directory with --data", n.Dir.Path)
	} else if !errors.Is(err, os.ErrNotExist) {
		return fsapi.Wrap(fsapi.IO, err, "look into data directory "+n.Dir.Path)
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
	if !made && mode.IsTool() {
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
	if slices.Contains(names, filepath.Base(n.Dir.StagedMeta())) { // a recovery stages the metadata before it writes its marker
		return fsapi.Errorf(fsapi.Exist, "a recovery into %s has not finished: repeat its command, such as 'strake recover' with the kit. "+
			"For a new store, give an empty directory", n.Dir.Path)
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

// RefuseLost returns fsapi.NotExist if the keyring has volumes but the metadata is missing. A start would create
// an empty store, which would then replace the metadata copies on the drives too.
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
	return fsapi.Errorf(fsapi.NotExist,
		"the metadata in %s is gone, though the keyring knows volumes: rebuild it with strake fsck --rebuild, "+
			"load a dump with strake meta load, or move back what was moved away (meta.new, meta.before-…)", n.Dir.Meta())
}

// Pebble opens the embedded engine.
func (n *Node) Pebble(context.Context) (kv.Engine, error) {
	return pebble.Open(n.PebbleOptions(n.Dir.Meta()))
}

// ErrRestart ends a server whose data directory now calls for another role: the process reads it
// again, and starts over.
var ErrRestart = errors.New("this machine has another role in the cluster now")

// Owner returns the owner record with which the store marks its drives and backup places. The store ID is the
// same after a rebuild and in a copy of the data directory. Drives distinguish those by their incarnation.
func (n *Node) Owner() *identity.Owner {
	return &identity.Owner{Store: StoreID(n.Keys.StoreKey()), Host: Hostname(), Since: n.Clock.Now()}
}

// StoreID derives a store's ID from its key, with HKDF-SHA-256 and no salt.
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

// IntentLog returns the directory of the intent log. The keyring must be open. It does no I/O.
func (n *Node) IntentLog() *intent.Dir {
	return &intent.Dir{FS: n.FS, Path: n.Dir.Intent(), Key: n.Keys.StoreKey()}
}
