package checkpoint

import (
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// D34: a drive that skips to a later checkpoint first gets the state that it must be able to restore.
func TestLaggingDriveGetsKeptState(t *testing.T) {
	w := newWorld(t, 2).fork(5) // with stamps in the present, so that the other drive keeps its history
	slow := w.drives[1]
	kept := Position{}
	s := w.shipper(Options{GroupBytes: 4 << 10, CheckpointBytes: 16 << 10, HistoryAge: time.Hour, Keep: func(d drive.Drive) []Position {
		if d != slow || kept.Seq == 0 {
			return nil
		}
		return []Position{kept}
	}})
	defer s.Close()
	w.commits(10)
	must(t, s.Backup(t.Context()))

	slow.setFail(func(string, string) error { return fsapi.IO })
	mark := Position{Epoch: s.Status().Epoch}
	for i := range 12 {
		if w.commits(40); i == 5 {
			mark.Seq = w.last() - 7
		}
		_ = s.Flush(t.Context()) // it names the slow drive
		must(t, s.checkpointIfDue(t.Context()))
	}
	if s.Status().CheckpointSeq <= mark.Seq {
		t.Fatal("no checkpoint has passed the mark")
	}
	must(t, lock(t.Context(), s.logMu))
	kept = mark
	unlock(s.logMu)
	slow.setFail(nil)
	must(t, s.Flush(t.Context()))
	must(t, s.Restores(t.Context(), slow.info.ID, mark))
	w.check(w.drives[1:], w.last())
}
