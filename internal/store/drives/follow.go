package drives

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/bucket"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/backoff"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/store/datadir"
)

// Source supplies a further group with the Catalog of group 0. The group reconciles its parts of the drives
// with it in repeated, idempotent passes, and never retires a part that holds the only copy of some data.
type Source struct {
	Self string // the name of this node
	// Catalog returns the newest catalog, which may be nil, and a channel that is closed when there may be a newer one.
	Catalog func() (*Catalog, <-chan struct{})
	// Place returns the directory or URL of a group's part of a drive.
	Place func(where string, group uint32) (string, error)
}

const (
	followInterval = 30 * time.Second // between passes while nothing is left to do
	followRetry    = time.Second      // between passes while a step is unfinished
	followWait     = 5 * time.Second  // how long a command waits for a pass
)

// followBackoff spaces the attempts for one drive: a bucket's provider bills them.
var followBackoff = backoff.Policy{Base: followRetry, Max: 5 * time.Minute}

// followFailure says why a part does not match its drive.
type followFailure struct {
	Refusal
	spec Spec
	err  error
}

// Prepare applies the catalog's names and settings to the parts, and reopens those that change. Call it before
// clients are served, so that converting the group of an earlier release does not disturb them. It ignores
// errors, because Follow retries.
func (s *Sharing) Prepare(ctx context.Context, from Source) {
	if c, _ := from.Catalog(); c != nil && s.m.Table.Guard.Hold() == nil {
		p := followPass{Sharing: s, from: from, catalog: c}
		_ = p.followSettings(ctx)
	}
}

// Follow reconciles the parts of a further group with each new catalog, until ctx ends.
func (s *Sharing) Follow(ctx context.Context, from Source) {
	s.source.Store(&from)
	removals := &partRemovals{results: map[fsapi.DriveID]chan error{}}
	defer removals.running.Wait()
	for {
		c, changed := from.Catalog()
		p := followPass{Sharing: s, from: from, catalog: c, next: followInterval, failures: map[string]followFailure{}, removals: removals}
		if c != nil {
			p.run(ctx)
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-s.wake:
		case <-s.m.n.Clock.After(p.next):
		}
	}
}

// Wake starts another pass of Follow, for example because a node offers a new directory.
func (s *Sharing) Wake() { chans.Wake(s.wake) }

// Follows reports whether this is a further group with a catalog. It first waits some seconds for the newest to be applied.
func (s *Sharing) Follows(ctx context.Context) bool {
	from := s.source.Load()
	if from == nil {
		return false
	}
	for timeout := s.m.n.Clock.After(followWait); ; {
		next := s.followed.Next()
		if c, _ := from.Catalog(); c == s.view.Load().catalog {
			return c != nil
		}
		select {
		case <-next:
		case <-timeout:
			return true
		case <-ctx.Done():
			return true
		}
	}
}

// Parent returns the drive that a further group's drive is a part of; zero if the catalog has none.
func (s *Sharing) Parent(id fsapi.DriveID) (d Spec) {
	if from := s.source.Load(); from != nil {
		c, _ := from.Catalog()
		d = c.spec(s.view.Load().parents[id])
	}
	return d
}

// CheckRemoval returns fsapi.Invalid in a further group if group 0 means to keep one of the drives.
func (s *Sharing) CheckRemoval(ctx context.Context, command string, ids ...fsapi.DriveID) error {
	if s.Follows(ctx) && slices.ContainsFunc(ids, func(id fsapi.DriveID) bool {
		d := s.Parent(id)
		return d.ID != 0 && !d.Removing && d.state() != drive.Retired && !d.Removed
	}) {
		return fsapi.Errorf(fsapi.Invalid, "all groups share the drives: run 'strake %s' without --group", command)
	}
	return nil
}

// IsUnusedBucket reports whether req names a bucket or prefix that holds no drive.
func (s *Sharing) IsUnusedBucket(ctx context.Context, req *api.DriveAdd) bool {
	rec := meta.DriveRecord{Name: req.Name, Where: req.Path, Tier: cmp.Or(req.Tier, "hot")}
	if s.m.check(&rec) != nil || rec.Kind != KindBucket || setKeys(ctx, s.m.n, &rec, req.Keys) != nil {
		return false
	}
	_, err := s.driveAt(ctx, rec)
	return errors.Is(err, fsapi.NotExist)
}

func (s *Sharing) problems() (out []problem.Problem) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(s.failed)) {
		if f := s.failed[name]; f.Times > 2 { // nodes restart while a group forms
			out = append(out, problem.New("drive_not_added", problem.Warning, name, "this group cannot use drive %s as group 0 does: %v", name, f.err).
				WithAdvice("Correct the cause. Strake retries automatically."))
		}
	}
	return out
}

// followPass compares the parts with a catalog once. Each of its steps is durable by itself, and can be repeated.
type followPass struct {
	*Sharing
	from     Source
	catalog  *Catalog
	parents  map[fsapi.DriveID]fsapi.DriveID // as in sharedView
	failures map[string]followFailure
	next     time.Duration // until the next pass
	removals *partRemovals
}

// partRemovals are the calls of Manager.ForgetEmptied that may outlast a pass.
type partRemovals struct {
	running sync.WaitGroup
	results map[fsapi.DriveID]chan error
}

func (p *followPass) run(ctx context.Context) {
	if rate := p.catalog.JobRate; rate != p.m.upkeep.Rate() {
		_ = p.m.upkeep.SetRate(rate) // group 0 has accepted it
	}
	if err := p.followSettings(ctx); err != nil {
		if p.next = followWait; ctx.Err() == nil {
			p.m.n.Log.Warn("cannot apply the names and settings of drives; retrying", "err", err)
		}
		return
	}
	for _, leaving := range []bool{false, true} { // a successor comes before the drive that it replaces
		for _, d := range p.catalog.Drives {
			if d.state().Leaving() == leaving && ctx.Err() == nil {
				p.reconcile(ctx, d)
			}
		}
	}
	p.mu.Lock()
	p.failed = p.failures
	p.mu.Unlock()
	p.setView(&sharedView{p.catalog, p.parents})
	p.followed.Notify()
}

// reconcile adds or updates this group's part of one drive, unless it is backing off after a failure.
func (p *followPass) reconcile(ctx context.Context, d Spec) {
	p.mu.Lock()
	f := p.failed[d.Name]
	p.mu.Unlock()
	if !reflect.DeepEqual(f.spec, d) {
		f = followFailure{spec: d}
	}
	if now := p.m.n.Clock.Now(); !now.Before(f.Until) {
		if part := p.partOf(d.ID); part.ID == 0 {
			f.err = p.add(ctx, d)
		} else {
			f.err = errors.Join(p.followPlace(ctx, part, d), p.followState(ctx, part, d))
		}
		if f.err != nil && f.Times == 0 && ctx.Err() == nil {
			p.m.n.Log.Warn("cannot use a drive as group 0 does; retrying", "drive", d.Name, "err", f.err)
		}
		f.Until, f.Times = p.m.n.Clock.Now().Add(followBackoff.Wait(f.Times)), f.Times+1
	}
	if f.err != nil {
		p.failures[d.Name], p.next = f, followRetry
	}
}

// partOf returns this group's part of a drive; zero if it has none.
func (p *followPass) partOf(parent fsapi.DriveID) meta.DriveRecord {
	for id, of := range p.parents {
		if of == parent {
			return p.m.Table.Get(id).DriveRecord
		}
	}
	return meta.DriveRecord{}
}

// place returns the location for this group's part of a drive in two forms: as clusterPlace spells it, and as
// this store's drive records do.
func (p *followPass) place(d Spec) (inCluster, where string) {
	inCluster, _ = p.from.Place(d.Where, p.m.n.Config.Group) // group 0 has checked the URL
	if node, path, ok := SplitNodePath(inCluster); ok && node == p.from.Self && p.m.o.Voter == nil {
		return inCluster, path
	}
	return inCluster, inCluster
}

func (p *followPass) link(ctx context.Context, part, parent fsapi.DriveID) error {
	p.parents[part] = parent
	return p.m.o.Meta.PutSetting(ctx, parentSetting+part.String(), []byte(parent.String()))
}

// findParents loads the link from each part to its drive in the catalog. Earlier releases recorded no links, so
// their parts are matched by location.
func (p *followPass) findParents(ctx context.Context, parts []Entry) error {
	p.parents = map[fsapi.DriveID]fsapi.DriveID{}
	err := p.m.o.Meta.EachSetting(ctx, parentSetting, func(name string, value []byte) error {
		part, _ := fsapi.ParseDriveID(strings.TrimPrefix(name, parentSetting))
		if parent, err := fsapi.ParseDriveID(string(value)); err == nil && p.m.Table.Recorded(part) {
			p.parents[part] = parent
		}
		return nil
	})
	// An old disk and its replacement may have the same location. So the first round pairs only a departing
	// part with a departing drive, and a staying part with a staying one.
	for _, alike := range []bool{true, false} {
		for _, part := range parts {
			if err != nil || p.parents[part.ID] != 0 {
				continue
			}
			displaced := p.displaced(part.DriveRecord) || errors.Is(part.Err, fsapi.Stale)
			if i := slices.IndexFunc(p.catalog.Drives, func(d Spec) bool {
				at, _ := p.place(d)
				if at != clusterPlace(part.DriveRecord, p.from.Self) || p.partOf(d.ID).ID != 0 {
					return false
				}
				driveDeparts := d.Absent || d.state().Leaving()
				partDeparts := displaced || WantedState(part.DriveRecord).Leaving()
				return driveDeparts == partDeparts || !alike && !displaced
			}); i >= 0 {
				err = p.link(ctx, part.ID, p.catalog.Drives[i].ID)
			}
		}
	}
	return err
}

// followSettings gives all parts their names and settings in one transaction, since they may exchange names. A drive that only
// this group has keeps its name, unless group 0 uses that.
func (p *followPass) followSettings(ctx context.Context) error {
	p.m.changing.Lock()
	defer p.m.changing.Unlock()
	parts := p.m.Table.List()
	if err := p.findParents(ctx, parts); err != nil {
		return err
	}
	taken := map[string]bool{}
	for _, d := range p.catalog.Drives {
		taken[d.Name] = taken[d.Name] || !d.Removed
	}
	var changed []meta.DriveRecord
	for _, part := range parts {
		rec, d := part.DriveRecord, p.catalog.spec(p.parents[part.ID])
		if d.ID != 0 && !d.Removed {
			rec.Name, rec.Tier, rec.Domain, rec.Reserve, rec.DriveLimits = d.Name, d.Tier, d.Domain, d.Reserve, meta.DriveLimits(d.Limits)
		} else {
			for rec.Name = cmp.Or(d.Name, rec.Name); taken[rec.Name]; {
				rec.Name += fmt.Sprint("-group", p.m.n.Config.Group)
			}
			if taken[rec.Name] = true; rec.Domain == part.Name {
				rec.Domain = rec.Name
			}
		}
		if rec != part.DriveRecord {
			changed = append(changed, rec)
		}
	}
	if len(changed) == 0 {
		return nil
	}
	if err := p.m.o.Meta.PutDrives(ctx, changed...); err != nil {
		return err
	}
	for _, rec := range changed {
		old, _ := p.m.Table.Record(rec.ID)
		p.m.n.Log.Info("a drive has the name and settings of group 0 now", "drive", rec.Name, "was", old.Name, "where", rec.Where)
		_ = p.m.apply(ctx, old, rec) // the table says why it is not open
	}
	return nil
}

// keys returns the credentials of a drive; nil if it has none. ok is false after an error, and until group 0 has sent its secret.
func (p *followPass) keys(d Spec) (keys *api.BucketKeys, ok bool, err error) {
	secret := datadir.ClusterSecret(p.m.n)
	if secret == nil && d.Keys != nil {
		p.next = followRetry
		return nil, false, nil
	}
	keys, err = OpenKeys(secret, meta.DriveRecord{Name: d.Name, Keys: string(d.Keys)})
	return keys, err == nil, err
}

// add gives the group a part of a drive. It waits without an error for a disk that is missing: group 0 reports that.
func (p *followPass) add(ctx context.Context, d Spec) error {
	if d.Absent || d.Removing || d.state().Leaving() {
		return nil
	}
	_, where := p.place(d)
	if _, root, _ := SplitNodePath(d.Where); filepath.IsAbs(where) {
		if id, _ := p.driveAt(ctx, meta.DriveRecord{Kind: KindDir, Where: root}); id != d.ID {
			return nil
		}
		if err := osfs.MkdirSynced(p.m.n.FS, where, 0o700); err != nil {
			return err
		}
	} else if id := p.offeredAt(where); !IsURL(where) && (id == 0 || p.parents[id] != 0) {
		return nil
	} else if p.m.Table.Recorded(id) { // under another path, as after a restore
		p.Wake()
		return p.link(ctx, id, d.ID)
	}
	keys, ok, err := p.keys(d)
	if !ok {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, trialTimeout)
	defer cancel()
	id, err := p.m.Add(limited, api.DriveAdd{
		Name: d.Name, Path: where, Keys: keys, Tier: d.Tier, Domain: d.Domain, ReserveBytes: d.Reserve, DriveLimits: d.Limits,
	})
	if err != nil {
		return err
	}
	if err = p.link(ctx, id, d.ID); err == nil && p.m.Table.Kind(id) == KindNode {
		_, err = p.m.upkeep.Runner.Start(ctx, upkeep.JobSpread, nil, true) // otherwise it runs once a day
	}
	if err != nil {
		return err
	}
	return p.followState(ctx, p.partOf(d.ID), d)
}

// driveAt returns the drive at the place of a record, and writes nothing there.
func (s *Sharing) driveAt(ctx context.Context, rec meta.DriveRecord) (fsapi.DriveID, error) {
	return within(ctx, s.m.n.Clock, OpenTimeout, func() (fsapi.DriveID, error) {
		switch rec.Kind {
		case KindNode:
			return s.offeredAt(rec.Where), nil
		case KindDir:
			id, err := dir.ReadIdentity(s.m.n.FS, rec.Where)
			return id.ID, err
		}
		store, err := s.m.bucket(ctx, &rec)
		if err != nil {
			return 0, err
		}
		id, err := bucket.ReadIdentity(ctx, store)
		return id.ID, errors.Join(err, store.Close())
	}, func(fsapi.DriveID) {})
}

// followPlace applies the path and credentials of a drive to its part. It first verifies that they lead to the
// part, because a group 0 that was restored from a backup may publish outdated ones.
func (p *followPass) followPlace(ctx context.Context, part meta.DriveRecord, d Spec) error {
	if d.Removed {
		return nil
	}
	rec := part
	if at, where := p.place(d); at != clusterPlace(part, p.from.Self) {
		rec.Where = where
	}
	keys, ok, err := p.keys(d)
	if !ok {
		return err
	}
	if has, _ := p.m.Table.StoredKeys(part); keys == nil {
		rec.Keys = ""
	} else if has == nil || *has != *keys {
		rec.Keys = SealKeys(p.m.n.Keys.StoreKey(), *keys)
	}
	if rec == part {
		return nil
	}
	if err := p.m.check(&rec); err != nil {
		return err
	}
	if id, err := p.driveAt(ctx, rec); err != nil || id != part.ID {
		return err
	}
	p.m.changing.Lock()
	defer p.m.changing.Unlock()
	if now, _ := p.m.Table.Record(part.ID); now != part {
		p.Wake()
		return nil
	}
	return p.m.apply(ctx, part, rec)
}

// followState gives a part the state and the successor of its drive, and forgets the empty part of a removed one.
func (p *followPass) followState(ctx context.Context, part meta.DriveRecord, d Spec) error {
	t, has, want := p.m.Table, WantedState(part), d.state()
	successor := t.Successor(part.ID)
	newest, _ := p.from.Catalog() // a removal may have begun during a slow pass
	if d.Removing || !reflect.DeepEqual(newest.spec(d.ID), d) || successor != 0 && p.catalog.spec(p.parents[successor]).ID == 0 {
		return nil // in the last case, a drive that group 0 does not know replaces it
	}
	if has != want && (!d.Removed || has != drive.Retired) {
		if err := p.setState(ctx, part, want); err != nil {
			return err
		}
	}
	if by := p.partOf(d.Successor).ID; by != 0 && by != successor {
		err := t.SetSuccessor(ctx, part.ID, by)
		if err == nil {
			_, err = p.m.upkeep.Runner.Start(ctx, upkeep.JobReplace, []string{part.ID.String(), by.String()}, false)
		}
		return err
	}
	if !d.Removed || successor != 0 { // the replace job forgets it
		return nil
	}
	p.next = followRetry
	sum, err := t.tally.Summary(ctx)
	if err != nil || !sum.Ready || sum.Drives[part.ID].Parts.Segments > 0 {
		return err
	}
	return p.forget(ctx, part.ID)
}

// forget starts or checks the removal of an empty part. Its quarantined data may take hours to rebuild, which must not hold up
// the other drives.
func (p *followPass) forget(ctx context.Context, id fsapi.DriveID) error {
	done := p.removals.results[id]
	if done == nil {
		done = make(chan error, 1)
		p.removals.results[id] = done
		p.removals.running.Go(func() { done <- p.m.ForgetEmptied(ctx, id) })
	}
	select {
	case err := <-done:
		delete(p.removals.results, id)
		return err
	case <-p.m.n.Clock.After(followRetry):
		return nil
	}
}

// setState changes the state of a part. One with the only copy of data is drained, and never retired.
func (p *followPass) setState(ctx context.Context, part meta.DriveRecord, want drive.State) error {
	if want.Leaving() {
		release, err := p.m.PrepareToLeave(ctx, part.ID)
		if err != nil {
			return err
		}
		defer release()
	}
	if want != drive.Retired {
		return p.m.SetState(ctx, part.ID, want)
	}
	if WantedState(part) != drive.Draining { // nothing arrives on it from then on
		if err := p.m.SetState(ctx, part.ID, drive.Draining); err != nil {
			return err
		}
	}
	var needed error
	err := p.m.upkeep.EachLostWithout(ctx, part.ID, func(meta.SegmentUse) bool {
		needed = fsapi.Errorf(fsapi.Busy, "it was removed, but has the only copy of some data, which Strake tries to move. If it is dead, run %s",
			shell.Inline("strake drive remove %s --lose --group %s", part.Name, fmt.Sprint(p.m.n.Config.Group)))
		return false
	})
	if err = cmp.Or(err, needed); err == nil {
		err = p.m.SetState(ctx, part.ID, drive.Retired)
	}
	if err != nil {
		return err
	}
	return p.m.upkeep.UnrecordDeadParts(ctx, part.ID)
}
