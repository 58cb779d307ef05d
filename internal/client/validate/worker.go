package validate

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
)

// slots is the number of files that a worker has at a time. Each slot allows half the size of the previous one.
const slots = 6

// activeFile is a test file with its current model.
type activeFile struct {
	file
	*model
	cycle         int // number of the next cycle
	syncedRenames int // model.renames when the directories were last synced
}

// worker modifies and verifies files that no other worker touches, so their models need no locks.
type worker struct {
	r     *run
	rand  *rand.Rand
	files [slots]*activeFile
	buf   []byte

	syncDir func(name string) // replaced in tests
}

func newWorker(r *run, i int) *worker {
	return &worker{r: r, rand: rand.New(rand.NewPCG(r.seed, uint64(i))), buf: make([]byte, ioSize), syncDir: syncDir}
}

// run works until ctx is done or the journal is full, and then verifies each file once more.
func (w *worker) run(ctx context.Context) error {
	for ctx.Err() == nil && !w.r.journal.full() {
		i := w.rand.IntN(slots)
		if err := w.advance(ctx, i); err != nil {
			return err
		}
	}
	for _, f := range w.files {
		if f != nil && !w.r.journalBroken.Load() {
			w.check(context.Background(), f)
		}
	}
	return nil
}

// advance runs one cycle of the file in slot i, creating the file if necessary. It verifies a small file after
// each cycle, and a large or idle one at random.
func (w *worker) advance(ctx context.Context, i int) error {
	f := w.files[i]
	if f == nil {
		f = w.create(i)
		if err := w.r.journal.add(fmt.Sprintf("n %d %d", f.number, f.maxSize)); err != nil {
			return w.r.journalFailed(err)
		}
		w.files[i] = f
	}
	ok, err := w.runCycle(ctx, f)
	if err != nil {
		return err
	}
	if ok && (f.size < 1<<20 || w.rand.IntN(4) == 0) {
		ok = w.check(ctx, f)
	}
	if !ok || f.cycle == maxCycles {
		w.files[i] = nil
		if !ok { // abandon the file, but keep it for inspection
			return nil
		}
		return w.remove(f)
	}
	if o := w.files[w.rand.IntN(slots)]; o != nil && w.rand.IntN(8) == 0 {
		w.check(ctx, o)
	}
	return nil
}

// create chooses the parameters of a new file for slot i. The limits of all slots add up to less than
// Options.Size.
func (w *worker) create(i int) *activeFile {
	w.r.mu.Lock()
	w.r.number++
	n := w.r.number
	w.r.report.Files++
	w.r.mu.Unlock()
	limit := w.r.o.Size / int64(w.r.o.Workers) >> (i + 1)
	return &activeFile{file: file{w.r.seed, n, max(limit>>w.rand.IntN(6), 1)}, model: &model{}}
}

// runCycle journals and performs the next cycle of a file. ok is false if a system call failed, and err is set
// if the run must stop.
func (w *worker) runCycle(ctx context.Context, f *activeFile) (ok bool, err error) {
	if err := w.r.journal.add(fmt.Sprintf("b %d %d", f.number, f.cycle)); err != nil {
		return false, w.r.journalFailed(err)
	}
	steps, sync := f.steps(f.model, f.cycle)
	h, what, err := w.perform(ctx, f, steps)
	if err == nil && sync {
		what, err = "fsync", h.Sync()
	}
	if h != nil {
		if e := h.Close(); err == nil && e != nil {
			what, err = "close", e
		}
	}
	if err != nil {
		return false, w.r.callFailed(filepath.Join(w.r.dir, f.name(f.renames)), what, err)
	}
	if sync {
		if f.cycle == 0 || f.syncedRenames != f.renames {
			w.syncDir(filepath.Join(w.r.dir, "a"))
			w.syncDir(filepath.Join(w.r.dir, "b"))
			f.syncedRenames = f.renames
		}
		if err := w.r.journal.add(fmt.Sprintf("e %d %d", f.number, f.cycle)); err != nil {
			return false, w.r.journalFailed(err)
		}
	}
	f.cycle++
	w.r.mu.Lock()
	defer w.r.mu.Unlock()
	w.r.errorStreak = 0
	w.r.report.Steps += int64(len(steps))
	if sync {
		w.r.report.Syncs++
	}
	return true, nil
}

// perform executes steps and updates the model. The caller closes h if it is not nil, even after an error. what
// names the system call that failed.
func (w *worker) perform(ctx context.Context, f *activeFile, steps []step) (h *os.File, what string, err error) {
	flags := os.O_RDWR
	if f.cycle == 0 {
		flags |= os.O_CREATE | os.O_EXCL
	}
	for _, st := range steps {
		name := filepath.Join(w.r.dir, f.name(f.renames))
		if h == nil {
			if h, err = os.OpenFile(name, flags, 0o600); err != nil {
				return nil, "open", err
			}
			flags = os.O_RDWR
		}
		switch st.stepKind {
		case doWrite:
			what, err = "write", w.write(ctx, h, f, st)
		case doTruncate:
			what, err = "truncate", h.Truncate(st.off)
		case doRename: // some systems cannot rename an open file
			what, err = "close", h.Close()
			h = nil
			if err == nil {
				what, err = "rename", os.Rename(name, filepath.Join(w.r.dir, f.name(f.renames+1)))
			}
		}
		if err != nil {
			return h, what, err
		}
		f.apply(st)
	}
	if h == nil {
		what = "open"
		h, err = os.OpenFile(filepath.Join(w.r.dir, f.name(f.renames)), flags, 0o600)
	}
	if err != nil {
		return nil, what, err
	}
	return h, "", nil
}

func (w *worker) write(ctx context.Context, h *os.File, f *activeFile, st step) error {
	for off := st.off; off < st.off+st.n; {
		p := w.buf[:min(ioSize, st.off+st.n-off)]
		_ = w.r.limiter.Wait(ctx, int64(len(p))) // after cancellation, finish the cycle unthrottled
		fill(p, f.seed, f.number, st.write, off)
		if _, err := h.WriteAt(p, off); err != nil {
			return err
		}
		off += int64(len(p))
		w.r.updateReport(func(r *Report) { r.Written += int64(len(p)) })
	}
	return nil
}

// check verifies a file and reports whether it matches its model.
func (w *worker) check(ctx context.Context, f *activeFile) bool {
	ok := true
	c := checker{file: f.file, dir: w.r.dir, model: f.model, read: w.r.readHook(ctx), fault: func(x Fault) {
		ok = false
		w.r.fault(x)
	}}
	c.check()
	w.r.updateReport(func(r *Report) { r.Checks++ })
	return ok
}

// readHook returns a function that counts the bytes read and applies the rate limit.
func (r *run) readHook(ctx context.Context) func(int) {
	return func(n int) {
		r.updateReport(func(p *Report) { p.Read += int64(n) })
		_ = r.limiter.Wait(ctx, int64(n)) // after cancellation, finish the check unthrottled
	}
}

// remove journals the removal of a file, removes it, and verifies that it is gone.
func (w *worker) remove(f *activeFile) error {
	if err := w.r.journal.add(fmt.Sprintf("d %d", f.number)); err != nil {
		return w.r.journalFailed(err)
	}
	name := filepath.Join(w.r.dir, f.name(f.renames))
	if err := os.Remove(name); err != nil {
		return w.r.callFailed(name, "remove", err)
	}
	if _, err := os.Lstat(name); !errors.Is(err, os.ErrNotExist) {
		w.r.fault(Fault{Path: name, What: "it was removed and is still there"})
	}
	return nil
}
