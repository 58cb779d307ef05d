package volumes

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/vfs/local"
)

const (
	// A round frees a margin beyond what the write needs, so that writers seldom wait and share its cost. The margin
	// is 1/marginDivisor of the store, up to local.MaxSpaceMargin. A round starts when half of it is used.
	marginDivisor = 32
	// blockedTimeout is how long writers wait for space that cannot be given up right now.
	blockedTimeout = time.Minute
	// settleTimeout is how long a file system may take to show deleted files as free space. ZFS takes 5 seconds.
	settleTimeout = 10 * time.Second
	// After maxUnseen rounds in a row whose deletions did not show as free space, precious sources are spared for
	// unseenPause.
	maxUnseen, unseenPause = 3, 10 * time.Minute
	// spacePoll is the polling interval during blockedTimeout and settleTimeout.
	spacePoll = 250 * time.Millisecond
	// A round that frees nothing is repeated for at most 1/futileShare of the time.
	futileShare = 10
)

var errExhausted = fsapi.Errorf(fsapi.NoSpace, "no more space can be given up")

// Space frees space for writes when the drives are full, and counts how much it could free, so that statfs can
// report that as available (D30).
//
// It works in rounds, one at a time. A round measures the drives and frees space from the first of its sources
// that has any, so garbage and cached copies always go before trash and snapshots. The newest of those never go
// (floor.go). Safe for concurrent use.
type Space struct {
	o       *Options
	volumes *Table
	counter spaceCounter

	freeing  soloTask
	failures map[roundKind]roundFailure // owned by freeing
	unseen   int                        // rounds in a row whose deletions the drives did not show; owned by freeing
	floor    floorCache                 // owned by freeing
	freedAt  atomic.Int64               // when a round last freed something, in Unix nanoseconds

	gaveWay atomic.Pointer[map[fsapi.VolumeID]gaveWay] // of the trash
}

// spaceSource is one kind of space that can be given up.
type spaceSource struct {
	// free works as the methods of upkeep.SpaceFreer do.
	free func(context.Context, *shortage) (freed bool, err error)
	// precious marks data that a user may miss. It is never deleted while a drive is unreachable.
	precious bool
}

// sources returns the kinds of space in the order in which they are given up.
func (s *Space) sources() []spaceSource {
	u := s.o.Upkeep.Space
	of := func(free func(context.Context, *upkeep.Shortage) (bool, error)) func(context.Context, *shortage) (bool, error) {
		return func(ctx context.Context, sh *shortage) (bool, error) { return free(ctx, &sh.Shortage) }
	}
	return []spaceSource{
		{free: of(u.FreeDead)},
		{free: of(u.FreeEvictable)},
		{free: of(u.FreeSurplus), precious: true},
		{free: s.freeTrash, precious: true},
		{free: s.freeSnapshots, precious: true},
	}
}

// shortage is the state of one round.
type shortage struct {
	upkeep.Shortage
	// helps reports whether the planned bytes raise the free space at all.
	helps func() bool
}

// roundKind identifies the rounds that have the same sources.
type roundKind struct {
	copies      string
	keepHistory bool
}

// roundFailure describes the rounds that have freed nothing since the last success.
type roundFailure struct {
	err         error
	since, last time.Time // when a writer first waited, and when the last round failed
	took        time.Duration
	removals    uint64 // Space.removals before the last round
}

func newSpace(vs *Table) *Space {
	s := &Space{o: &vs.o, volumes: vs, freeing: newSoloTask(&vs.o), failures: map[roundKind]roundFailure{}}
	s.gaveWay.Store(new(map[fsapi.VolumeID]gaveWay))
	s.counter = spaceCounter{s: s, updating: newSoloTask(s.o), recounting: newSoloTask(s.o), released: map[fsapi.VolumeID]uint64{}}
	return s
}

// configure makes a volume use s. A follower gives nothing up.
func (s *Space) configure(o *local.Options) {
	if s.o.Follower {
		return
	}
	vol := o.Volume
	o.MakeRoom, o.Blob = s.makeRoom, spaceBlob{o.Blob, s}
	o.FreeSpace = func(ctx context.Context, copies []policy.Copy) (local.FreeSpace, error) {
		f, err := s.measure(ctx, copies)
		return f.With(ctx, nil, !s.isActive()), err
	}
	o.Offer = func(ctx context.Context, copies []policy.Copy) (local.FreeSpace, int64, error) {
		free, err := s.Offer(ctx, copies)
		return free, s.counter.trashOf(vol), err
	}
	if s.o.Config.GC.TrashGivesWay {
		o.PurgeTrash = (&quotaPurger{s: s, vol: vol}).purge
		o.PurgeTrashInodes = (&quotaPurger{s: s, vol: vol, inodes: true}).purge
	}
}

// isActive reports whether this process can give up space. An offline tool cannot.
func (s *Space) isActive() bool { return !s.o.Follower && s.o.Context() != nil }

// measure queries the drives.
func (s *Space) measure(ctx context.Context, copies []policy.Copy) (drives.Forecast, error) {
	_, failed := s.o.Drives.Available(ctx, copies)
	f, err := drives.NewForecast(ctx, s.o.Drives, copies)
	return f, cmp.Or(failed, err)
}

// Offer returns the free space for data with these copies, including what would be given up for it. It waits briefly
// until the deletions before the call are counted. The caller has measured the drives.
func (s *Space) Offer(ctx context.Context, copies []policy.Copy) (local.FreeSpace, error) {
	f, err := drives.NewForecast(ctx, s.o.Drives, copies)
	free := f.With(ctx, nil, true)
	if err != nil || !s.isActive() {
		return free, err
	}
	timeout := countTimeout
	if free.AllCopies < f.Size(ctx)/shortDivisor {
		timeout = shortCountTimeout
	}
	offered := s.counter.current(ctx, timeout)
	if s.counter.overcounts() { // the recount is late; the purge that made it necessary has left little to give up
		return free, nil
	}
	return f.With(ctx, offered, true), nil
}

// AddOffered adds what would be given up to the available bytes of drives, once one of them is nearly full. Before that,
// status does not pay for a count.
func (s *Space) AddOffered(ctx context.Context, list []api.Drive) {
	if !s.isActive() || !slices.ContainsFunc(list, func(d api.Drive) bool { return d.AvailBytes < d.TotalBytes/shortDivisor }) {
		return
	}
	for id, bytes := range s.counter.current(ctx, countTimeout) {
		if i := slices.IndexFunc(list, func(d api.Drive) bool { return d.ID == id.String() }); i >= 0 {
			bytes = min(bytes, list[i].UsedBytes)
			list[i].AvailBytes, list[i].UsedBytes = list[i].AvailBytes+bytes, list[i].UsedBytes-bytes
		}
	}
}

// makeRoom implements local.Options.MakeRoom.
func (s *Space) makeRoom(ctx context.Context, r local.RoomRequest) error {
	round := func(ctx context.Context) error { return s.roundUnlessFutile(ctx, r) }
	if !s.isActive() {
		return errExhausted
	}
	if r.Need == 0 {
		s.freeing.tryStart(round)
		return nil
	}
	err := s.freeing.run(ctx, nil, round)
	if r.Urgent && fsapi.KindOf(err) == fsapi.Busy {
		err = clock.Sleep(ctx, s.o.Clock, spacePoll)
	}
	return err
}

// roundUnlessFutile runs a round, or reuses the error of one that has just failed. An urgent call retries at
// once if the last round was quick or files were deleted since.
//
// It returns fsapi.CodeOutage if the space depends on an unreachable drive, fsapi.Busy while waiting may help for
// another reason, and otherwise fsapi.NoSpace.
func (s *Space) roundUnlessFutile(ctx context.Context, r local.RoomRequest) error {
	key, urgent := roundKind{policy.Copies(r.Copies).String(), r.KeepHistory}, r.Urgent
	now, removals := s.o.Clock.Now(), s.removals()
	f := s.failures[key]
	idle := now.Sub(f.last).Abs()
	waitedEnough := idle >= min(futileShare*f.took, blockedTimeout)
	worthRetrying := f.took < time.Second || removals != f.removals
	if f.err == nil || waitedEnough || urgent && worthRetrying {
		err := s.round(ctx, r)
		if err == nil {
			delete(s.failures, key)
			return nil
		}
		if f.err == nil || !isBlocked(f.err) || idle > 2*blockedTimeout {
			f.since = time.Time{}
		}
		f.err, f.last, f.removals = err, s.o.Clock.Now(), removals
		f.took = f.last.Sub(now)
	}
	if urgent && f.since.IsZero() {
		if f.since = now; isBlocked(f.err) {
			s.o.Log.Warn("writes wait for space that cannot be freed yet", "copies", key.copies, "err", f.err)
		}
	}
	s.failures[key] = f
	switch {
	case !isBlocked(f.err):
		return f.err
	case urgent && now.Sub(f.since).Abs() < blockedTimeout:
		return fsapi.Errorf(fsapi.Busy, "%v", f.err)
	}
	return fsapi.Errorf(fsapi.NoSpace, "%v", f.err)
}

// isBlocked reports whether blockedTimeout applies to the error of a round. An outage has no limit (D28).
func isBlocked(err error) bool {
	return !errors.Is(err, errExhausted) && !errors.Is(err, fsapi.CodeOutage)
}

// removals returns a counter that grows with each deletion.
func (s *Space) removals() uint64 {
	n := s.o.Meta.Trackers().TrashWrites()
	for _, v := range s.volumes.All() {
		n += s.o.Meta.Trackers().Volume(v.ID).Removals.Load()
	}
	return n
}

// round frees space from the first source that has any. It returns nil if it has freed some, or if r.Need bytes and
// half the margin are free already. It returns errExhausted if no source has any. Other errors mean that space
// cannot be freed right now.
func (s *Space) round(ctx context.Context, r local.RoomRequest) error {
	copies, need := r.Copies, r.Need
	f, err := s.measure(ctx, copies)
	free, margin := f.With(ctx, nil, false).AllCopies, min(f.Size(ctx)/marginDivisor, local.MaxSpaceMargin)
	if err != nil || free >= need+margin/2 {
		return err
	}
	lacks, unreachable := f.Short(ctx, need+margin)
	if len(lacks) == 0 || s.o.Shared && s.o.Meta.CheckDiskSpace() != nil { // a full bucket cannot record a deletion
		return s.exhausted(ctx)
	}
	sh := &shortage{Shortage: upkeep.Shortage{Lacks: lacks, Planned: upkeep.DriveBytes{}}}
	sh.IsMet = func() bool { return f.With(ctx, sh.Planned, false).AllCopies >= need+margin }
	sh.helps = func() bool { return f.With(ctx, sh.Planned, false).AllCopies > free }
	_ = s.volumes.ReclaimDeleted(ctx) // RunReclaim reports the error
	for _, v := range s.volumes.All() {
		if d := (local.Deleted{FS: v.Local}); free >= need { // only the margin is missing: readers keep their replaced files
			d.Release()
			d.ReleaseSnapshots()
		} else {
			v.Local.ReclaimNow()
		}
	}
	short := sh.Drives()
	reported, recorded := f.Usage(short)
	for _, source := range s.sources() {
		if sh.IsMet() || source.precious && r.KeepHistory {
			break
		}
		if source.precious && unreachable != "" {
			if sh.Planned = s.counter.current(ctx, shortCountTimeout); !sh.helps() {
				return errExhausted
			}
			return fsapi.Codef(fsapi.IO, fsapi.CodeOutage,
				"space is short, and the trash and snapshots do not give way while drive %s is unreachable", unreachable)
		}
		if source.precious && s.unseen >= maxUnseen && s.o.Clock.Now().Sub(time.Unix(0, s.freedAt.Load())).Abs() < unseenPause {
			return fsapi.Errorf(fsapi.Busy, "deleting frees no space on the drives: see whether their file system keeps snapshots, or another program fills it")
		}
		if freed, err := source.free(ctx, sh); freed {
			err = s.awaitFreed(ctx, copies, short, reported, recorded)
			s.freedAt.Store(s.o.Clock.Now().UnixNano())
			return err
		} else if err != nil {
			return err
		}
	}
	if sh.helps() {
		return fsapi.Errorf(fsapi.Busy, "the space of deleted data cannot be freed yet ('strake gc' says why)")
	}
	if r.KeepHistory {
		return s.exhausted(ctx)
	}
	// These go last, because they may be acknowledged data. An error leaves the store full, which is what the writer must hear.
	if freed, _ := s.o.Upkeep.Space.FreeCrashLeftovers(ctx); freed {
		return s.awaitFreed(ctx, copies, short, reported, recorded)
	}
	return s.exhausted(ctx)
}

// exhausted returns errExhausted, and mentions the floor and the quarantine if they take space. REQUIRES s.freeing.
func (s *Space) exhausted(ctx context.Context) error {
	err := errExhausted
	if kept := s.floor.last.total(); kept > 0 {
		err = fsapi.Errorf(fsapi.NoSpace, "%w. The newest deleted files keep up to %s: 'strake trash empty' frees that", err, units.FormatSize(kept))
	}
	if use, _ := s.o.Upkeep.QuarantineUse(ctx); use.Advice() != "" {
		err = fsapi.Errorf(fsapi.NoSpace, "%w. %s", err, use.Advice())
	}
	return err
}

// awaitFreed waits until the drives report the space of the deleted segments as free. Otherwise the next round
// would delete as much again. reported and recorded are the results of drives.Forecast.Usage before the deletion.
func (s *Space) awaitFreed(ctx context.Context, copies []policy.Copy, ids []fsapi.DriveID, reported, recorded int64) error {
	for waited := time.Duration(0); ; waited += spacePoll {
		for _, c := range copies {
			s.o.Drives.Set.NearlyFull(ctx, c, 2*local.MaxSpaceMargin) // measures a full drive even if it spins down
		}
		f, err := s.measure(ctx, copies)
		nowReported, nowRecorded := f.Usage(ids)
		switch {
		case err != nil || recorded-nowRecorded < 1<<20:
			return err
		case nowReported < reported:
			s.unseen = 0
			return nil
		case waited >= settleTimeout:
			s.unseen++
			return nil
		}
		if err := clock.Sleep(ctx, s.o.Clock, spacePoll); err != nil {
			return err
		}
	}
}

// freeForPendingCopy frees space for the first pending copy that has failed. On an idle store, no write would trigger
// that.
func (s *Space) freeForPendingCopy(ctx context.Context) {
	var failed meta.Pending
	left := trashPage
	_ = s.o.Meta.Pending(ctx, fsapi.SegmentID{}, func(p meta.Pending) bool { // upkeep reports such an error
		failed, left = p, left-1
		return p.Attempts == 0 && left > 0
	})
	if failed.Attempts == 0 || !s.isActive() {
		return
	}
	s.freeing.tryStart(func(ctx context.Context) error {
		seg, err := s.o.Meta.Segment(ctx, failed.Segment)
		for first := true; err == nil; first = false {
			var f drives.Forecast
			if f, err = drives.NewForecast(ctx, s.o.Drives, seg.Want); err == nil && f.With(ctx, nil, false).AllCopies >= seg.Size {
				if !first {
					s.o.Upkeep.WakeQueue()
				}
				break
			}
			roundErr := s.roundUnlessFutile(ctx, local.RoomRequest{Copies: seg.Want, Need: seg.Size})
			err = cmp.Or(err, roundErr)
		}
		return err
	})
}

// soloTask runs one function at a time under the store's context, so that a cancelled caller does not abort it.
type soloTask struct {
	o    *Options
	busy chan struct{} // a semaphore
}

func newSoloTask(o *Options) soloTask { return soloTask{o, make(chan struct{}, 1)} }

// run starts fn once no other function runs, and returns its result. It stops waiting when ctx ends or timeout,
// which may be nil, fires.
func (t soloTask) run(ctx context.Context, timeout <-chan time.Time, fn func(context.Context) error) error {
	var result <-chan error
	for turn := t.busy; ; {
		select {
		case turn <- struct{}{}:
			turn, result = nil, t.start(fn)
		case err := <-result:
			return err
		case <-timeout:
			return fsapi.TimedOut
		case <-ctx.Done():
			return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for free space")
		}
	}
}

// tryStart starts fn, unless a function is running.
func (t soloTask) tryStart(fn func(context.Context) error) {
	select {
	case t.busy <- struct{}{}:
		t.start(fn)
	default:
	}
}

// start REQUIRES busy, and releases it when fn has returned.
func (t soloTask) start(fn func(context.Context) error) <-chan error {
	result, ctx := make(chan error, 1), t.o.Context()
	if ctx.Err() != nil {
		<-t.busy
		result <- fsapi.Errorf(fsapi.Closed, "the store is closing")
		return result
	}
	t.o.Go(func() {
		err := fn(ctx)
		<-t.busy
		result <- err
	})
	return result
}
