package meta

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// Recheck queues a file or a tree whose data may lack the copies that its policies want (copies follow the policy,
// D15). The transaction that causes this writes one record, whatever the size of the tree. Upkeep claims the record,
// walks the files, and clears it unless it was rewritten meanwhile.
type Recheck struct {
	Volume        fsapi.VolumeID
	Ino           fsapi.Ino
	IsTree        bool      // Ino is a directory
	PolicyChanged bool      // a policy was changed; otherwise content arrived under one
	Since         time.Time // when it was last written
	claimedBy     Claimant
}

// Claimant identifies the worker that processes a Recheck. The values are stored.
type Claimant uint8

// The claimants.
const (
	unclaimed      Claimant = iota
	ClaimedByQueue          // the queue, which takes small ones in batches
	ClaimedByJob            // a relayout job
)

const (
	recheckVersion = 1
	recheckKeyLen  = volKeyLen + 1 + 8
	recheckPolicy  = 1 << 0 // bit of the record

	// The byte after the volume in the key.
	recheckFile = 'f'
	recheckTree = 't'
)

// recheckedSetting exists once all data has been checked or has a Recheck. Releases without Recheck records do not write it.
const recheckedSetting = "copies.rechecked"

func (r *Recheck) key() []byte {
	kind := byte(recheckFile)
	if r.IsTree {
		kind = recheckTree
	}
	return be64(append(volKey(make([]byte, 0, recheckKeyLen), tabRecheck, r.Volume), kind), uint64(r.Ino))
}

func putRecheck(w kv.Tx, r *Recheck) {
	var bits uint64
	if r.PolicyChanged {
		bits |= recheckPolicy
	}
	w.Put(r.key(), putTime(putUint([]byte{recheckVersion, byte(r.claimedBy)}, bits), 0, r.Since))
}

func decodeRecheck(key, v []byte) (Recheck, error) {
	if len(key) != recheckKeyLen || key[volKeyLen] != recheckFile && key[volKeyLen] != recheckTree {
		return Recheck{}, corrupt(key, "bad key")
	}
	r := Recheck{Volume: keyVolume(key), IsTree: key[volKeyLen] == recheckTree, Ino: fsapi.Ino(keyU64(key, volKeyLen+1))}
	d := newDecoder(v, recheckVersion)
	r.claimedBy = Claimant(d.byte())
	r.PolicyChanged = d.uint()&recheckPolicy != 0
	r.Since = d.time(0)
	return r, d.finish(key, "recheck")
}

func treeRecheckPrefix(vol fsapi.VolumeID) []byte {
	return append(volKey(nil, tabRecheck, vol), recheckTree)
}

// queueRecheck writes a record blindly, which also revokes any claim on it.
func (v *volumeState) queueRecheck(w kv.Tx, r Recheck) {
	if r.Volume = v.id; r.IsTree {
		v.treeRechecks.Store(true)
	}
	putRecheck(w, &r)
}

// queueVolumeRecheck queues the root, unless the volume has no data.
func (v *volumeState) queueVolumeRecheck(w kv.Tx, r Recheck) error {
	used, err := w.PeekCounter(usageKey(nil, v.id, 0, usageTreeBytes))
	if err == nil && used > 0 {
		r.Ino, r.IsTree = fsapi.RootIno, true
		v.queueRecheck(w, r)
	}
	return err
}

// holdsData reports whether an inode is a directory, or a file with data.
func holdsData(t fsapi.FileType, used int64) bool {
	return t == fsapi.TypeDirectory || t == fsapi.TypeRegular && used > 0
}

// queueRecheck queues an inode if it may hold data.
func (tx *Tx) queueRecheck(in *Inode) {
	if holdsData(in.Type, in.Used) {
		tx.state.queueRecheck(tx.w, Recheck{Ino: in.Ino, IsTree: in.Type == fsapi.TypeDirectory, Since: tx.Now()})
	}
}

// recheckPolicy queues an inode whose own policy now wants different copies.
func (tx *Tx) recheckPolicy(in *Inode) error {
	dir := in.Type == fsapi.TypeDirectory
	if dir {
		if empty, err := tx.IsEmptyDir(in.Ino); err != nil || empty {
			return err
		}
	}
	if holdsData(in.Type, in.Used) {
		tx.state.queueRecheck(tx.w, Recheck{Ino: in.Ino, IsTree: dir, PolicyChanged: true, Since: tx.Now()})
	}
	return nil
}

// recheckCopiesAfterMove is recheckCopiesAfterLink for an inode that also leaves from. The copies that it loses get a Grace.
func (tx *Tx) recheckCopiesAfterMove(in *Inode, from, to fsapi.Ino) error {
	if err := noteMoveGrace(tx, in, from, to); err != nil {
		return err
	}
	return tx.recheckCopiesAfterLink(in, from, to)
}

// recheckCopiesAfterLink queues an inode of one directory that gets a name in another, if the two want different copies
// or a pending walk above from would now miss it. It reads nothing in a volume without policies and queued trees.
func (tx *Tx) recheckCopiesAfterLink(in *Inode, from, to fsapi.Ino) error {
	dir := in.Type == fsapi.TypeDirectory
	if !holdsData(in.Type, in.Used) || dir && from == to { // directories are walked by number, files by name
		return nil
	}
	needed, err := tx.copiesDiffer(from, to)
	if err == nil && !needed && tx.state.treeRechecks.Load() {
		if needed = !dir && in.Nlink > 1; !needed { // any of its names may be in such a tree
			needed, err = tx.inQueuedTree(from)
		}
	}
	if needed {
		tx.queueRecheck(in)
	}
	return err
}

// copiesDiffer reports whether two directories ask for different copies.
func (tx *Tx) copiesDiffer(a, b fsapi.Ino) (bool, error) {
	if a == b || tx.volume.policyCount == 0 {
		return false, nil
	}
	pa, err := tx.inheritedPolicy(a)
	if err != nil {
		return false, err
	}
	pb, err := tx.inheritedPolicy(b)
	return err == nil && !slices.Equal(pa.Copies, pb.Copies), err
}

// inQueuedTree reports whether dir or one of its ancestors has a Recheck.
func (tx *Tx) inQueuedTree(dir fsapi.Ino) (bool, error) {
	for depth := 0; dir != 0; depth++ {
		if depth == maxDepth {
			return false, errDepth(dir)
		}
		_, ok, err := tx.peek.Get((&Recheck{Volume: tx.vol, Ino: dir, IsTree: true}).key())
		if err != nil || ok || dir == fsapi.RootIno {
			return ok, err
		}
		if dir, err = tx.parentOf(dir); err != nil {
			return false, err
		}
	}
	return false, nil
}

// recheckReceived queues an inode after replication delivered one of its names or extents. Received data is stored
// under the root's policy, so this is unnecessary if no other inode has a policy and no tree is queued.
func (tx *Tx) recheckReceived(ino fsapi.Ino, dir bool) error {
	others := tx.volume.policyCount
	if others == 1 {
		_, root, err := tx.peek.Get(inoKey(nil, tabPolicy, tx.vol, fsapi.RootIno))
		if err != nil {
			return err
		}
		if root {
			others = 0
		}
	}
	if others > 0 || tx.state.treeRechecks.Load() {
		tx.state.queueRecheck(tx.w, Recheck{Ino: ino, IsTree: dir, Since: tx.Now()})
	}
	return nil
}

// recheckReceivedChunk is like recheckReceived for an extent. Its chunk may already have been stored with fewer copies
// than the root now wants. The inode may not have arrived yet.
func (tx *Tx) recheckReceivedChunk(ino fsapi.Ino, chunk *fsapi.Chunk) error {
	if err := tx.recheckReceived(ino, false); err != nil {
		return err
	}
	root, err := tx.Policy(fsapi.RootIno)
	if err != nil {
		return err
	}
	check := copyCheck{tx: tx, in: &Inode{Attr: fsapi.Attr{Ino: ino, Nlink: 1}}, want: root.Or(tx.volume.Policy).Copies}
	return check.checkChunk(chunk)
}

// WantedCopies returns the copies that a file's data should have. For hard links they cover the policies of all names.
// The caller must not modify the result.
func (tx *Tx) WantedCopies(in *Inode) ([]fsapi.CopySpec, error) {
	p, err := tx.EffectivePolicy(in)
	if err != nil {
		return nil, err
	}
	want := p.Copies
	if len(want) == 0 {
		want = policy.Default().Copies
	}
	if in.Type == fsapi.TypeDirectory || in.Nlink < 2 || tx.volume.policyCount == 0 {
		return want, nil
	}
	if in.Flags&HasPolicy != 0 {
		if own, err := tx.Policy(in.Ino); err != nil || len(own.Copies) > 0 {
			return want, err
		}
	}
	var dirs []fsapi.Ino
	err = tx.Links(in.Ino, func(dir fsapi.Ino, _ string) bool {
		dirs = append(dirs, dir)
		return true
	})
	if err != nil {
		return nil, err
	}
	for _, dir := range slices.Compact(dirs) {
		if p, err = tx.inheritedPolicy(dir); err != nil {
			return nil, err
		}
		want = fsapi.CoverCopies(want, p.Copies)
	}
	return want, nil
}

// copyCheck queues a Recheck if a transaction gives a file a chunk with too few copies. That happens when a cloned or
// deduplicated chunk was stored for another file, or when the file moved during write-back.
type copyCheck struct {
	tx   *Tx
	in   *Inode
	want []fsapi.CopySpec // nil until the first chunk
	last fsapi.SegmentID  // last segment found to have enough copies
	done bool             // the record is written
}

// checkChunk ignores the zero Chunk, which stands for an extent without one.
func (c *copyCheck) checkChunk(chunk *fsapi.Chunk) (err error) {
	tx, loc := c.tx, chunk.Loc
	if c.done || c.in.Nlink == 0 || loc.Segment.IsZero() || loc.Segment == c.last {
		return nil
	}
	if c.want == nil {
		if c.want, err = tx.WantedCopies(c.in); err != nil {
			return err
		}
	}
	have, err := wantedCopiesAt(tx.peek, tx.vol, loc)
	if err != nil || len(have) == 0 {
		return err
	}
	enough := fsapi.Covers(have, c.want)
	tx.observer.noteSurplus(have, c.want)
	if guards := &tx.state.guards; enough && guards.anyOpen.Load() && tx.newChunks.find(&chunk.ID) == nil {
		enough = guards.relyOnCopies(nil, loc, c.want)
	}
	switch {
	case !enough:
		c.done = true
		tx.state.queueRecheck(tx.w, Recheck{Ino: c.in.Ino, Since: tx.Now()})
	case !loc.Segment.IsJournal(): // journal frames have individual copy lists
		c.last = loc.Segment
	}
	return nil
}

// QueueRechecks queues the given inodes, skipping those that are deleted or hold no data.
func (s *Store) QueueRechecks(ctx context.Context, vol fsapi.VolumeID, inos ...fsapi.Ino) error {
	_, err := s.Update(ctx, vol, kv.UpdateOptions{}, func(tx *Tx) error {
		for _, ino := range inos {
			in, err := tx.Inode(ino)
			if err == nil {
				tx.queueRecheck(in)
			} else if !errors.Is(err, fsapi.Stale) {
				return err
			}
		}
		return nil
	})
	return err
}

// RecheckOnce queues the volumes that a release without Recheck records may have left with too few copies. It runs once
// per store, and again after ForgetRechecked.
func (s *Store) RecheckOnce(ctx context.Context) error {
	if _, err := s.Setting(ctx, recheckedSetting); !errors.Is(err, fsapi.NotExist) {
		return err
	}
	vols, err := s.Volumes(ctx)
	if err != nil {
		return err
	}
	uniform, suspect := map[fsapi.VolumeID][]fsapi.CopySpec{}, map[fsapi.VolumeID]bool{}
	for _, v := range vols {
		want, same, err := s.UniformCopies(ctx, v.ID)
		if err != nil && !errors.Is(err, fsapi.NotExist) {
			return err
		}
		uniform[v.ID], suspect[v.ID] = want, !same
	}
	err = s.Segments(ctx, fsapi.SegmentID{}, func(seg SegmentUse) bool {
		if seg.LiveBytes > 0 && !fsapi.Covers(seg.Want, uniform[seg.Volume]) {
			suspect[seg.Volume] = true
		}
		return true
	})
	if err != nil {
		return err
	}
	for _, v := range vols {
		if !suspect[v.ID] {
			continue
		}
		_, err := s.Update(ctx, v.ID, kv.UpdateOptions{}, func(tx *Tx) error { return tx.state.queueVolumeRecheck(tx.w, Recheck{Since: tx.Now()}) })
		if err != nil && !errors.Is(err, fsapi.NotExist) {
			return err
		}
	}
	return s.PutSetting(ctx, recheckedSetting, []byte{1})
}

// ForgetRechecked durably re-arms RecheckOnce. Call it after a release without Recheck records has written to the store.
func (s *Store) ForgetRechecked(ctx context.Context) error {
	return s.DeleteSetting(ctx, recheckedSetting)
}

// Rechecks returns up to limit records after from, ordered by volume, files before trees, and inode. The zero Recheck
// starts at the beginning.
func (s *Store) Rechecks(ctx context.Context, from Recheck, limit int) (list []Recheck, err error) {
	err = s.engine.View(ctx, func(r kv.Reader) error {
		return r.Scan(append(from.key(), 0), []byte{tabRecheck + 1}, func(k, v []byte) (bool, error) {
			rec, err := decodeRecheck(k, v)
			list = append(list, rec)
			return len(list) < limit, err
		})
	})
	return list, err
}

// AwaitsRecheck reports whether a file, or an ancestor of its primary name, is queued.
func (s *Store) AwaitsRecheck(ctx context.Context, vol fsapi.VolumeID, ino fsapi.Ino) (waits bool, err error) {
	err = s.View(ctx, vol, func(tx *Tx) (err error) {
		if _, waits, err = tx.peek.Get((&Recheck{Volume: vol, Ino: ino}).key()); err == nil && !waits {
			waits, err = tx.inQueuedTree(ino)
		}
		return err
	})
	return waits, err
}

// ClaimRechecks claims and returns the listed records that still exist. The caller must then open a CopyGuard before it
// reads the files.
func (s *Store) ClaimRechecks(ctx context.Context, vol fsapi.VolumeID, list []Recheck, by Claimant) (claimed []Recheck, err error) {
	_, err = s.Update(ctx, vol, kv.UpdateOptions{}, func(tx *Tx) error {
		claimed = nil
		return tx.eachRecheck(list, func(r Recheck) {
			r.claimedBy = by
			putRecheck(tx.w, &r)
			claimed = append(claimed, r)
		})
	})
	return claimed, err
}

// ClearRechecks deletes the listed records that are still claimed by the given claimant.
func (s *Store) ClearRechecks(ctx context.Context, vol fsapi.VolumeID, list []Recheck, by Claimant) error {
	_, err := s.Update(ctx, vol, kv.UpdateOptions{}, func(tx *Tx) error {
		return tx.eachRecheck(list, func(r Recheck) {
			if r.claimedBy == by {
				tx.w.Delete(r.key())
			}
		})
	})
	if err != nil {
		return err
	}
	v, err := s.loadVolumeState(ctx, vol)
	if err != nil || !v.treeRechecks.Load() || !slices.ContainsFunc(list, func(r Recheck) bool { return r.IsTree }) {
		return err
	}
	v.mu.Lock() // excludes transactions that are about to queue a tree
	defer v.mu.Unlock()
	return s.engine.View(ctx, func(r kv.Reader) error {
		some, err := hasPrefix(r, treeRecheckPrefix(vol))
		v.treeRechecks.Store(some || err != nil)
		return err
	})
}

// eachRecheck calls fn with the current value of each listed record that exists.
func (tx *Tx) eachRecheck(list []Recheck, fn func(Recheck)) error {
	for _, r := range list {
		stored, ok, err := getRecord(tx.r, r.key(), decodeRecheck)
		if err != nil {
			return err
		}
		if ok {
			fn(stored)
		}
	}
	return nil
}
