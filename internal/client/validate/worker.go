package validate

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
)

// slots is how many files a worker has at a time, each smaller than the one before.
const slots = 6

// living is a file that a worker has.
type living struct {
	file
	*state
	cycle int // the next
}

// worker has files of its own.
type worker struct {
	r     *run
	rand  *rand.Rand
	files [slots]*living
	buf   []byte
}

func newWorker(r *run, i int) *worker {
	return &worker{r: r, rand: rand.New(rand.NewPCG(r.seed, uint64(i))), buf: make([]byte, piece)}
}

// run goes on until ctx ends, and then checks all files once more.
func (w *worker) run(ctx context.Context) error {
	for ctx.Err() == nil && !w.r.rec.long() {
		i := w.rand.IntN(slots)
		if err := w.turn(ctx, i); err != nil {
			return err
		}
	}
	for _, f := range w.files {
		if f != nil && !w.r.dead.Load() {
			w.check(context.Background(), f)
		}
	}
	return nil
}

// turn is a cycle of one of the files, and perhaps a look at another.
func (w *worker) turn(ctx context.Context, i int) error {
	f := w.files[i]
	if f == nil {
		f = w.create(i)
		if err := w.r.rec.add(fmt.Sprintf("n %d %d", f.number, f.most)); err != nil {
			return w.r.lost(err)
		}
		w.files[i] = f
	}
	well, err := w.live(ctx, f)
	if err != nil {
		return err
	}
	if well && (f.size < 1<<20 || w.rand.IntN(4) == 0) {
		well = w.check(ctx, f)
	}
	if !well || f.cycle == maxCycles {
		w.files[i] = nil
		if !well { // it stays for people to look at, and out of the way
			return nil
		}
		return w.remove(f)
	}
	if o := w.files[w.rand.IntN(slots)]; o != nil && w.rand.IntN(8) == 0 {
		w.check(ctx, o)
	}
	return nil
}

// create plans a file for a slot. All slots together are within the size of the run.
func (w *worker) create(i int) *living {
	w.r.mu.Lock()
	w.r.number++
	n := w.r.number
	w.r.report.Files++
	w.r.mu.Unlock()
	most := w.r.o.Size / int64(w.r.o.Workers) >> (i + 1)
	return &living{file: file{w.r.seed, n, max(most>>w.rand.IntN(6), 1)}, state: &state{}}
}

// live makes the next cycle of a file; well: no call failed.
func (w *worker) live(ctx context.Context, f *living) (well bool, err error) {
	if err := w.r.rec.add(fmt.Sprintf("b %d %d", f.number, f.cycle)); err != nil {
		return false, w.r.lost(err)
	}
	steps, sync := f.steps(f.state, f.cycle)
	was := f.moves
	h, what, err := w.steps(ctx, f, steps)
	if err == nil && sync {
		what, err = "fsync", h.Sync()
	}
	if h != nil {
		if e := h.Close(); err == nil && e != nil {
			what, err = "close", e
		}
	}
	if err != nil {
		return false, w.r.failed(filepath.Join(w.r.dir, f.name(f.moves)), what, err)
	}
	if sync {
		if f.cycle == 0 || was != f.moves {
			syncDir(filepath.Join(w.r.dir, "a"))
			syncDir(filepath.Join(w.r.dir, "b"))
		}
		if err := w.r.rec.add(fmt.Sprintf("e %d %d", f.number, f.cycle)); err != nil {
			return false, w.r.lost(err)
		}
	}
	f.cycle++
	w.r.mu.Lock()
	defer w.r.mu.Unlock()
	w.r.inARow = 0
	w.r.report.Steps += int64(len(steps))
	if sync {
		w.r.report.Syncs++
	}
	return true, nil
}

// steps carries out steps, and returns the file, open. what names the call that failed.
func (w *worker) steps(ctx context.Context, f *living, steps []step) (h *os.File, what string, err error) {
	flags := os.O_RDWR
	if f.cycle == 0 {
		flags |= os.O_CREATE | os.O_EXCL
	}
	for _, st := range steps {
		name := filepath.Join(w.r.dir, f.name(f.moves))
		if h == nil {
			if h, err = os.OpenFile(name, flags, 0o600); err != nil {
				return nil, "open", err
			}
			flags = os.O_RDWR
		}
		switch st.verb {
		case doWrite:
			what, err = "write", w.write(ctx, h, f, st)
		case doTruncate:
			what, err = "truncate", h.Truncate(st.off)
		case doRename: // some systems rename no open files
			what, err = "close", h.Close()
			if h = nil; err == nil {
				what, err = "rename", os.Rename(name, filepath.Join(w.r.dir, f.name(f.moves+1)))
			}
		}
		if err != nil {
			return h, what, err
		}
		f.apply(st)
	}
	if h == nil {
		what = "open"
		h, err = os.OpenFile(filepath.Join(w.r.dir, f.name(f.moves)), flags, 0o600)
	}
	if err != nil {
		return nil, what, err
	}
	return h, "", nil
}

func (w *worker) write(ctx context.Context, h *os.File, f *living, st step) error {
	for off := st.off; off < st.off+st.n; {
		p := w.buf[:min(piece, st.off+st.n-off)]
		_ = w.r.limiter.Wait(ctx, int64(len(p))) // the end of the run only ends the waiting
		fill(p, f.seed, f.number, st.write, off)
		if _, err := h.WriteAt(p, off); err != nil {
			return err
		}
		off += int64(len(p))
		w.r.count(func(r *Report) { r.Written += int64(len(p)) })
	}
	return nil
}

// check reads a file; true: it is as it should be.
func (w *worker) check(ctx context.Context, f *living) bool {
	well := true
	c := checker{file: f.file, dir: w.r.dir, is: f.state, read: w.r.reading(ctx), fault: func(x Fault) {
		well = false
		w.r.fault(x)
	}}
	c.check()
	w.r.count(func(r *Report) { r.Checks++ })
	return well
}

// reading counts what is read, and holds it to the rate.
func (r *run) reading(ctx context.Context) func(int) {
	return func(n int) {
		r.count(func(p *Report) { p.Read += int64(n) })
		_ = r.limiter.Wait(ctx, int64(n)) // the end of the run only ends the waiting
	}
}

// remove ends a file's life.
func (w *worker) remove(f *living) error {
	if err := w.r.rec.add(fmt.Sprintf("d %d", f.number)); err != nil {
		return w.r.lost(err)
	}
	name := filepath.Join(w.r.dir, f.name(f.moves))
	if err := os.Remove(name); err != nil {
		return w.r.failed(name, "remove", err)
	}
	if _, err := os.Lstat(name); !errors.Is(err, os.ErrNotExist) {
		w.r.fault(Fault{Path: name, What: "it was removed and is still there"})
	}
	return nil
}
