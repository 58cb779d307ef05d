package chaos

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/test/teststore"
)

// metaDir is the directory of the embedded metadata engine.
var metaDir = datadir.Layout{Path: teststore.DataDir}.Meta()

// logFault makes changes to the metadata's log fail for a while: they are torn, refused, or forgotten after a failed
// sync. Package crash does the same to tables.
type logFault struct {
	errno       syscall.Errno
	probability float64 // for each call

	mu   sync.Mutex
	rng  *rand.Rand // guarded by mu
	skip int        // calls before it begins; guarded by mu
	left int        // calls for which it lasts; guarded by mu
}

// outcome decides about a call of the system disk. f may be nil.
func (f *logFault) outcome(c osfstest.Call) osfstest.Outcome {
	if f == nil || !teststore.ChangesDisk(c) || !strings.HasPrefix(c.Name, metaDir) || strings.HasSuffix(c.Name, ".sst") {
		return osfstest.Outcome{}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.skip--; f.skip > 0 || f.left == 0 {
		return osfstest.Outcome{}
	}
	if f.left--; f.rng.Float64() > f.probability {
		return osfstest.Outcome{}
	}
	return osfstest.Outcome{Err: f.errno, Short: f.rng.IntN(c.Len + 1), Forget: f.rng.IntN(2) == 0}
}

// logOutage has clients work while the log fails. A refused operation must have no effect.
func (s *sim) logOutage() error {
	r := s.rng
	f := &logFault{
		errno: pick(r, syscall.EIO, syscall.ENOSPC), probability: pick(r, 0.1, 0.5, 1),
		rng: newRand(r.Uint64()), skip: r.IntN(60), left: 1 + r.IntN(pick(r, 1, 5, 100)),
	}
	s.proc.logFault.Store(f)
	if err := inOrder(s.work, s.work, s.work); err != nil {
		return err
	}
	f.mu.Lock()
	f.left = 0
	f.mu.Unlock()
	return s.checkOutageEnds(func() { s.proc.logFault.Store(nil) })
}

// checkOutageEnds checks that the store resumes by itself after an outage of its metadata, and that each open file
// reports a write-back error at most once. After forget, the outage excuses no error.
func (s *sim) checkOutageEnds(forget func()) error {
	time.Sleep(time.Minute)
	if err := s.syncHandles(); err != nil {
		return err
	}
	forget()
	if err := s.syncfs(); err != nil && !s.excused(err) {
		return fmt.Errorf("syncfs after the outage: %w", err)
	}
	return s.syncHandles()
}
