package remote

import (
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/message"
)

// The session of a node's doors has no spool. When it ends, their clients get an error, and most still have the data.
// A 9P client keeps no copy, and Linux drops the error of its close. So the next session puts the file on the server's
// record of lost writes (D33). It does not replay them, since another client may change the file at any moment.

func isNineP(c *fsapi.Cred) bool { return c.Door.Name == "9p" }

// lossReports queues the lost writes of 9P clients until the server has recorded them. Safe for concurrent use.
type lossReports struct {
	mu   sync.Mutex
	list []message.Loss // guarded by mu
}

// maxRangesPerReport keeps a message.Loss small. A file may need several.
const maxRangesPerReport = 1024

// add queues those of a file's writes, given in order, that 9P clients made.
func (q *lossReports) add(ino fsapi.Ino, writes []*pendingWrite) {
	m := message.Loss{Ino: ino}
	var ranges []message.LostRange
	for _, k := range writes {
		if k.version.Change != 0 {
			m.Last = k.version.Content
		}
		lost := message.LostRange{Off: k.off, N: int64(len(k.data))}
		if size := k.newSize(); size != nil { // the same truncation, or a write there, ends the loss
			lost = message.LostRange{Off: *size, N: 1}
		}
		if !k.byNineP || lost.N == 0 {
			continue
		}
		if len(ranges) == 0 {
			m.Since = k.AckedAt
		}
		ranges = append(ranges, lost)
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
