package recovery

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	neturl "net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/kit"
)

// KitRequest holds the arguments of NewKitRecovery.
type KitRequest struct {
	Kit    io.Reader
	Drives []string        // absolute paths and URLs of drives, which must be there
	Keys   *api.BucketKeys // of buckets, tried before those of the kit; may be nil
	// Confirm is told what a recovery would risk, in sentences, before anything is changed. Its error ends it.
	Confirm func(risks []string) error
	// Say tells the user a sentence on what is done.
	Say func(text string)
}

// KitRecovery brings a store back with its recovery kit: it finds the drives, rebuilds each metadata group from
// them, and leaves a data directory that a server starts on as it is. Call Restore for the first group, then for
// the others, then Finish. Not safe for concurrent use.
type KitRecovery struct {
	req    KitRequest
	kit    *kit.Kit
	cfg    config.Config // of the node, with the kit's engine
	found  []sighting
	absent map[string]error // why the places of the kit that were not found are not
	owner  *owner

	mount Mount // of the lost server

	begun    bool // the data directory was changed
	restored bool // the first group is in it
}

// ReadKit returns the recovery kit in r, and its text. The errors are those of kit.Parse, and fsapi.IO.
func ReadKit(r io.Reader) (k *kit.Kit, text []byte, err error) {
	if text, err = io.ReadAll(io.LimitReader(r, kit.MaxSize+1)); err != nil {
		return nil, nil, fsapi.Wrap(fsapi.IO, err, "read the recovery kit")
	}
	k, err = kit.Parse(text)
	return k, text, err
}

// NewKitRecovery reads a kit and looks for the drives. It changes nothing, but puts the keys of a bucket that
// holds the metadata into the environment of the process. fsapi.NotExist: no drive was found.
func NewKitRecovery(ctx context.Context, cfg config.Config, req KitRequest) (*KitRecovery, error) {
	parsed, _, err := ReadKit(req.Kit)
	if err != nil {
		return nil, err
	}
	k := &KitRecovery{req: req, cfg: cfg, kit: parsed, absent: map[string]error{}, owner: ownerOf(cfg.Data.Dir)}
	switch e := k.engine(); {
	case e != nil:
		if req.Keys != nil { // they win over those of the environment
			for name := range e.Env {
				err = errors.Join(err, os.Unsetenv(name))
			}
		}
		err = errors.Join(err, e.Apply(&k.cfg))
	case cfg.Engine.Shared():
		err = fsapi.Errorf(fsapi.Invalid, "this store keeps its metadata in the data directory: recover it without --bucket, --tikv and [engine]")
	}
	if err != nil {
		return nil, err
	}
	return k, k.locate(ctx)
}

// engine is where the metadata is; nil: on the drives.
func (k *KitRecovery) engine() *config.KeptEngine {
	p := k.kit.Engine
	if p.Where == "" {
		return nil
	}
	if k.req.Keys != nil {
		p.Keys = *k.req.Keys
	}
	e := &config.KeptEngine{Kind: "bucket", URL: p.Where, Lease: k.kit.Lease, Env: p.Env()}
	if strings.HasPrefix(p.Where, "tikv:") {
		e.Kind = "tikv"
	}
	return e
}

// sameBucket reports whether two URLs are of one bucket, whatever their prefixes.
func sameBucket(a, b string) bool {
	u, uerr := neturl.Parse(a)
	v, verr := neturl.Parse(b)
	return uerr == nil && verr == nil && u.Scheme != "" && u.Scheme == v.Scheme && u.Host == v.Host && u.Query().Get("endpoint") == v.Query().Get("endpoint")
}

// keysToTry returns the keys that may open a place. The last is nil, for those of the environment. named: the
// user has given the place, which may be a bucket of the kit at a new address.
func (k *KitRecovery) keysToTry(where string, named bool) (list []*api.BucketKeys) {
	if !drives.IsURL(where) || strings.HasPrefix(where, "file:") {
		return []*api.BucketKeys{nil}
	}
	if k.req.Keys != nil {
		list = append(list, k.req.Keys)
	}
	for i := range k.kit.Drives {
		if d := &k.kit.Drives[i]; d.Keys.SecretKey != "" && (named || sameBucket(d.Where, where)) {
			list = append(list, &d.Keys)
		}
	}
	return append(list, nil)
}

// keysOf returns the keys that opened a bucket, for its drive or for that of a further group.
func (k *KitRecovery) keysOf(where string) (keys *api.BucketKeys) {
	for _, s := range k.found {
		if s.where == where {
			return s.keys
		}
		if sameBucket(s.where, where) {
			keys = s.keys
		}
	}
	return keys
}

// locate looks at the named places, at those of the kit, the data directory and the configuration, and then in
// all mounted file systems.
func (k *KitRecovery) locate(ctx context.Context) error {
	places, former := slices.Clone(k.req.Drives), []string{}
	for _, d := range k.kit.Drives {
		if places = append(places, d.Where); !drives.IsURL(d.Where) {
			former = append(former, d.Where)
		}
	}
	for _, d := range k.cfg.Drives {
		places = append(places, d.Path)
	}
	places = append(places, subdirectories([]string{filepath.Dir(datadir.Layout{Path: k.cfg.Data.Dir}.MainDrive())}, nil)...)
	for i, seen := range k.sightAll(ctx, places, func(i int) []*api.BucketKeys { return k.keysToTry(places[i], i < len(k.req.Drives)) }) {
		switch seen.named = i < len(k.req.Drives); {
		case seen.err == nil:
			addSighting(&k.found, seen.sighting)
		case seen.named && ctx.Err() == nil:
			return fsapi.Errorf(fsapi.KindOf(seen.err), "--drive %s: %w", places[i], seen.err)
		default:
			k.absent[places[i]] = seen.err
		}
	}
	for _, s := range searchMounts(ctx, k.kit.Store, former) {
		addSighting(&k.found, s)
	}
	if err := ctx.Err(); err != nil {
		return fsapi.Wrap(fsapi.KindOf(err), err, "look for the drives")
	}
	if len(k.found) == 0 && k.engine() == nil {
		return fsapi.Errorf(fsapi.NotExist, "%s. Mount its disks, or name them with --drive. If the keys of a bucket were changed, give them with --access-key",
			strings.Join(slices.Insert(k.absentees(), 0, "no drive of the store was found"), "; "))
	}
	for _, s := range k.found {
		k.req.Say("found a drive at " + s.where)
	}
	return nil
}

// attempt is the result of a look at one place.
type attempt struct {
	sighting
	err error
}

func (k *KitRecovery) sightAll(ctx context.Context, places []string, keys func(i int) []*api.BucketKeys) []attempt {
	var probes []func() attempt
	for i, where := range places {
		try := keys(i)
		probes = append(probes, func() (a attempt) {
			a.sighting, a.err = sight(ctx, k.kit.Store, where, try...)
			if keysRefused(where, a.err) {
				a.err = fsapi.Codef(fsapi.KindOf(a.err), fsapi.CodeBucketKeys, "%w; give the bucket's current keys with --access-key", a.err)
			}
			return a
		})
	}
	list, done := inTime(ctx, openTimeout, probes)
	for i := range list {
		if !done[i] {
			list[i].err = fsapi.Errorf(fsapi.TimedOut, "it does not answer")
		}
	}
	return list
}

// absentees names the drives of the kit that are not where they were.
func (k *KitRecovery) absentees() (list []string) {
	for _, d := range k.kit.Drives {
		if err := k.absent[d.Where]; err != nil {
			list = append(list, fmt.Sprintf("drive %s is not at %s (%s)", d.Name, d.Where, problem.OneLine(err)))
		}
	}
	return list
}

// Places returns the paths and URLs of the drives that were found.
func (k *KitRecovery) Places() (list []string) {
	for _, s := range k.found {
		list = append(list, s.where)
	}
	return list
}

// Try says whether the kit opens the store, and how new the metadata on the drives is: zero if a bucket or TiKV
// holds it. It changes nothing, and the server may run.
func (k *KitRecovery) Try(ctx context.Context) (asOf time.Time, err error) {
	r := &rebuild{Node: datadir.New(k.cfg, slog.New(slog.DiscardHandler))}
	defer func() { err = errors.Join(err, r.CloseLayers()) }()
	for _, text := range k.absentees() {
		k.req.Say(text)
	}
	if k.engine() != nil {
		return asOf, k.unlockShared(ctx, r)
	}
	for _, s := range k.found {
		d, err := peek(ctx, k.kit.Store, s.where, s.keys)
		if err != nil {
			return asOf, err
		}
		r.drives = append(r.drives, d)
		r.OnClose(d.Close)
	}
	if err := k.unlock(ctx, r); err != nil {
		return asOf, err
	}
	stamp, err := checkpoint.NewestStamp(ctx, r.drives, r.Keys.StoreKey())
	if err == nil && stamp == 0 {
		err = fsapi.Errorf(fsapi.NotExist, "the drives that were found have no metadata")
	}
	return stamp.Time().UTC(), err
}

// unlock opens the newest keyring that the drives have, in memory.
func (k *KitRecovery) unlock(ctx context.Context, r *rebuild) error {
	copies, _ := checkpoint.Keyrings(ctx, r.drives) // the message below covers every cause
	best := keyring.Newest(copies)
	if best == nil {
		return fsapi.Errorf(fsapi.NotExist, "the drives that were found have no readable keyring; a bucket has one only if a storage policy uses it. Mount the other disks, or name them with --drive")
	}
	return k.parseKeyring(ctx, r, best)
}

// unlockShared opens the keyring in the bucket or in TiKV, in memory.
func (k *KitRecovery) unlockShared(ctx context.Context, r *rebuild) error {
	objects, err := r.SharedPart(ctx, datadir.BucketKeys)
	if err != nil {
		return err
	}
	r.OnClose(objects.Close)
	data, err := r.KeyringIn(ctx, objects).Load()
	if err != nil {
		return fsapi.Wrap(fsapi.KindOf(err), err, "read the keyring in "+r.Config.Engine.URL)
	}
	return k.parseKeyring(ctx, r, data)
}

func (k *KitRecovery) parseKeyring(ctx context.Context, r *rebuild, data []byte) error {
	keys, err := keyring.ParseWith(ctx, data, k.kit.Key.KEK())
	if errors.Is(err, fsapi.Unauthorized) {
		return fsapi.Errorf(fsapi.Unauthorized, "kit %s does not open the keyring: it was revoked, or is newer than what these drives have. Use another kit, or the password with 'strake fsck --rebuild'", k.kit.Key.ID())
	}
	if err != nil {
		return err
	}
	r.Keys = keys
	r.OnClose(keys.Close)
	return nil
}

// refuseRunning fails if a server still uses one of the drives: two would destroy each other's data (D17).
// failed has the disks that could not be asked, and must not be used.
func (k *KitRecovery) refuseRunning(ctx context.Context, n *datadir.Node, places []string) (failed map[string]error, err error) {
	waiting := sync.OnceFunc(func() { k.req.Say("waiting up to 25 seconds to see whether the old server still runs") })
	var probes []func() error
	for _, where := range places {
		keys := k.keysOf(where)
		probes = append(probes, func() error {
			used, err := drives.InUse(ctx, n, where, keys, waiting)
			switch {
			case used:
				return fsapi.Errorf(fsapi.Busy, "the old server still runs, and uses %s: stop it first. To try the kit without taking the store over, add --dry-run", where)
			case errors.Is(err, fsapi.NotExist): // a further group has no drive there
				return nil
			}
			return fsapi.Wrap(fsapi.KindOf(err), err, "see whether a server uses "+where)
		})
	}
	errs, done := inTime(ctx, 2*openTimeout, probes)
	if err := ctx.Err(); err != nil {
		return nil, fsapi.Wrap(fsapi.KindOf(err), err, "see whether the old server runs")
	}
	failed = map[string]error{}
	for i, where := range places {
		if !done[i] {
			errs[i] = fsapi.Errorf(fsapi.TimedOut, "%s does not answer", where)
		}
		if errs[i] != nil && !k.diskFailed(where, errs[i]) {
			return nil, errs[i]
		}
		failed[where] = errs[i]
	}
	return failed, nil
}

// diskFailed reports whether a drive that was found counts as missing after an error: a dying disk may
// still show its identity. A drive that the user has named must work.
func (k *KitRecovery) diskFailed(where string, err error) bool {
	broken := []fsapi.Kind{fsapi.IO, fsapi.Corrupt, fsapi.ReadOnly, fsapi.NoDevice, fsapi.TimedOut}
	return err != nil && slices.Contains(broken, fsapi.KindOf(err)) && !drives.IsURL(where) && !slices.Contains(k.req.Drives, where)
}

// Finish lets a server start on the data directory if the first group was restored and ctx has not ended, which
// it reports. In any case it gives what root has written to the owner of the data directory.
func (k *KitRecovery) Finish(ctx context.Context) (ready bool, err error) {
	if ready = k.restored && ctx.Err() == nil; ready {
		n := datadir.New(k.cfg, nil)
		err = n.Dir.EndRecovery(n.FS)
	}
	return ready && err == nil, errors.Join(err, k.owner.give(k.begun, slices.DeleteFunc(k.Places(), func(where string) bool { return k.absent[where] != nil })))
}
