package crash

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/fault"
	"github.com/strakefs/strake/internal/backend/kv/pebble"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/test/teststore"
)

// metaDir is the directory of the metadata engine.
const metaDir = teststore.DataDir + "/meta"

// The places where calls fail.
const (
	inDrives = "drives" // at each drive's own calls
	inFiles  = "files"  // at the calls of the file system below the drives
	inLog    = "log"    // at those below the metadata engine
)

// faults make calls fail for a while, work for a while, and so on.
type faults struct {
	errno syscall.Errno // EIO or ENOSPC
	where string

	outages atomic.Int32 // see maxOutages

	mu     sync.Mutex
	rng    *rand.Rand
	on     bool
	left   int // calls until on changes
	odds   float64
	active bool
	count  int // calls that failed
}

func newFaults(seed uint64, errno syscall.Errno, where string) *faults {
	return &faults{errno: errno, where: where, rng: rand.New(rand.NewPCG(seed, 8))}
}

// configure puts the faults where they belong.
func (f *faults) configure(o *store.Options) {
	switch f.where {
	case inDrives:
		o.WrapDrive = func(d drive.Drive) drive.Drive { return teststore.WithFaults(d, f.rule) }
	case inLog:
		set := o.Machine.TunePebble
		o.Machine.TunePebble = func(p *pebble.Options) {
			set(p)
			p.Clock = clocktest.FixedTimers(clock.Real, time.Millisecond) // how long the engine waits must not bound how much is tried
		}
	}
}

// setActive begins or ends the faults.
func (f *faults) setActive(active bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.active = active
}

// strike decides about one call.
func (f *faults) strike(writes bool) (fails bool, delay time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.active {
		return false, 0
	}
	if f.left--; f.left < 0 {
		f.on, f.left, f.odds = !f.on, 20+f.rng.IntN(400), []float64{0.02, 0.2, 1}[f.rng.IntN(3)]
		if f.on && f.where == inLog {
			f.left = 1 + f.rng.IntN(40) // hardly anybody but the engine itself calls then
		}
	}
	if f.rng.IntN(200) == 0 {
		delay = time.Duration(f.rng.IntN(3000)) * time.Microsecond
	}
	if f.on && (writes || f.errno == syscall.EIO) && f.rng.Float64() < f.odds {
		f.count++
		return true, delay
	}
	return false, delay
}

// maxOutages bounds the failed probes. Each takes a drive out for a second or more, while writers wait and hardly a call is made.
const maxOutages = 3

// below is the rule for calls of the file system.
func (f *faults) below(c osfstest.Call) (o osfstest.Outcome) {
	switch {
	case f == nil || f.where == inDrives, f.where == inFiles && !strings.Contains(c.Name, "/drive"):
		return o
	case f.where == inLog:
		return f.belowLog(c)
	}
	writes := c.Op == osfstest.OpWrite || c.Creates || c.Op == osfstest.OpSync || c.Op == osfstest.OpLink || c.Op == osfstest.OpRename
	fails, delay := f.strike(writes)
	o.Delay = delay
	if fails && (!strings.HasSuffix(c.Name, "/.strake/drive.copy") || f.outages.Add(1) <= maxOutages) {
		o.Err = f.errno
		if c.Op == osfstest.OpWrite && c.Len > 0 {
			f.mu.Lock()
			o.Short = f.rng.IntN(c.Len) &^ (osfs.DirectAlign - 1) // no disk tears what is written around the cache elsewhere
			f.mu.Unlock()
		}
	}
	return o
}

// belowLog is the rule for calls below the metadata engine: whatever changes
// something may fail.
func (f *faults) belowLog(c osfstest.Call) (o osfstest.Outcome) {
	if path.Dir(c.Name) != metaDir && c.Name != metaDir {
		return o
	}
	switch c.Op {
	case osfstest.OpWrite, osfstest.OpOpen, osfstest.OpSync, osfstest.OpSyncDir, osfstest.OpRename, osfstest.OpClose:
		fails, delay := f.strike(true)
		o.Delay = delay
		if fails {
			o.Err, o.Forget = f.errno, true
			f.mu.Lock()
			o.Short = f.rng.IntN(c.Len + 1)
			f.mu.Unlock()
		}
	}
	return o
}

// rule is the rule for calls of a drive.
func (f *faults) rule(c fault.Call) (o fault.Outcome) {
	fails, delay := f.strike(c.Op == fault.Create || c.Op == fault.Write || c.Op == fault.Commit)
	o.Delay = delay
	if fails {
		o.Err = f.errno
		f.mu.Lock()
		o.Late = f.rng.IntN(4) == 0
		f.mu.Unlock()
	}
	return o
}

// caused reports whether an error says what the faults are.
func (f *faults) caused(err error) bool {
	if f.errno == syscall.ENOSPC {
		return errors.Is(err, fsapi.NoSpace)
	}
	return errors.Is(err, fsapi.IO)
}

// causedInUpkeep is caused for upkeep, which learns more about a drive that keeps failing than a client does.
func (f *faults) causedInUpkeep(err error) bool {
	switch {
	case f.caused(err):
		return true
	case f.errno != syscall.EIO:
		return false
	case errors.Is(err, fsapi.NoDevice): // the drive is unavailable, so nothing there is taken for damaged (D28)
		return strings.Contains(err.Error(), f.errno.Error())
	}
	return f.where != inLog && errors.Is(err, fsapi.NoSpace) && onlySuspectDrives.MatchString(err.Error())
}

// onlySuspectDrives matches the error of a placement that has rejected drives only because they keep failing.
var onlySuspectDrives = regexp.MustCompile(`can take it \(drive\d+ is suspect(; drive\d+ is suspect)*\)`)

// settle checks, when the faults have ended, that everything is as if there had
// been none.
func (h *history) settle(ctx context.Context) error {
	if err := drives.AwaitHealth(ctx, h.s.DriveManager, true); err != nil {
		return err
	}
	if err := h.awaitEngine(ctx); err != nil {
		return err
	}
	if err := h.s.Local.Syncfs(ctx); err != nil {
		return fmt.Errorf("syncfs after the faults: %w", err)
	}
	if err := h.s.Backups.Flush(ctx); err != nil {
		return fmt.Errorf("back up the metadata after the faults: %w", err)
	}
	if err := heal(ctx, h.s); err != nil {
		return fmt.Errorf("after the faults: %w", err)
	}
	if err := h.s.Layers().Check(ctx); err != nil {
		return fmt.Errorf("after the faults: %w", err)
	}
	if err := h.exact(ctx); err != nil {
		return fmt.Errorf("after the faults: %w", err)
	}
	for _, c := range h.clients {
		if err := c.CloseAll(); err != nil {
			return err
		}
	}
	if err := h.restart(ctx); err != nil {
		return fmt.Errorf("restart after the faults: %w", err)
	}
	if err := h.s.Layers().CheckSpace(ctx); err != nil {
		return fmt.Errorf("after the faults and a restart: %w", err)
	}
	if err := h.exact(ctx); err != nil {
		return fmt.Errorf("after the faults and a restart: %w", err)
	}
	return nil
}

// restart stops the store cleanly, and opens it again. After an error h.s is nil.
func (h *history) restart(ctx context.Context) error {
	old := h.s
	h.s = nil
	err := old.Close(ctx)
	if err == nil {
		h.s, err = openOn(ctx, old.Machine.FS, h.options)
	}
	return err
}

// awaitEngine waits until the metadata engine has noticed that neither its log nor
// its tables fail any more. It is not opened again for that.
func (h *history) awaitEngine(ctx context.Context) error {
	for end := time.Now().Add(patience); ; {
		err := h.s.Local.Syncfs(ctx)
		if err == nil {
			return nil
		}
		if time.Now().After(end) {
			return fmt.Errorf("nothing fails any more, but after %v syncfs still says %w", patience, err)
		}
		time.Sleep(time.Millisecond)
	}
}

// heal has a scrub repair replicas that could not be read for a while, were
// written again from another, and could not be written.
func heal(ctx context.Context, s *teststore.Store) error {
	r, err := s.Upkeep.Scrub(ctx, true)
	for _, b := range r.Bad {
		if !b.Repaired {
			err = errors.Join(err, fmt.Errorf("segment %v on drive %v is %w, and cannot be repaired: %w", b.Segment, b.Drive, b.Err, b.RepairErr))
		}
	}
	return err
}

// exact compares names and contents with what clients did.
func (h *history) exact(ctx context.Context) error {
	for _, c := range h.clients {
		if err := c.Exact(ctx, h.s.Local); err != nil {
			return err
		}
	}
	return nil
}
