package meta

import (
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// A move cannot ask before it lowers the protection of a file, so the copies that it drops get a Grace (D25).

// noteMoveGrace is called when an inode leaves the directory from for to. Moving it back ends the Grace.
func noteMoveGrace(tx *Tx, in *Inode, from, to fsapi.Ino) error {
	if tx.s.grace <= 0 || !holdsData(in.Type, in.Used) {
		return nil
	}
	if differ, err := tx.copiesDiffer(from, to); err != nil || !differ {
		return err
	}
	if own, _ := tx.Policy(in.Ino); len(own.Copies) > 0 { // it moves along; a damaged one asks for no copies
		return nil
	}
	if in.Type == fsapi.TypeDirectory {
		if empty, err := tx.IsEmptyDir(in.Ino); err != nil || empty {
			return err
		}
	}
	var copies [2][]fsapi.CopySpec
	for i, dir := range []fsapi.Ino{from, to} {
		p, err := tx.inheritedPolicy(dir)
		if err != nil {
			return err
		}
		copies[i] = p.Or(policy.Default()).Copies
	}
	until, ok, err := moveGraceEnd(tx)
	if err != nil {
		return err
	}
	if !ok || isBeingPublished(in, tx.Now()) {
		copies[0] = nil // nothing is dropped, but a record of an earlier move may end
	}
	return noteCopiesChange(tx.w, Grace{Volume: tx.vol, Ino: in.Ino, Scope: GraceInode, Until: until}, copies[0], copies[1])
}

// isBeingPublished reports whether a file is new and has just been written. Uploads and many programs write a file in one
// directory, and then rename it to the place that it was meant for.
func isBeingPublished(in *Inode, now time.Time) bool {
	return in.Type == fsapi.TypeRegular && now.Sub(in.Ctime) < time.Minute && now.Sub(in.Btime) < 24*time.Hour
}

// moveGraceEnd returns the Until for a move. A volume's records end together, so moves that go on all the time would keep its
// surplus copies for ever. Therefore they do not prolong a period that has been prolonged past the end of one of its records,
// and ok is false while the copies of an ended period are being removed.
func moveGraceEnd(tx *Tx) (until time.Time, ok bool, err error) {
	list, err := scanGraces(tx.w, graceKeys(tx.vol))
	if err != nil {
		return until, false, err
	}
	if slices.ContainsFunc(list, func(g Grace) bool { return g.Until.Before(tx.Now()) }) {
		return alignGraces(list)[0].Until, true, nil
	}
	until = tx.Now().Add(tx.s.grace)
	if len(list) > 0 {
		return until, true, nil
	}
	root, _, err := getRecord(tx.peek, (&Recheck{Volume: tx.vol, Ino: fsapi.RootIno, IsTree: true}).key(), decodeRecheck)
	return until, !root.PolicyChanged, err
}
