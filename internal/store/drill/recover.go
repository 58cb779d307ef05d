package drill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/store/kit"
	"github.com/strakefs/strake/internal/store/readonly"
)

// ErrNeedsKey is wrapped by the error of a drill that was given no password or key, if the failure would also
// destroy all of the server's own.
var ErrNeedsKey = errors.New("give the recovery kit with --kit, or your own copy with --password-file or --key-file")

// Key is a password or key with which the server opens the keyring, and the place where it is stored.
type Key struct {
	KEK  keyring.KEK
	Name string // for people, as in "the password in /etc/strake/password"
	At   Place
}

// run is one drill. Not for concurrent use.
type run struct {
	o            *Options
	req          api.Drill
	plan         *plan
	out          api.DrillResult
	emit         func(api.DrillEvent) error
	lastProgress time.Time // when progress was last reported

	keys *keyring.Keyring // nil: none would be left
	// present lists the files that should be recovered. surviving is the metadata that a recovery would have, or
	// nil if there is none. They are the same pointer if no change would be lost, and both equal Options.Meta if
	// the drill reads the live metadata.
	present, surviving *meta.Store
	reached            kv.Seq                   // the newest batch in surviving
	suspects           map[fsapi.SegmentID]bool // unreadable in earlier drills, and so always in the sample
	failed             map[fsapi.SegmentID]bool // unreadable in this drill
	damaged            bool                     // something that a recovery needs is damaged, in at least one copy
	closers            []func() error

	downloaded atomic.Int64          // bytes read from buckets
	outage     atomic.Pointer[error] // of a place that was inaccessible while its metadata was read
}

func (r *run) note(format string, args ...any) {
	r.out.Notes = append(r.out.Notes, fmt.Sprintf(format, args...))
}

// fault records a finding that contradicts the server's records.
func (r *run) fault(format string, args ...any) {
	r.out.Fault = strings.TrimPrefix(r.out.Fault+"; "+fmt.Sprintf(format, args...), "; ")
}

// progressEvery is the least time between two reports of progress.
const progressEvery = 200 * time.Millisecond

func (r *run) progress(e api.DrillEvent) error {
	if time.Since(r.lastProgress) < progressEvery {
		return nil
	}
	r.lastProgress = time.Now()
	return r.emit(e)
}

// do runs the drill and fills out.
func (r *run) do(ctx context.Context) (err error) {
	defer func() {
		for _, end := range slices.Backward(r.closers) {
			err = errors.Join(err, end())
		}
	}()
	r.findDrives(ctx)
	r.out.DrillPlan = r.plan.describe()
	for _, at := range r.out.Lost {
		if at.Why == whyUnreachable {
			r.out.Unreachable = append(r.out.Unreachable, at.Name)
		}
	}
	if err := r.emit(api.DrillEvent{Plan: &r.out.DrillPlan}); err != nil {
		return err
	}
	if s, err := r.o.Survival(ctx); err == nil { // the drill itself does not depend on status
		r.out.Verdict = r.plan.verdict(s)
	}
	promised := r.promised(ctx)
	known := r.out.Fault
	if err := r.recover(ctx); err != nil {
		return err
	}
	if outage := r.outage.Load(); outage != nil && (r.out.Fault != known || r.surviving == nil) { // the copy may be intact (D28)
		r.out.Fault = known
		return fsapi.Codef(fsapi.IO, fsapi.CodeOutage, "no file was checked, because a copy of the metadata cannot be read now: %w", *outage)
	}
	r.damaged = r.damaged || r.out.Fault != ""
	if promised && r.surviving == nil && r.out.Fault == "" && r.promised(ctx) {
		r.fault("status says that this failure is survived, but no metadata would be left")
	}
	if r.plan.Takeover != nil && !r.out.Scheduled && r.plan.origin() == fromVoters { // status reports it all the time
		if why := r.plan.Takeover(ctx, r.plan.dataLost); why != "" {
			r.fault("the other voters might not take over: %s", why)
		}
	}
	if err := r.walk(ctx); err != nil {
		return err
	}
	if n := r.plan.UnsyncedBytes; n > 0 && r.plan.dataLost(r.plan.Machine) {
		r.note("%s that were written but not synced are in memory only, and not covered", units.Size(n).Short())
	}
	r.out.OK = r.out.LostFiles == 0 && r.out.Fault == "" && r.out.Error == ""
	if r.o.Repair != nil && (r.damaged || !r.out.Scheduled) { // otherwise the scheduled scrub checks the same
		r.out.Notes = append(r.out.Notes, r.o.Repair(ctx, r.damaged, r.out.Scheduled)...)
	}
	return nil
}

// findDrives marks a drive as lost if the server has it open, but neither a restart nor a recovery would find
// it.
func (r *run) findDrives(ctx context.Context) {
	for _, at := range r.plan.surviving() {
		if at.Find == nil || r.out.Scheduled && at.sleeps() {
			continue
		}
		if err := at.Find(ctx); err != nil && fsapi.IsDamage(err) {
			at.undiscoverable = true
			r.fault("a recovery would not find drive %s at %s: %v", at.Name, at.Where, err)
		} else if err != nil {
			r.note("whether a recovery would find drive %s was not checked: %v", at.Name, err)
		}
	}
}

// promised reports whether status says, now, that the store survives the failure.
func (r *run) promised(ctx context.Context) bool {
	s, err := r.o.Survival(ctx)
	return err == nil && slices.ContainsFunc(s.Failures, func(f api.SurvivalFailure) bool { return f.Survives && r.plan.within(&f) })
}

// recover opens the keyring and the metadata that would be left.
func (r *run) recover(ctx context.Context) error {
	from, copies := r.plan.origin(), r.copies()
	// Take the snapshot before reading the copies. Any change in it that they lack was at risk when the drill
	// began.
	start, err := readonly.Freeze(r.o.Engine)
	if err != nil {
		return err
	}
	r.closers = append(r.closers, start.Close)
	if err := r.unlock(ctx, from, copies); err != nil {
		return err
	}
	var e kv.Engine
	switch {
	case from == fromCopies:
		if r.plan.Voters != nil {
			r.note("no majority of voters would be left: the cluster stops until you run 'strake cluster recover' on one of them, " +
				"or rebuild it from the drives as this drill does")
		}
		e, err = r.restore(ctx, copies, true)
	case from == fromShared && r.o.Follow != nil && r.overLimit(r.plan.MetadataBytes):
		err = errDownloadLimit
	case from == fromShared && r.o.Follow != nil:
		r.downloaded.Add(r.plan.MetadataBytes)
		e, err = r.follow(ctx)
	default:
		r.useLiveMetadata(from)
		if err := start.Close(); err != nil {
			return err
		}
		if _, err = r.restore(ctx, copies, false); errors.Is(err, errDownloadLimit) {
			r.noteLimit("the copy of the metadata on " + names(copies) + " was not verified")
			return nil
		}
		return err
	}
	if errors.Is(err, errDownloadLimit) {
		r.present, r.surviving, r.out.Metadata = r.o.Meta, r.o.Meta, "it would be left in a bucket, but was not read: the server's own stands in for it"
		r.noteLimit(fmt.Sprintf("the metadata (%s) was not restored", units.Size(r.plan.MetadataBytes).Short()))
		return start.Close()
	}
	if err != nil {
		return err
	}
	if r.present, err = meta.OpenReadOnly(ctx, start, meta.Options{}); err != nil || e == nil {
		return err
	}
	left, err := readonly.Freeze(e)
	if err != nil {
		return err
	}
	r.closers = append(r.closers, left.Close)
	if r.surviving, err = meta.OpenReadOnly(ctx, left, meta.Options{}); err != nil {
		return err
	}
	if r.out.AsOf == nil {
		at := left.Time()
		r.out.AsOf = &at
	}
	if !r.out.AsOf.Before(start.Time()) && r.reached >= start.Seq() {
		r.present = r.surviving
		return start.Close()
	}
	return nil
}

// useLiveMetadata makes the drill use the server's live metadata, for a failure that this survives.
func (r *run) useLiveMetadata(from origin) {
	r.present, r.surviving = r.o.Meta, r.o.Meta
	switch from {
	case fromVoters:
		left, need := r.plan.Voters(r.plan.dataLost)
		r.out.Metadata = fmt.Sprintf("%d voters would be left, and %d are needed", left, need)
		r.note("the disks of the other voters were not read: the leader's metadata stands in for theirs")
	case fromShared:
		r.out.Metadata = "it would be left in " + r.plan.shared().Where
		r.note("the drill assumes that TiKV runs on other machines, and reads it through the server")
	default:
		r.out.Metadata = "the server's own would be left"
	}
}

// copies returns the places whose metadata copies the drill reads. A scheduled drill wakes a disk only if it
// needs a copy and all surviving places spin down.
func (r *run) copies() []*Place {
	all := slices.DeleteFunc(r.plan.surviving(), func(at *Place) bool { return at.InEngineBucket })
	awake := slices.DeleteFunc(slices.Clone(all), (*Place).sleeps)
	if r.out.Scheduled && (len(awake) > 0 || r.plan.origin() != fromCopies) {
		return awake
	}
	return all
}

// expectedSeq returns the newest batch that any of the places has, according to the server.
func expectedSeq(places []*Place) (seq kv.Seq) {
	for _, at := range places {
		seq = max(seq, at.Seq)
	}
	return seq
}

func (r *run) readers(places []*Place) (list []drive.Drive) {
	for _, at := range places {
		list = append(list, outageRecorder{r.metered(at), &r.outage})
	}
	return list
}

// outageRecorder remembers that a drive was inaccessible, which a restore reports only as text.
type outageRecorder struct {
	drive.Drive
	last *atomic.Pointer[error]
}

func (d outageRecorder) record(err error) error {
	if fsapi.IsInaccessible(err) {
		d.last.Store(&err)
	}
	return err
}

// ReadAt implements drive.Drive.
func (d outageRecorder) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	n, err := d.Drive.ReadAt(ctx, name, off, p)
	return n, d.record(err)
}

// Stat implements drive.Drive.
func (d outageRecorder) Stat(ctx context.Context, name string) (drive.Blob, error) {
	b, err := d.Drive.Stat(ctx, name)
	return b, d.record(err)
}

// List implements drive.Drive.
func (d outageRecorder) List(ctx context.Context, prefix, after string, fn func(drive.Blob) error) error {
	return d.record(d.Drive.List(ctx, prefix, after, fn))
}

// names lists the first few places for a message.
func names(places []*Place) string {
	const limit = 4
	var list []string
	for _, at := range places[:min(limit, len(places))] {
		list = append(list, at.Name)
	}
	if len(places) > limit {
		return fmt.Sprintf("%s and %d more", strings.Join(list, ", "), len(places)-limit)
	}
	return strings.Join(list, ", ")
}

// findKeyring returns the wrapped keyring that a recovery would find, or nil, and describes its location.
func (r *run) findKeyring(ctx context.Context, from origin, copies []*Place) (data []byte, where string, err error) {
	if shared := r.plan.shared(); shared != nil && from != fromCopies {
		data, err = r.o.SharedKeyring(ctx)
		return data, "in " + shared.Where, fsapi.Wrap(fsapi.KindOf(err), err, "read the keyring in "+shared.Where)
	}
	found, err := checkpoint.Keyrings(ctx, r.readers(copies))
	if ctx.Err() != nil {
		return nil, "", ctx.Err()
	}
	if data = keyring.Newest(found); data != nil {
		return data, "on " + names(copies), nil
	}
	if expectedSeq(copies) > 0 {
		r.fault("no copy of the keyring on %s can be read: %v", names(copies), cmp.Or(err, error(fsapi.Corrupt)))
	}
	if from == fromCopies {
		return nil, "", nil
	}
	return r.o.Keys.Bytes(), "of the server", nil
}

// unlock opens the keyring that would be left, if there is one.
func (r *run) unlock(ctx context.Context, from origin, copies []*Place) error {
	data, where, err := r.findKeyring(ctx, from, copies)
	if err != nil || data == nil {
		return err
	}
	keys, err := r.candidates(from, data)
	if err != nil {
		return err
	}
	var failures []string
	wrong := true
	for i := range keys {
		key := &keys[i]
		if r.keys, err = keyring.ParseWith(ctx, data, key.KEK); err != nil {
			wrong = wrong && errors.Is(err, fsapi.Unauthorized)
			failures = append(failures, key.Name+": "+cause(err))
			continue
		}
		r.closers = append(r.closers, r.keys.Close)
		r.out.Keyring = fmt.Sprintf("the keyring %s opens with %s", where, key.Name)
		if from != fromVoters && r.plan.lost(&key.At) {
			r.note("%s would be lost, too: a recovery needs your own copy of it", key.Name)
		}
		return nil
	}
	text := fmt.Sprintf("the keyring %s does not open with %s", where, strings.Join(failures, "; nor with "))
	if !wrong {
		return fsapi.Errorf(fsapi.IO, "%s", text)
	}
	if r.out.Scheduled { // the server's own keys should have opened it
		r.fault("%s", text)
		return nil
	}
	return fsapi.Errorf(fsapi.Unauthorized, "%s", text)
}

// cause strips the generic prefixes from a keyring error, which leaves the reason why one key failed.
func cause(err error) string {
	parts := regexp.MustCompile(`keyring: |nothing given opens it: `).Split(err.Error(), -1)
	return parts[len(parts)-1]
}

// candidates returns the keys to try on the wrapped keyring in data: the one in the request, or else the
// server's surviving keys. A scheduled drill cannot prompt, so it also tries the keys that would be lost.
func (r *run) candidates(from origin, data []byte) ([]Key, error) {
	switch {
	case r.req.Password != "":
		return []Key{{KEK: keyring.Password([]byte(r.req.Password), keyring.Params{}), Name: "the password that you gave"}}, nil
	case len(r.req.Key) > 0:
		if k, err := kit.Parse(r.req.Key); err == nil {
			return []Key{{KEK: k.Key.KEK(), Name: "recovery kit " + k.Key.ID()}}, nil
		} else if kit.HasCodeLine(r.req.Key) { // mistyped, and no key file
			return nil, err
		}
		return []Key{{KEK: keyring.GivenKey(r.req.Key), Name: "the key file that you gave"}}, nil
	}
	wraps, err := keyring.Wrappings(data)
	if err != nil {
		return nil, err
	}
	own, err := r.o.OwnKeys()
	if err != nil {
		return nil, err
	}
	var left, lost []Key
	for _, key := range own {
		switch {
		case !slices.ContainsFunc(wraps, func(w keyring.Wrapping) bool { return w.Name == key.KEK.Name() }):
		case from != fromVoters && r.plan.lost(&key.At):
			lost = append(lost, key)
		default:
			left = append(left, key)
		}
	}
	if r.out.Scheduled {
		left = append(left, lost...)
	}
	switch {
	case len(left) > 0:
		return left, nil
	case len(lost) > 0:
		return nil, fsapi.Errorf(fsapi.Unauthorized, "%s would be lost, too, and a recovery needs it: %w", lost[0].Name, ErrNeedsKey)
	}
	return nil, fsapi.Errorf(fsapi.Unauthorized, "the server has no password or key that opens the keyring: %w", ErrNeedsKey)
}

// spareBytes is the disk space that a drill leaves free for the server's own metadata.
const spareBytes = 2 << 30

// scratch empties the scratch directory, now and at the end of the drill.
func (r *run) scratch() (*readonly.Scratch, error) {
	s := &readonly.Scratch{FS: r.o.FS, Dir: r.o.Scratch, Spare: spareBytes, User: "the drill", Log: r.o.Log}
	r.closers = append(r.closers, s.Close)
	return s, s.Reset()
}

// follow opens the metadata in the bucket as a new machine would. The engine is nil if the metadata is damaged
// or cannot be decrypted.
func (r *run) follow(ctx context.Context) (kv.Engine, error) {
	where := r.plan.shared().Where
	if r.keys == nil {
		r.out.Metadata = "it is in " + where + ", but cannot be decrypted"
		return nil, nil
	}
	cache, err := r.scratch()
	if err := errors.Join(err, r.emit(api.DrillEvent{Phase: "open the metadata", Unit: api.UnitBytes})); err != nil {
		return nil, err
	}
	e, err := r.o.Follow(ctx, r.keys.StoreKey(), cache)
	if fsapi.IsDamage(err) {
		r.out.Metadata = "it cannot be read from " + where
		r.fault("the metadata in %s cannot be read: %v", where, err)
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	r.closers = append(r.closers, e.Close)
	r.out.Metadata, r.reached = "read from "+where, e.LastSeq()
	return e, nil
}

// restore reads and verifies the copies of the metadata. With keep it also loads them into an engine, which is
// nil if no copy is usable. It returns errDownloadLimit if it had to stop early.
func (r *run) restore(ctx context.Context, copies []*Place, keep bool) (_ kv.Engine, err error) {
	if keep {
		r.out.Metadata = "no usable copy would be left"
	}
	if r.keys == nil || len(copies) == 0 {
		return nil, nil
	}
	if r.copyTooLarge(copies) {
		return nil, errDownloadLimit
	}
	before := r.downloaded.Load()
	job := readonly.Restore{
		From: r.readers(copies), StoreKey: r.keys.StoreKey(),
		Complete: func(res *checkpoint.Restored) bool {
			return len(res.Problems) == 0 && res.Gap == nil && res.Seq >= expectedSeq(copies)
		},
		Progress: func(bytes int64) error {
			if r.downloaded.Load() > before && r.overLimit(0) {
				return errDownloadLimit
			}
			return r.progress(api.DrillEvent{Phase: "read the metadata", Done: bytes, Unit: api.UnitBytes})
		},
	}
	if keep {
		if job.Into, err = r.scratch(); err != nil {
			return nil, err
		}
	}
	res, err := job.Run(ctx)
	if err != nil {
		return nil, err
	}
	damage := res.Damage
	r.damaged = len(res.Problems) > 0 && !res.Unlisted
	for _, p := range res.Problems[:min(len(res.Problems), 10)] {
		r.note("metadata copies: %s", p)
	}
	switch want := expectedSeq(copies); {
	case damage != nil && want > 0:
		r.fault("the copy of the metadata on %s cannot be read: %v", names(copies), damage)
	case damage != nil:
		r.note("there is no usable copy of the metadata on %s: %v", names(copies), damage)
	case res.Gap != nil && want > 0 && (res.Seq < want || res.Gap.Epoch > res.Epoch): // batch numbers compare only within an epoch
		r.fault("the copy of the metadata on %s is incomplete: %v", names(copies), res.Gap)
	case res.Seq < want:
		r.fault("the copy of the metadata on %s should reach batch %d, but can be read only up to %d", names(copies), want, res.Seq)
	case !keep:
		r.out.Metadata += "; its copy on " + names(copies) + " verifies"
	}
	if !keep || damage != nil || res.Seq == 0 {
		return nil, nil
	}
	at := res.Stamp.Time().UTC()
	r.out.Metadata, r.out.AsOf, r.reached = "restored from "+names(copies), &at, res.Seq
	return res.Engine, nil
}
