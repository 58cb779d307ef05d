package drives

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/remote"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
)

// All metadata groups share one set of drives (D31). Group 0 owns the drives and publishes them as a Catalog in
// the cluster map. Every other group (a "further group") keeps its segments in a subdirectory of each drive,
// called its part of the drive. A part has its own drive record and ID, because the group's segments refer to
// them, but that record only mirrors the catalog: see follow.go.

// Catalog lists the drives of group 0 and each group's use of their limits. It is immutable.
type Catalog struct {
	Drives  []Spec         `json:"drives,omitempty"`
	JobRate int64          `json:"job_rate"` // as in upkeep.Upkeep.SetRate
	Use     map[uint32]Use `json:"use"`      // of every group
}

// Spec is a drive in the Catalog. Its first fields are those of meta.DriveRecord.
type Spec struct {
	ID      fsapi.DriveID   `json:"id"`
	Name    string          `json:"name"`
	Where   string          `json:"where"` // a URL, or NODE:PATH
	Tier    string          `json:"tier"`
	Domain  string          `json:"domain"`
	State   string          `json:"state"`
	Reserve int64           `json:"reserve,omitempty"`
	Keys    []byte          `json:"keys,omitempty"` // sealed under datadir.ClusterSecret
	Limits  api.DriveLimits `json:"limits"`

	Successor fsapi.DriveID `json:"successor,omitempty"` // the drive that replaces it
	Absent    bool          `json:"absent,omitempty"`    // another disk is at its place, or it is preserved
	Removing  bool          `json:"removing,omitempty"`  // see Sharing.BeginRemoval
	// Removed makes this a tombstone. A drive that is merely missing means nothing: group 0 may have been restored from an
	// older backup (D17).
	Removed bool `json:"removed,omitempty"`
}

func (d *Spec) state() drive.State { return WantedState(meta.DriveRecord{State: d.State}) }

// spec returns a drive; zero if there is none. c may be nil.
func (c *Catalog) spec(id fsapi.DriveID) Spec {
	for i := 0; c != nil && i < len(c.Drives); i++ {
		if c.Drives[i].ID == id {
			return c.Drives[i]
		}
	}
	return Spec{}
}

// Prefixes of settings. The ID of a drive follows.
const (
	tombstoneSetting = "drive.removed." // in group 0: the Spec of a forgotten drive
	parentSetting    = "drive.parent."  // in a further group: the ID of the drive that this one is a part of, as text
)

// Sharing connects the drives of a store with those of the other metadata groups. Safe for concurrent use.
type Sharing struct {
	m        *Manager
	wake     chan struct{} // holds a token when Follow should look again
	followed chans.Broadcast
	source   atomic.Pointer[Source] // nil until Follow
	view     atomic.Pointer[sharedView]

	mu       sync.Mutex
	removing []fsapi.DriveID             // once for each BeginRemoval; guarded by mu
	failed   map[string]followFailure    // by drive name; guarded by mu
	waits    map[fsapi.DriveID]rateWaits // guarded by mu
}

// sharedView is the catalog that a store has last published or followed. It is never changed in place.
type sharedView struct {
	catalog *Catalog                        // nil: none
	parents map[fsapi.DriveID]fsapi.DriveID // by part; nil in group 0
}

// parent returns the ID that a drive of this store has in the catalog; 0: none.
func (v *sharedView) parent(id fsapi.DriveID) fsapi.DriveID {
	if v.parents == nil {
		return id
	}
	return v.parents[id]
}

func newSharing(m *Manager) *Sharing {
	s := &Sharing{m: m, wake: make(chan struct{}, 1), waits: map[fsapi.DriveID]rateWaits{}}
	s.view.Store(new(sharedView))
	return s
}

// Active reports whether this store has published or followed a catalog.
func (s *Sharing) Active() bool { return s.view.Load().catalog != nil }

// Catalog returns the catalog of group 0, which node self leads, and applies this group's share of the limits. reports has
// an entry for each further group, which is nil while that has no leader. was is the previous catalog, or nil.
func (s *Sharing) Catalog(ctx context.Context, self string, was *Catalog, reports map[uint32]*Use) (*Catalog, error) {
	s.mu.Lock()
	removing := slices.Clone(s.removing) // before the records, which a removal changes before it ends
	s.mu.Unlock()
	recs, err := s.m.o.Meta.Drives(ctx)
	if err != nil {
		return nil, err
	}
	c := &Catalog{JobRate: s.m.upkeep.Rate(), Use: map[uint32]Use{}}
	for _, rec := range recs {
		d := s.specOf(rec)
		d.Where, d.Removing = clusterPlace(rec, self), slices.Contains(removing, rec.ID)
		d.Absent = s.displaced(rec) || s.m.Table.Guard.Preserved(rec.ID)
		c.Drives = append(c.Drives, d)
	}
	err = s.m.o.Meta.EachSetting(ctx, tombstoneSetting, func(_ string, value []byte) error {
		var d Spec
		if json.Unmarshal(value, &d) == nil && c.spec(d.ID).ID == 0 { // without it, groups merely keep their parts
			c.Drives = append(c.Drives, d)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	all := map[uint32]*Use{0: s.Use()}
	maps.Copy(all, reports)
	for group, u := range all {
		c.Use[group] = cmp.Or(u, &Use{}).completed(c, cmp.Or(was, c).Use[group])
	}
	s.setView(&sharedView{catalog: c})
	return c, nil
}

func (s *Sharing) specOf(rec meta.DriveRecord) Spec {
	if keys, _ := s.m.Table.StoredKeys(rec); keys != nil { // unreadable ones stay unreadable
		salt := sha256.Sum256([]byte(rec.Keys)) // so the catalog changes only with the keys
		rec.Keys = sealKeys(datadir.ClusterSecret(s.m.n), salt[:], *keys)
	}
	return Spec{
		ID: rec.ID, Name: rec.Name, Where: rec.Where, Tier: rec.Tier, Domain: rec.Domain, State: rec.State, Reserve: rec.Reserve,
		Keys: append([]byte(nil), rec.Keys...), Limits: api.DriveLimits(rec.DriveLimits), Successor: s.m.Table.Successor(rec.ID),
	}
}

// clusterPlace returns the location of a drive in a form that is valid on every node: a URL or NODE:PATH. self
// names the node that has the store's local directories.
func clusterPlace(rec meta.DriveRecord, self string) string {
	if rec.Kind == KindDir {
		return self + ":" + rec.Where
	}
	return rec.Where
}

// offeredAt returns the drive that a node last reported at NODE:PATH; 0: none.
func (s *Sharing) offeredAt(where string) fsapi.DriveID {
	if node, path, ok := SplitNodePath(where); ok {
		offers := s.m.o.Nodes.Offers(node)
		if i := slices.IndexFunc(offers, func(o remote.Offer) bool { return o.Path == path }); i >= 0 {
			return offers[i].ID
		}
	}
	return 0
}

// displaced reports whether a drive's node now has a different disk at the drive's path.
func (s *Sharing) displaced(rec meta.DriveRecord) bool {
	id := s.offeredAt(rec.Where)
	return id != 0 && id != rec.ID
}

// putTombstone records for the further groups, if there are any, that a drive is about to be forgotten. It counts only while
// the drive has no record.
func (s *Sharing) putTombstone(ctx context.Context, rec meta.DriveRecord) error {
	if _, none := s.m.n.FS.Stat(s.m.n.Dir.Groups()); rec.ID == 0 || s.m.n.Config.Group != 0 || none != nil && !s.Active() {
		return nil
	}
	d := s.specOf(rec)
	if d.Removed, d.Keys = true, nil; d.Successor == 0 {
		d.State = drive.Retired.String()
	}
	return s.m.o.Meta.PutSettingJSON(ctx, tombstoneSetting+rec.ID.String(), d)
}

// Tombstone returns a drive with the given name that group 0 has forgotten while there were further groups.
func (s *Sharing) Tombstone(ctx context.Context, name string) (found Spec, ok bool) {
	err := s.m.o.Meta.EachSetting(ctx, tombstoneSetting, func(_ string, value []byte) error {
		var d Spec
		if json.Unmarshal(value, &d) == nil && d.Name == name && !s.m.Table.Recorded(d.ID) {
			found = d
		}
		return nil
	})
	return found, err == nil && found.ID != 0
}

// BeginRemoval lets further groups give up their parts of drives before group 0 does, since each must check its own data.
// Publish the catalog next, and call end once. If the drives are still in use then, or this leader dies, the groups take
// their parts back.
func (s *Sharing) BeginRemoval(ids ...fsapi.DriveID) (end func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.removing = append(s.removing, ids...)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, id := range ids {
			i := slices.Index(s.removing, id)
			s.removing = slices.Delete(s.removing, i, i+1)
		}
	}
}
