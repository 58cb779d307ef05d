package meta

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// A snapshot holds no reference to data that the live file still has, and may have the file at another path. It wants
// the copies that today's policies give to that path, so a move takes nothing from it, and a change of policy reaches it.

// SnapshotCopies returns the copies that cover what all snapshots want for a file; nil if none has it. It costs two
// reads for each snapshot. It may use policies as old as the guard. The caller must not modify the result.
func (g *CopyGuard) SnapshotCopies(ctx context.Context, ino fsapi.Ino) (want []fsapi.CopySpec, err error) {
	g.pathsMu.Lock()
	defer g.pathsMu.Unlock()
	err = g.s.View(ctx, g.v.id, func(tx *Tx) (err error) {
		want, err = g.paths.wantedCopies(tx, ino)
		return err
	})
	return want, err
}

// inodeState is what decides an inode's copies, in one snapshot or in the live tree.
type inodeState struct {
	exists     bool
	hardLinked bool
	parent     fsapi.Ino
	copies     []fsapi.CopySpec // of its own policy
}

// snapshotPaths caches the states of directories. The zero value is empty. Not for concurrent use.
type snapshotPaths struct {
	snaps []snapRef
	dirs  map[fsapi.Ino][]inodeState // results of inodeStates for snaps
}

// maxCachedStates bounds snapshotPaths.dirs, at 40 bytes each.
const maxCachedStates = 1 << 17

// wantedCopies implements CopyGuard.SnapshotCopies.
func (p *snapshotPaths) wantedCopies(tx *Tx, ino fsapi.Ino) (want []fsapi.CopySpec, err error) {
	if err := tx.readVolume(); err != nil || len(tx.volume.snaps) == 0 {
		return nil, err
	}
	if !slices.Equal(p.snaps, tx.volume.snaps) || len(p.dirs)*(len(p.snaps)+1) > maxCachedStates {
		p.snaps, p.dirs = tx.volume.snaps, map[fsapi.Ino][]inodeState{}
	}
	states, err := inodeStates(tx, ino)
	if err != nil {
		return nil, err
	}
	for i, snap := range p.snaps {
		if snap.deleting || !states[i].exists {
			continue
		}
		if own := currentCopies(states, i); len(own) > 0 {
			want = fsapi.CoverCopies(want, own)
			continue
		}
		dirs := []fsapi.Ino{states[i].parent}
		if states[i].hardLinked {
			at, err := tx.AtSnapshot(snap.id)
			if err == nil {
				err = at.Links(ino, func(dir fsapi.Ino, _ string) bool {
					dirs = append(dirs, dir)
					return true
				})
			}
			if err != nil {
				return nil, err
			}
		}
		for _, dir := range slices.Compact(dirs) {
			copies, err := p.inheritedCopies(tx, dir, i)
			if err != nil {
				return nil, err
			}
			want = fsapi.CoverCopies(want, copies)
		}
	}
	return want, nil
}

// inheritedCopies returns the copies for the entries of a directory in the i-th snapshot. A policy that is newer than
// the snapshot does not count if its directory has moved: its author saw only what it changes at the new path.
func (p *snapshotPaths) inheritedCopies(tx *Tx, dir fsapi.Ino, i int) (_ []fsapi.CopySpec, err error) {
	var newer, older policy.Policy
	for depth := 0; dir != 0 && len(older.Copies) == 0; depth++ {
		if depth == maxDepth {
			return nil, errDepth(dir)
		}
		states := p.dirs[dir]
		if states == nil {
			if states, err = inodeStates(tx, dir); err != nil {
				return nil, err
			}
			p.dirs[dir] = states
		}
		then, now, own := states[i], states[len(p.snaps)], currentCopies(states, i)
		switch {
		case len(own) > 0 && len(then.copies) > 0:
			older.Copies = own
		case now.exists && now.parent != then.parent:
			newer.Copies = nil
		case len(newer.Copies) == 0:
			newer.Copies = own
		}
		if dir == fsapi.RootIno {
			break
		}
		dir = then.parent
	}
	return newer.Or(older).Or(tx.volume.Policy).Or(policy.Default()).Copies, nil
}

// currentCopies returns the copies of an inode's own policy today or, if it was deleted, in the i-th snapshot.
func currentCopies(states []inodeState, i int) []fsapi.CopySpec {
	if now := states[len(states)-1]; now.exists {
		return now.copies
	}
	return states[i].copies
}

// inodeStates returns an inode's state in each snapshot of tx.volume, and last in the live tree. It goes back in time
// once, where a view of each snapshot would search all later ones again.
func inodeStates(tx *Tx, ino fsapi.Ino) ([]inodeState, error) {
	snaps := tx.volume.snaps
	states := make([]inodeState, len(snaps)+1)
	inodeKey, policyKey := inoKey(nil, tabInode, tx.vol, ino), inoKey(nil, tabPolicy, tx.vol, ino)
	var state inodeState
	for i := len(snaps); i == len(snaps) || i >= 0 && ino < snaps[i].inoLimit; i-- {
		for _, key := range [][]byte{inodeKey, policyKey} {
			at := key
			if i < len(snaps) {
				at = historyKey(nil, snaps[i].id, key)
			}
			v, found, err := tx.peek.Get(at)
			existed := found
			if err == nil && found && i < len(snaps) {
				v, existed, err = decodeHistory(at, v)
			}
			if err == nil && found {
				err = state.apply(key, v, existed)
			}
			if err != nil {
				return nil, err
			}
		}
		states[i] = state
	}
	return states, nil
}

// apply takes over the value of the inode's key in the inode table or the policy table, or its absence.
func (s *inodeState) apply(key, v []byte, exists bool) error {
	if key[0] == tabPolicy {
		p, _ := decodePolicy(key, v) // one that is missing or damaged asks for no copies
		s.copies = p.Copies
		return nil
	}
	if s.exists = exists; !exists {
		return nil
	}
	value, err := decodeInode(key, v, keyIno(key))
	s.parent, s.hardLinked = value.dir, false
	if in := value.in; in != nil {
		s.parent, s.hardLinked = in.Parent, in.Type != fsapi.TypeDirectory && in.Nlink > 1
	}
	return err
}

// hasDeletedPolicy reports whether a snapshot of tx.volume has an inode that asks for copies and was deleted since.
func hasDeletedPolicy(tx *Tx) (found bool, err error) {
	for _, snap := range tx.volume.snaps {
		var inos []fsapi.Ino
		err := scanPrefix(tx.peek, append(snapKey(nil, tabHistory, tx.vol, snap.id), tabPolicy), func(k, v []byte) (bool, error) {
			v, _, err := decodeHistory(k, v)
			if p, _ := decodePolicy(k, v); len(p.Copies) > 0 {
				inos = append(inos, fsapi.Ino(keyU64(k, len(k)-8)))
			}
			return true, err
		})
		if err != nil {
			return false, err
		}
		for _, ino := range inos {
			if _, exists, err := tx.peek.Get(inoKey(nil, tabInode, tx.vol, ino)); err != nil || !exists {
				return true, err
			}
		}
	}
	return false, nil
}
