package remote

import (
	"slices"
	"strings"
	"sync"

	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// The session of a node's doors has no spool. When it ends, their clients get an error, and most still have the data.
// A 9P client keeps no copy, and Linux drops the error of its close. So the next session replays its writes where the
// file is unchanged, and otherwise puts the file on the server's record of lost writes (D33).

func (u *UnsavedInode) hasNinePWrites() bool { return u.Cred.Door.Name == "9p" && len(u.Writes) > 0 }

// noteDoorLocks records that writes may rely on the locks of i. 9P does not say which process writes, so an exclusive
// lock of a 9P client counts for all files, until the session ends.
func (i *inode) noteDoorLocks() {
	i.mu.Lock()
	defer i.mu.Unlock()
	for _, l := range i.locks.held {
		i.wasLocked = true
		if l.Type == vfs.LockWrite && strings.HasPrefix(l.Owner.Door, "9p:") {
			i.fs.lockHolders.byNineP.Store(true)
		}
	}
}

// mayReplayNineP reports whether i has writes of a 9P client that the new session of l can replay. It waits for the
// end of a grace period, in which other clients may still replay theirs.
func (i *inode) mayReplayNineP(l *link) bool {
	if i.fs.Unsaved.spooled() {
		return false
	}
	u, _ := i.export()
	if !u.hasNinePWrites() {
		return false
	}
	i.mu.Lock()
	mayRelyOnLock := i.wasLocked || i.fs.lockHolders.byNineP.Load()
	i.mu.Unlock()
	if mayRelyOnLock { // it has ended with the session (D13)
		return false
	}
	if u.Shared { // they would overwrite another client's later writes
		return false
	}
	reply, _, err := l.control.Call(i.fs.ctx, message.OpGetattr, message.Marshal(&message.Inode{Ino: i.ino}), nil, nil)
	var now message.Attr
	if err != nil || message.Unmarshal(reply, &now) != nil {
		return false
	}
	return u.Lineage.Includes(&now.Attr)
}

// lossReports queues the lost writes of 9P clients until the server has recorded them. Safe for concurrent use.
type lossReports struct {
	mu   sync.Mutex
	list []message.Loss // guarded by mu
}

// maxRangesPerReport keeps a message.Loss small. A file may need several.
const maxRangesPerReport = 1024

// add queues the writes of u, if a 9P client made them.
func (q *lossReports) add(u *UnsavedInode) {
	if !u.hasNinePWrites() {
		return
	}
	var ranges []message.LostRange
	for _, w := range u.Writes {
		if w.Size != nil { // the same truncation, or a write there, ends the loss
			ranges = append(ranges, message.LostRange{Off: *w.Size, N: 1})
		} else {
			ranges = append(ranges, message.LostRange{Off: w.Off, N: int64(len(w.Data))})
		}
	}
	m := message.Loss{Ino: u.Ino}
	if versions := u.Lineage.Written; len(versions) > 0 {
		m.Last = versions[len(versions)-1]
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	for m.Ranges = range slices.Chunk(ranges, maxRangesPerReport) {
		q.list = append(q.list, m)
	}
}

func (q *lossReports) pending() []message.Loss {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.list
}

// reportLosses sends the queued reports, before any client's fsync or rename can use the link. If the link breaks, they
// stay for the next one.
func (r *reclaimer) reportLosses(fs *FS) {
	q := &fs.lossReports
	reports := q.pending()
	for i := range reports {
		err := r.call(message.OpReportLoss, &reports[i], nil)
		if r.linkError() != nil {
			return
		}
		if err != nil { // as from an earlier release
			fs.o.Log.Error("the leader has not recorded that a file may lack writes of a 9P client: check the file", "inode", reports[i].Ino, "err", err)
		}
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.list = q.list[len(reports):]
}
