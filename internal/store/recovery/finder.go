package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	neturl "net/url"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/bucket"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/backend/rollback"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/store/backup"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/kit"
)

// finder locates the drives of a store for every kind of recovery. Callers differ only in the locations where
// they start, and in which missing drives are fatal. It keeps one image of each drive: the one that the user
// named, or else the newest. Until openForWriting it writes nothing, so a server may be using the drives. Not
// safe for concurrent use.
type finder struct {
	fs      osfs.FS
	machine datadir.Machine  // opens buckets
	counts  *provider.Counts // of the requests to buckets; may be nil
	store   identity.StoreID // zero until setStore: the drives of any store are taken
	// unowned accepts a drive whose owner record is unreadable, at a location that the caller gives. Only the
	// keyring then shows that it belongs to the store.
	unowned bool
	// onlyReads accepts every drive that another store has taken over, since none will be taken back.
	onlyReads bool

	given  *api.BucketKeys            // by the user; may be nil
	hints  []kit.Place                // from a kit, with their keys
	stored map[string]*api.BucketKeys // from the metadata, by drives.BucketPlace
	parent *finder                    // of the first group, in whose buckets a further group has its drives; may be nil

	found  []probeResult
	absent map[string]error // why there is no drive at a place
	opened []io.Closer
}

func newFinder(fs osfs.FS) *finder {
	return &finder{fs: fs, stored: map[string]*api.BucketKeys{}, absent: map[string]error{}}
}

// probeResult is the outcome of opening one location.
type probeResult struct {
	where      string
	err        error // if set, only where is valid
	drive      drive.Drive
	store      identity.StoreID // whose metadata it shows: its owner, unless taken; zero: unknown
	keys       *api.BucketKeys  // that opened it; nil: those of the environment, or none
	generation uint64           // of two images of a drive, the newer has the higher one
	named      bool             // the user named this location, so a newer image does not replace it
	announced  bool

	taken     bool               // another store has taken it over
	released  bool               // it has no owner, and so counts only if it is taken
	wrappings []keyring.Wrapping // of the keyring on a taken drive
}

// openMode says how a place is opened. The zero value reads a drive.
type openMode struct {
	write, unowned, backup bool
	sought                 soughtStore
}

// openTimeout is longer than a server's: a disk that spins up or recovers may hold the only copy.
const openTimeout = time.Minute

// probe opens a place with the first of keys that works, or reports the first error. It may run concurrently with all methods.
func (f *finder) probe(ctx context.Context, where string, mode openMode, keys ...*api.BucketKeys) probeResult {
	root, former := cutFormer(where)
	if root != where && mode.write {
		return probeResult{where: where, err: fsapi.Errorf(fsapi.Invalid, "only 'strake extract' reads a former store by this path: "+
			"to recover that store, give its recovery kit and --drive %s", root)}
	}
	if root != where {
		mode.sought.id = former
	}
	var first error
	for _, k := range keys {
		s := probeResult{where: root, keys: k}
		d, err := f.open(ctx, &s, mode)
		if err == nil {
			mark, _ := rollback.ReadMark(ctx, d) // without one it counts as the oldest image
			d = s.viewFor(ctx, d, mode.sought, mark.Store)
			if s.released && !s.taken {
				_ = d.Close() // nothing was written
				return probeResult{where: where, err: errNoDrive}
			}
			s.where, s.drive, s.generation = where, backup.At(d, where), mark.Generation
			return s
		}
		first = cmp.Or(first, err)
	}
	return probeResult{where: where, err: first}
}

// open opens s.where with s.keys, and sets s.store.
func (f *finder) open(ctx context.Context, s *probeResult, mode openMode) (drive.Drive, error) {
	role := identity.Drive
	admit := func(o identity.Owner, err error, readIdentity func() (identity.Identity, error)) error {
		switch s.store = o.Store; {
		case err != nil && mode.unowned && fsapi.IsDamage(err):
			return nil
		case errors.Is(err, fsapi.NotExist):
			s.released = true
			if id, err := readIdentity(); err != nil || id.Role != identity.Drive {
				return errNoDrive
			}
			return nil
		case err != nil || !mode.backup:
			return err
		}
		id, err := readIdentity()
		role = id.Role
		return err
	}
	if !drives.IsURL(s.where) {
		o, err := dir.ReadOwner(f.fs, s.where)
		if err := admit(o, err, func() (identity.Identity, error) { return dir.ReadIdentity(f.fs, s.where) }); err != nil {
			return nil, err
		}
		return dir.Open(dir.Options{FS: f.fs, Path: s.where, Name: s.where, Role: role, ReadOnly: !mode.write})
	}
	objects, err := drives.OpenBucketOn(ctx, f.machine, s.where, s.keys, provider.Options{Counts: f.counts})
	if err != nil {
		return nil, err
	}
	o, err := bucket.ReadOwner(ctx, objects)
	if err := admit(o, err, func() (identity.Identity, error) { return bucket.ReadIdentity(ctx, objects) }); err != nil {
		return nil, errors.Join(err, objects.Close())
	}
	d, err := bucket.Open(ctx, bucket.Options{Store: objects, Name: s.where, Role: role, ReadOnly: !mode.write})
	if err != nil {
		return nil, errors.Join(err, objects.Close())
	}
	return d, nil
}

// keysToTry returns the keys that may open a place; nil stands for those of the environment. named: the user has given
// the place, which may be a bucket of the kit at a new address.
func (f *finder) keysToTry(where string, named bool) (list []*api.BucketKeys) {
	if !drives.IsURL(where) || strings.HasPrefix(where, "file:") {
		return []*api.BucketKeys{nil}
	}
	if f.parent != nil {
		for _, s := range f.parent.found {
			if sameBucket(s.where, where) {
				list = append(list, s.keys)
			}
		}
		if list != nil {
			return list
		}
	}
	for _, keys := range []*api.BucketKeys{f.given, f.stored[drives.BucketPlace(where)]} {
		if keys != nil {
			list = append(list, keys)
		}
	}
	for i := range f.hints {
		if d := &f.hints[i]; d.Keys.SecretKey != "" && (named || sameBucket(d.Where, where)) {
			list = append(list, &d.Keys)
		}
	}
	return append(list, nil)
}

// sameBucket reports whether two URLs are of one bucket, whatever their prefixes.
func sameBucket(a, b string) bool {
	u, uerr := neturl.Parse(a)
	v, verr := neturl.Parse(b)
	return uerr == nil && verr == nil && u.Scheme != "" && u.Scheme == v.Scheme && u.Host == v.Host && u.Query().Get("endpoint") == v.Query().Get("endpoint")
}

// keysRefused reports whether an error of the drive at where calls for other bucket keys.
func keysRefused(where string, err error) bool {
	return (strings.HasPrefix(where, "s3:") || strings.HasPrefix(where, "az:")) && (errors.Is(err, fsapi.Unauthorized) || errors.Is(err, fsapi.Access))
}

// absenceError returns f.absent[where]. If the bucket refused the keys, it adds the advice to use --access-key.
func (f *finder) absenceError(where string) error {
	err := f.absent[where]
	if keysRefused(where, err) {
		return fsapi.Codef(fsapi.KindOf(err), fsapi.CodeBucketKeys, "%w; give the bucket's current keys with --access-key", err)
	}
	return err
}

// scan concurrently probes the locations that the user has named, and others. Each ends up in f.found or
// f.absent, unless it holds a second image of a drive.
func (f *finder) scan(ctx context.Context, named, others []string) {
	f.scanAs(ctx, openMode{unowned: f.unowned}, named, others)
}

// hinted returns the places of hints.
func (f *finder) hinted() (list []string) {
	for _, d := range f.hints {
		list = append(list, d.Where)
	}
	return list
}

// scanAs is like scan with an explicit mode. It reports whether f.found has changed.
func (f *finder) scanAs(ctx context.Context, mode openMode, named, others []string) (changed bool) {
	places := slices.Clone(named)
	for _, where := range others {
		if !slices.Contains(places, where) {
			places = append(places, where)
		}
	}
	mode.sought = f.sought()
	var probes []func() probeResult
	for i, where := range places {
		keys := f.keysToTry(where, i < len(named))
		probes = append(probes, func() probeResult { return f.probe(ctx, where, mode, keys...) })
	}
	results := runProbes(ctx, openTimeout, probes, probeResult{err: errNoAnswer})
	for i := range results {
		results[i].where, results[i].named = places[i], i < len(named)
	}
	f.refuseTaken(results)
	for _, s := range results {
		changed = f.add(s) || changed
	}
	return changed
}

var (
	errNoAnswer   = fsapi.Errorf(fsapi.TimedOut, "it does not answer")
	errNoDrive    = fsapi.Errorf(fsapi.NotExist, "no drive of this store is there")
	errOtherStore = fsapi.Errorf(fsapi.NotExist, "the drive there belongs to another store")
)

// add records the result of a probe, and reports whether it is a new drive or a newer image of one.
func (f *finder) add(s probeResult) bool {
	if s.err == nil {
		if f.opened = append(f.opened, s.drive); f.foreign(s.store) {
			s.err = errOtherStore
		}
	}
	if f.absent[s.where] = s.err; s.err != nil {
		return false
	}
	switch o := f.byID(s.drive.Info().ID); {
	case o == nil:
		f.found = append(f.found, s)
	case !o.named && o.where != s.where && s.generation > o.generation:
		*o = s
	default:
		return false
	}
	return true
}

func (f *finder) foreign(owner identity.StoreID) bool {
	return owner != f.store && owner != identity.StoreID{} && f.store != identity.StoreID{}
}

// setStore sets the store, and drops the drives of others.
func (f *finder) setStore(id identity.StoreID) {
	f.store = id
	for _, s := range slices.Clone(f.found) {
		if f.foreign(s.store) {
			f.drop(s.where, errOtherStore)
		}
	}
}

// drop makes a drive that was found count as absent.
func (f *finder) drop(where string, why error) {
	f.found, f.absent[where] = slices.DeleteFunc(f.found, func(s probeResult) bool { return s.where == where }), why
}

func (f *finder) byID(id fsapi.DriveID) *probeResult {
	if i := slices.IndexFunc(f.found, func(s probeResult) bool { return s.drive.Info().ID == id }); i >= 0 {
		return &f.found[i]
	}
	return nil
}

// missing returns the records of the drives that are in use, and were not found.
func (f *finder) missing(recs []meta.DriveRecord) []meta.DriveRecord {
	return slices.DeleteFunc(slices.Clone(recs), func(rec meta.DriveRecord) bool {
		return f.byID(rec.ID) != nil || drives.WantedState(rec) == drive.Retired
	})
}

// notFound describes a missing drive. The caller puts the word "drive" in front.
func (f *finder) notFound(rec meta.DriveRecord) string {
	text := fmt.Sprintf("%s was not found. It was at %s", rec.Name, rec.Where)
	if err := f.absenceError(withoutNode(rec.Where)); err != nil && !errors.Is(err, fsapi.NotExist) {
		text += " (" + problem.OneLine(err) + ")"
	}
	return text
}

func withoutNode(where string) string {
	if _, path, onNode := drives.SplitNodePath(where); onNode {
		return path
	}
	return where
}

// learnKeys takes the stored keys of a bucket from its record, and reports whether they are new.
func (f *finder) learnKeys(rec meta.DriveRecord, storeKey []byte) bool {
	keys, _ := drives.OpenKeys(storeKey, rec) // others may open it
	was := f.stored[drives.BucketPlace(rec.Where)]
	f.stored[drives.BucketPlace(rec.Where)] = cmp.Or(keys, was)
	return keys != nil && (was == nil || *was != *keys)
}

// follow looks for the missing drives at their recorded places, which a kit may be too old to know, and with search also
// in the mounted file systems. It reports whether it has found any. Their metadata may be newer than recs.
func (f *finder) follow(ctx context.Context, recs []meta.DriveRecord, storeKey []byte, search bool) bool {
	var places []string
	for _, rec := range f.missing(recs) {
		where := withoutNode(rec.Where)
		if err := f.absent[where]; f.learnKeys(rec, storeKey) && !errors.Is(err, fsapi.TimedOut) || err == nil {
			places = append(places, where)
		}
	}
	more := f.scanAs(ctx, openMode{}, nil, places)
	if places = slices.DeleteFunc(places, drives.IsURL); search && len(places) > 0 && len(f.missing(recs)) > 0 {
		more = f.searchMounts(ctx, places) || more
	}
	return more
}

// openForWriting opens the drives again, which locks directories and proves that they take writes. Those that fail become
// absent. It claims none.
func (f *finder) openForWriting(ctx context.Context) {
	was := f.found
	var probes []func() probeResult
	for _, s := range was {
		mode := openMode{write: true, unowned: true, sought: soughtStore{id: s.store}}
		probes = append(probes, func() probeResult { return f.probe(ctx, s.where, mode, s.keys) })
	}
	f.found = nil
	for i, s := range runProbes(ctx, openTimeout, probes, probeResult{err: errNoAnswer}) {
		s.where, s.named, s.announced = was[i].where, was[i].named, was[i].announced
		f.add(s)
	}
}

// announce tells the user of each drive, once.
func (f *finder) announce(notify func(string)) {
	for i := range f.found {
		if s := &f.found[i]; !s.announced {
			s.announced = true
			notify("found a drive at " + s.where)
		}
	}
}

func (f *finder) places() (list []string) {
	for _, s := range f.found {
		list = append(list, s.where)
	}
	return list
}

func (f *finder) drives() (list []drive.Drive) {
	for _, s := range f.found {
		list = append(list, s.drive)
	}
	return list
}

// close closes all drives. Their Info stays valid, and it may be called again.
func (f *finder) close() error { return closeInReverse(&f.opened) }

// FindDrive looks for a drive of the open store n at its recorded place, as a recovery on this machine would. It writes
// nothing, and returns within a minute. fsapi.IsDamage tells a drive that cannot be identified from an outage.
func FindDrive(ctx context.Context, n *datadir.Node, rec meta.DriveRecord) error {
	f := newFinder(n.FS)
	defer func() { _ = f.close() }() // nothing was written
	if f.store = datadir.StoreID(n.Keys.StoreKey()); rec.Kind == drives.KindBucket {
		f.counts = n.Meter.Counts(rec.Where)
	}
	recs := []meta.DriveRecord{rec}
	if f.follow(ctx, recs, n.Keys.StoreKey(), false); len(f.missing(recs)) == 0 {
		return nil
	}
	return cmp.Or(f.absent[withoutNode(rec.Where)], fsapi.Errorf(fsapi.NotExist, "another drive is there"))
}
