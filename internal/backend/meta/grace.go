package meta

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// Grace records copies that a change of policy or a move has dropped, and that upkeep keeps for a while (D25). The transaction
// of the change writes one record, whatever the amount of data. It is stored as JSON in a setting.
type Grace struct {
	Volume fsapi.VolumeID `json:"volume"`
	Ino    fsapi.Ino      `json:"inode"` // which was moved, or whose policy was changed; the root unless Scope is GraceInode
	Scope  GraceScope     `json:"scope"`
	Held   policy.Copies  `json:"-"`     // pinned, one for each tier
	Undo   string         `json:"undo"`  // the value of the key copies before the change; "": it was inherited
	Until  time.Time      `json:"until"` // by the store's clock
}

// GraceScope says which policy a Grace is of. The values are stored.
type GraceScope string

// The scopes.
const (
	GraceInode  GraceScope = "inode"
	GraceVolume GraceScope = "volume" // the policy in the volume's record
	GraceMany   GraceScope = "many"   // all changes beyond maxGraces; Undo means nothing
)

const (
	gracePrefix = "grace/"
	maxGraces   = 100 // of single inodes in a volume, since every scan reads them all
)

type storedGrace struct {
	Grace
	Held string `json:"held"`
}

func graceKeys(vol fsapi.VolumeID) []byte {
	return namedKey(tabSetting, fmt.Sprintf("%s%d/", gracePrefix, vol))
}

func (g *Grace) key() []byte { return fmt.Appendf(graceKeys(g.Volume), "%s/%d", g.Scope, g.Ino) }

// putGrace deletes a record that holds nothing.
func putGrace(w kv.Tx, g *Grace) error {
	if len(g.Held) == 0 {
		w.Delete(g.key())
		return nil
	}
	b, err := json.Marshal(storedGrace{*g, g.Held.String()})
	w.Put(g.key(), b)
	return err
}

// scanGraces skips records that cannot be decoded: they must not stand in the way of a change of policy.
func scanGraces(r kv.Reader, prefix []byte) (list []Grace, err error) {
	err = scanPrefix(r, prefix, func(_, v []byte) (bool, error) {
		var s storedGrace
		if json.Unmarshal(v, &s) == nil {
			if p, err := policy.Parse("copies=" + s.Held); err == nil {
				s.Grace.Held = p.Copies
				list = append(list, s.Grace)
			}
		}
		return true, nil
	})
	return list, err
}

// noteCopiesChange updates the record of a policy whose effective copies change. g is the record that the change would
// get, without Held. Copies that are asked for again leave the record, and a further drop keeps the first Undo.
func noteCopiesChange(w kv.Tx, g Grace, from, to []fsapi.CopySpec) error {
	all, err := scanGraces(w, graceKeys(g.Volume))
	if err != nil {
		return err
	}
	dropped := policy.Dropped(from, to)
	find := func() int {
		return slices.IndexFunc(all, func(o Grace) bool { return o.Scope == g.Scope && o.Ino == g.Ino })
	}
	if find() < 0 && len(dropped) == 0 {
		return nil
	}
	if find() < 0 && len(all) >= maxGraces {
		g.Scope, g.Ino, to = GraceMany, fsapi.RootIno, nil
	}
	if i := find(); i >= 0 {
		if g.Held = policy.Uncovered(all[i].Held, to); len(g.Held) > 0 {
			g.Undo = all[i].Undo
		}
		if len(dropped) == 0 {
			g.Until = all[i].Until
		}
	}
	g.Held = fsapi.JoinCopies(g.Held, dropped)
	return putGrace(w, &g)
}

// ChangePolicy is Tx.SetPolicy for a change that somebody has asked for, as opposed to a policy that is carried over to
// new content: the copies that it drops get a Grace.
func ChangePolicy(tx *Tx, in *Inode, next policy.Policy) error {
	old, _ := tx.Policy(in.Ino) // a damaged one asks for no copies
	if err := tx.SetPolicy(in, next); err != nil || slices.Equal(old.Copies, next.Copies) || tx.s.grace <= 0 || !holdsData(in.Type, in.Used) {
		return err
	}
	if in.Type == fsapi.TypeDirectory {
		if empty, err := tx.IsEmptyDir(in.Ino); err != nil || empty {
			return err
		}
	}
	above, err := PolicyAbove(tx, in)
	if err != nil {
		return err
	}
	above = above.Or(policy.Default())
	g := Grace{Volume: tx.vol, Ino: in.Ino, Scope: GraceInode, Undo: policy.Copies(old.Copies).String(), Until: tx.Now().Add(tx.s.grace)}
	return noteCopiesChange(tx.w, g, old.Or(above).Copies, next.Or(above).Copies)
}

// noteVolumeGrace is called when the copies in a volume's record change from old to next.
func noteVolumeGrace(s *Store, w kv.Tx, vol fsapi.VolumeID, old, next policy.Policy) error {
	used, err := w.PeekCounter(usageKey(nil, vol, 0, usageTreeBytes))
	if err != nil || used == 0 || s.grace <= 0 {
		return err
	}
	root, _, _ := getRecord(w, inoKey(nil, tabPolicy, vol, fsapi.RootIno), decodePolicy) // a damaged one asks for no copies
	if len(root.Copies) > 0 {
		return nil // it overrides the volume's
	}
	from := old.Or(policy.Default()).Copies
	g := Grace{Volume: vol, Ino: fsapi.RootIno, Scope: GraceVolume, Undo: policy.Copies(from).String(), Until: s.now().Add(s.grace)}
	return noteCopiesChange(w, g, from, next.Or(policy.Default()).Copies)
}

// Graces reads and ends the Grace records of a store. Safe for concurrent use.
type Graces struct{ Store *Store }

// IsOver reports whether the period of g has really passed.
func (gs Graces) IsOver(g *Grace) bool {
	return gs.Store.Ages().Since(g.Until.Add(-gs.Store.grace)) >= gs.Store.grace
}

// List returns all records, those of a volume together. Each has the Until of the last one of its volume, because a
// segment does not say which change its copies are kept for.
func (gs Graces) List(ctx context.Context) (list []Grace, err error) {
	err = gs.Store.engine.View(ctx, func(r kv.Reader) (err error) {
		list, err = scanGraces(r, namedKey(tabSetting, gracePrefix))
		return err
	})
	return alignGraces(list), err
}

func alignGraces(list []Grace) []Grace {
	last := map[fsapi.VolumeID]time.Time{}
	for i := range list {
		if g := &list[i]; g.Until.After(last[g.Volume]) {
			last[g.Volume] = g.Until
		}
	}
	for i := range list {
		list[i].Until = last[list[i].Volume]
	}
	return list
}

// Release reduces each record of a volume to the copies that keep returns for it, durably, and queues a Recheck for
// those that change. It returns their inodes. keep sees the records as List gives them, and runs in a transaction.
func (gs Graces) Release(ctx context.Context, vol fsapi.VolumeID, keep func(*Grace) []fsapi.CopySpec) (changed []fsapi.Ino, err error) {
	_, err = gs.Store.Update(ctx, vol, kv.UpdateOptions{Sync: true}, func(tx *Tx) error {
		changed = nil
		list, err := scanGraces(tx.w, graceKeys(vol))
		for _, g := range alignGraces(list) {
			held := keep(&g)
			if slices.Equal(held, g.Held) {
				continue
			}
			g.Held, changed = held, append(changed, g.Ino)
			if err := putGrace(tx.w, &g); err != nil {
				return err
			}
			in, err := tx.Inode(g.Ino)
			if err == nil {
				err = tx.recheckPolicy(in)
			}
			if err != nil && !errors.Is(err, fsapi.Stale) {
				return err
			}
		}
		return err
	})
	return changed, err
}

// Forget deletes the records of a volume, without queueing a Recheck.
func (gs Graces) Forget(ctx context.Context, vol fsapi.VolumeID) error {
	return gs.Store.update(ctx, kv.UpdateOptions{}, func(w kv.Tx) error {
		list, err := scanGraces(w, graceKeys(vol))
		for i := range list {
			w.Delete(list[i].key())
		}
		return err
	})
}

// Wanted returns copies that cover every policy in force in a volume, so that any further copy is surplus. It returns nil
// if there are too many policies to check, or if a snapshot has a deleted one.
func (gs Graces) Wanted(ctx context.Context, vol fsapi.VolumeID) (copies []fsapi.CopySpec, err error) {
	err = gs.Store.View(ctx, vol, func(tx *Tx) error {
		if err := tx.readVolume(); err != nil || tx.volume.policyCount > maxAckPolicies {
			return err
		}
		if deleted, err := hasDeletedPolicy(tx); deleted || err != nil {
			return err
		}
		copies = tx.volume.Policy.Or(policy.Default()).Copies
		return scanPrefix(tx.r, volKey(nil, tabPolicy, vol), func(k, v []byte) (bool, error) {
			p, err := decodePolicy(k, v)
			if len(p.Copies) > 0 && keyIno(k) == fsapi.RootIno { // it comes first, and hides the volume's
				copies = p.Copies
			}
			copies = fsapi.CoverCopies(copies, p.Copies)
			return true, err
		})
	})
	return copies, err
}
