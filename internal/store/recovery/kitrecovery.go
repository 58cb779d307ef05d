package recovery

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/kit"
	"github.com/strakefs/strake/internal/store/readonly"
)

// KitRequest holds the arguments of NewKitRecovery.
type KitRequest struct {
	Kit    io.Reader
	Drives []string        // absolute paths and URLs of drives, which must be there
	Keys   *api.BucketKeys // of buckets, tried before those of the kit; may be nil
	// AcceptLoss goes on even if no checkpoint of the metadata is left, or the journal of a bucket store has a gap.
	// Any other gap is a risk for Confirm.
	AcceptLoss bool
	// ServerGone means that the user vouches that the old server is off. The recovery then skips the long wait
	// for a server that is idle on a bucket.
	ServerGone bool
	// FromDrives restores a store in a bucket or in TiKV from the copies on its drives, into the data directory. Without it,
	// that happens only if the engine is provably gone or damaged, and is a risk for Confirm.
	FromDrives bool
	// FirstOnly means that the caller restores no further groups, so that Resume does not either.
	FirstOnly bool
	// Confirm receives the risks of the recovery, as sentences, before anything is changed. An error aborts it.
	Confirm func(risks []string) error
	// Notify shows a progress message to the user.
	Notify func(text string)
	// Undoable is as in RebuildRequest, and gets the metadata group.
	Undoable func(group uint32)
	Vet      Vet
}

// KitRecovery brings a store back with its recovery kit: it finds the drives, rebuilds each metadata group from
// them, and leaves a data directory that a server starts on as it is. Call Restore for the first group, then for
// the others, then Finish; or only Try and TryGroup. Not safe for concurrent use.
type KitRecovery struct {
	req    KitRequest
	kit    *kit.Kit
	cfg    config.Config // of the node, with the kit's engine
	finder *finder       // of the first group
	places []string      // of all drives that it has found, also of those that the recovery then leaves out
	owner  *owner
	master *keyring.Master // of the first group, once that was read

	lock    io.Closer     // of datadir.Layout.LockRecovery, or nil
	resumed *resumeRecord // nil unless a start continues the recovery
	gapPlan Plan          // for a store in a bucket; zero unless its journal has a gap
	mount   Mount         // of the lost server

	late       bool   // the metadata in the bucket needs a completion
	leftEngine string // says why the kit's engine is not used, and what follows; "": it is used, or there is none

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
	k := &KitRecovery{req: req, cfg: cfg, kit: parsed, finder: newFinder(osfs.OS{}), owner: ownerOf(cfg.Data.Dir)}
	k.finder.store, k.finder.given, k.finder.hints = parsed.Store, req.Keys, parsed.Drives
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
	if err := k.locate(ctx); err != nil {
		return nil, errors.Join(err, k.finder.close())
	}
	if err := k.chooseMetadata(ctx); err != nil {
		return nil, errors.Join(err, k.finder.close())
	}
	return k, nil
}

// engine returns the bucket or TiKV cluster that holds the metadata, or nil if it is restored from the drives.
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

// locate looks at the named places, at those of the kit, the data directory and the configuration, and then in
// all mounted file systems.
func (k *KitRecovery) locate(ctx context.Context) error {
	n := datadir.New(k.cfg, nil)
	k.finder.scan(ctx, k.req.Drives, append(k.finder.hinted(), configuredPlaces(&n)...))
	k.finder.searchMounts(ctx, slices.DeleteFunc(k.finder.hinted(), drives.IsURL))
	if err := ctx.Err(); err != nil {
		return fsapi.Wrap(fsapi.KindOf(err), err, "look for the drives")
	}
	for _, where := range k.req.Drives {
		if err := k.finder.absenceError(where); err != nil {
			return fsapi.Errorf(fsapi.KindOf(err), "--drive %s: %w", where, err)
		}
	}
	if len(k.finder.found) == 0 && (k.engine() == nil || k.req.FromDrives) {
		return fsapi.Errorf(fsapi.NotExist, "%s. Mount its disks, or name them with --drive. If the keys of a bucket were changed, give them with --access-key",
			strings.Join(slices.Insert(k.missingKitDrives(), 0, "no drive of the store was found"), "; "))
	}
	k.announce()
	return nil
}

func (k *KitRecovery) announce() {
	k.places = k.finder.places()
	k.finder.announce(k.req.Notify)
}

// missingKitDrives names the drives of the kit that are not where they were.
func (k *KitRecovery) missingKitDrives() (list []string) {
	for _, d := range k.kit.Drives {
		if err := k.finder.absenceError(d.Where); err != nil {
			list = append(list, fmt.Sprintf("drive %s is not at %s (%s)", d.Name, d.Where, problem.OneLine(err)))
		}
	}
	return list
}

// Places returns the paths and URLs of the drives that were found.
func (k *KitRecovery) Places() []string { return slices.Clone(k.places) }

// Try is a dry run of Restore: it finds the drives and reads their metadata. It returns the time of the last
// change, or zero if a bucket or TiKV holds the metadata. It changes nothing, so the server may be running. It
// fails with fsapi.Corrupt if the metadata has a gap, or if the bucket or TiKV has lost it.
func (k *KitRecovery) Try(ctx context.Context) (asOf time.Time, err error) {
	r := k.newRun(k.cfg, func(api.FsckEvent) error { return nil })
	defer func() { err = errors.Join(err, r.CloseLayers()) }()
	if k.leftEngine != "" {
		k.req.Notify(k.leftEngine)
	}
	var recs []meta.DriveRecord
	if k.engine() != nil {
		err = k.unlockShared(ctx, r)
	} else {
		recs, asOf, err = k.verifyMetadata(ctx, r)
	}
	if recs == nil { // prefer the records: the kit may name drives that were replaced since
		for _, text := range k.missingKitDrives() {
			k.req.Notify(text)
		}
	}
	for _, rec := range k.finder.missing(recs) {
		k.req.Notify("drive " + k.finder.notFound(rec))
	}
	if err == nil && len(k.finder.missing(recs)) > 0 {
		k.nameUnreadable(ctx, r)
	}
	if err == nil && k.gapPlan.journalGap != nil {
		err = fsapi.Errorf(fsapi.Corrupt,
			"%v. In a recovery the %s. If the server still runs, 'strake fsck --online --repair' repairs this", k.gapPlan.journalGap, goesBack)
	} else if err == nil && r.gap != nil {
		err = fsapi.Errorf(fsapi.Corrupt, "%v. %s. If the server still runs, 'strake job start scrub deep' repairs this", r.gap, gapAdvice(r.gap))
	}
	if err == nil && k.leftEngine != "" && !k.req.FromDrives {
		err = fsapi.Errorf(fsapi.Corrupt, "only the drives have the metadata, as of %s. If the server still runs, try 'strake fsck --online --repair'",
			asOf.Format(time.RFC3339))
	}
	return asOf, err
}

// nameUnreadable tells the user which files a recovery would take back, or could not read. It stages the metadata in a temporary directory,
// encrypted with a key that only this process has.
func (k *KitRecovery) nameUnreadable(ctx context.Context, r *rebuild) {
	r.FS, r.Dir.Path, r.notify = readonly.Ephemeral(r.FS), os.TempDir(), func(string) {}
	survey := func(ctx context.Context, s *staged) error {
		if err := r.completeFor(ctx, s, r.finder.drives()); err != nil {
			return err
		}
		return r.surveyContent(ctx, s, r.finder.drives())
	}
	var out RestoreResult
	err := r.useScratchDir()
	if err == nil {
		out, err = r.replace(ctx, procedure{dryRun: true, load: r.loadNewest, adjust: survey})
	}
	if err != nil {
		k.req.Notify("cannot tell which files need the missing drives: " + problem.OneLine(err))
	}
	for _, line := range slices.Concat(out.Unfinished, out.ContentLines(0)) {
		k.req.Notify(line)
	}
}

// TryGroup is Try for the further group of cfg, from its places. Call it after Try.
func (k *KitRecovery) TryGroup(ctx context.Context, cfg config.Config, from []string) (asOf time.Time, err error) {
	r := k.newRun(cfg, func(api.FsckEvent) error { return nil })
	r.finder.scan(ctx, nil, from)
	if _, asOf, err = k.verifyMetadata(ctx, r); err == nil && r.gap != nil {
		err = fsapi.Errorf(fsapi.Corrupt, "%v. %s", r.gap, gapAdvice(r.gap))
	}
	return asOf, errors.Join(err, r.CloseLayers())
}

// newRun returns the rebuild of one group. It logs nothing: the log would only repeat that drives are missing.
func (k *KitRecovery) newRun(cfg config.Config, emit func(api.FsckEvent) error) *rebuild {
	r := &rebuild{Node: datadir.New(cfg, slog.New(slog.DiscardHandler)), emit: emit, notify: k.req.Notify, vet: k.req.Vet, finder: k.finder, alone: true}
	if cfg.Group != 0 {
		r.finder = newFinder(r.FS)
		r.finder.parent, r.finder.unowned = k.finder, true
	}
	r.OnClose(r.finder.close)
	return r
}

// verifyMetadata calls rebuild.verifyMetadata with the kit's key. Only the first group searches for more
// drives, because a further group keeps its data inside those of the first.
func (k *KitRecovery) verifyMetadata(ctx context.Context, r *rebuild) ([]meta.DriveRecord, time.Time, error) {
	unlock := func(ctx context.Context) error {
		data, err := newestKeyring(ctx, r.finder.drives())
		if err != nil {
			return fsapi.Errorf(fsapi.NotExist, "the drives that were found have no readable keyring; "+
				"a bucket has one only if a storage policy uses it. Mount the other disks, or name them with --drive")
		}
		return k.parseKeyring(ctx, r, data)
	}
	return r.verifyMetadata(ctx, unlock, func(recs []meta.DriveRecord) bool {
		if r.Config.Group != 0 {
			return false
		}
		defer k.announce()
		return k.finder.follow(ctx, recs, r.Keys.StoreKey(), true)
	})
}

// sharedKeyring reads the wrapped keyring in the configured bucket or TiKV cluster.
func (r *rebuild) sharedKeyring(ctx context.Context) ([]byte, error) {
	objects, err := r.SharedPart(ctx, datadir.BucketKeys)
	if err != nil {
		return nil, err
	}
	r.OnClose(objects.Close)
	data, err := r.KeyringIn(ctx, objects).Load()
	return data, fsapi.Wrap(fsapi.KindOf(err), err, "read the keyring in "+r.Config.Engine.URL)
}

// unlockShared opens the keyring in the bucket or in TiKV, in memory, and checks a bucket's journal.
func (k *KitRecovery) unlockShared(ctx context.Context, r *rebuild) error {
	data, err := r.sharedKeyring(ctx)
	if err != nil {
		return err
	}
	if err := k.parseKeyring(ctx, r, data); err != nil || !r.Config.Engine.Bucket() {
		return err
	}
	r.checking = true
	if k.gapPlan, err = r.planGap(ctx); err == nil && k.gapPlan.journalGap == nil {
		if k.late, err = r.hasLateData(ctx); k.late {
			k.req.Notify("the newest data had not reached the drives that were found: the files go back to their last complete state, if there is one")
		}
		k.late = k.late || err != nil // the completion looks again
	}
	r.checking = false
	if k.gapPlan.journalGap != nil {
		k.req.Notify("the bucket has all metadata as of " + k.gapPlan.As.Format(time.RFC3339))
		for _, line := range k.gapPlan.Lines(true) {
			k.req.Notify(line)
		}
	}
	if err != nil && !errors.Is(err, fsapi.Corrupt) && ctx.Err() == nil { // the store may open all the same
		k.req.Notify("the metadata in the bucket was not checked beforehand: " + problem.OneLine(err))
		return nil
	}
	return err
}

func (k *KitRecovery) parseKeyring(ctx context.Context, r *rebuild, data []byte) error {
	keys, err := keyring.ParseWith(ctx, data, k.kit.Key.KEK(), k.master.KEK())
	if errors.Is(err, fsapi.Unauthorized) {
		return fsapi.Errorf(fsapi.Unauthorized, "kit %s does not open the keyring: it was revoked, "+
			"or is newer than what these drives have. Use another kit, or the password with 'strake fsck --rebuild'", k.kit.Key.ID())
	}
	if err != nil {
		return err
	}
	if r.Keys = keys; r.Config.Group == 0 {
		k.master = keys.Master()
	}
	r.OnClose(keys.Close)
	return nil
}

// refuseRunning fails if a server still uses one of the drives: two servers would destroy each other's data
// (D17). A drive that cannot be checked is treated as absent.
func (k *KitRecovery) refuseRunning(ctx context.Context, r *rebuild) error {
	quick := k.req.ServerGone || r.Config.Group != 0 // the long wait for group 0 stands for the whole cluster
	probe := drives.Probe{Node: &r.Node, Quick: quick, Waiting: announceWait(k.req.Notify)}
	var probes []func() error
	timeout := 2 * openTimeout
	for _, s := range r.finder.found {
		if drives.IsURL(s.where) {
			timeout = 2 * (openTimeout + drives.PresencePoll)
		}
		probes = append(probes, func() error {
			used, err := probe.InUse(ctx, s.where, s.keys)
			if used {
				return fsapi.Errorf(fsapi.Busy, "the old server still runs, and uses %s: stop it first. "+
					"To try the kit without taking the store over, add --dry-run", s.where)
			}
			return fsapi.Wrap(fsapi.KindOf(err), err, "see whether a server uses it")
		})
	}
	places := r.finder.places()
	for i, err := range runProbes(ctx, timeout, probes, errNoAnswer) {
		if errors.Is(err, fsapi.Busy) {
			return err
		} else if err != nil {
			r.finder.drop(places[i], err)
		}
	}
	return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "see whether the old server runs")
}

// diskFailed reports whether a drive that was found counts as missing after an error: a dying disk may
// still show its identity. A drive that the user has named must work.
func (k *KitRecovery) diskFailed(where string, err error) bool {
	if err == nil || drives.IsURL(where) {
		return false
	}
	if named := slices.Contains(k.req.Drives, where); named {
		return false
	}
	broken := []fsapi.Kind{fsapi.IO, fsapi.Corrupt, fsapi.ReadOnly, fsapi.NoDevice, fsapi.TimedOut}
	return slices.Contains(broken, fsapi.KindOf(err))
}

// Finish ends the recovery, and reports whether a server may now start on the data directory. That requires
// that the first group was restored and ctx has not ended. In any case it hands the files that root has created
// to the owner of the data directory.
func (k *KitRecovery) Finish(ctx context.Context) (ready bool, err error) {
	if ready = k.restored && ctx.Err() == nil; ready {
		n := datadir.New(k.cfg, nil)
		err = n.Dir.EndRecovery(n.FS)
	}
	return ready && err == nil, errors.Join(err, k.close(), k.owner.chown(k.begun, k.usablePlaces()))
}

func (k *KitRecovery) usablePlaces() []string {
	return slices.DeleteFunc(k.Places(), func(where string) bool { return k.finder.absent[where] != nil })
}

func (k *KitRecovery) close() error {
	err := k.finder.close()
	if k.lock != nil {
		err, k.lock = errors.Join(err, k.lock.Close()), nil
	}
	return err
}
