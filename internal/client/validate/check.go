package validate

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// Fault describes a mismatch between written and read data, or a failed system call.
type Fault struct {
	Path   string `json:"path"`
	Offset int64  `json:"offset"`
	Bytes  int64  `json:"bytes"` // length of the affected range; 0 if the fault concerns the whole file
	What   string `json:"what"`
}

// String formats the fault as one line.
func (f Fault) String() string {
	if f.Bytes == 0 {
		return f.Path + ": " + f.What
	}
	return fmt.Sprintf("%s: %d bytes at offset %d: %s", f.Path, f.Bytes, f.Offset, f.What)
}

// checker compares a file with its model. After a crash the model is the last synced state, and the checker
// also accepts any name, size or byte that the unsynced steps could have produced.
type checker struct {
	file
	dir      string
	model    *model
	unsynced []step // later steps, each of which may have been applied fully, partly or not at all
	read     func(n int)
	fault    func(Fault)
}

// addUnsynced adds the steps of the cycles from through last to c.unsynced.
func (c *checker) addUnsynced(from, last int) {
	s := &model{size: c.model.size, renames: c.model.renames, spans: append([]span(nil), c.model.spans...)}
	for cycle := from; cycle <= last; cycle++ {
		steps, _ := c.steps(s, cycle)
		for _, st := range steps {
			s.apply(st)
		}
		c.unsynced = append(c.unsynced, steps...)
	}
}

// open opens the file, trying each name that unsynced renames may have given it, newest first.
func (c *checker) open() (f *os.File, name string, err error) {
	renames := c.model.renames
	for _, st := range c.unsynced {
		if st.stepKind == doRename {
			renames++
		}
	}
	for ; renames >= c.model.renames; renames-- {
		name = filepath.Join(c.dir, c.name(renames))
		if f, err = os.Open(name); !errors.Is(err, fs.ErrNotExist) {
			return f, name, err
		}
	}
	return nil, name, err
}

// check verifies the file's existence, size and content, and reports mismatches to c.fault.
func (c *checker) check() {
	f, name, err := c.open()
	if err != nil {
		what := "it cannot be opened: " + cause(err)
		if errors.Is(err, fs.ErrNotExist) {
			what = "it is gone"
		}
		c.fault(Fault{Path: name, What: what})
		return
	}
	defer f.Close()
	dropCache(f)
	minSize, maxSize := c.model.size, c.model.size
	for _, st := range c.unsynced {
		switch st.stepKind {
		case doTruncate:
			minSize, maxSize = min(minSize, st.off), max(maxSize, st.off)
		case doWrite:
			maxSize = max(maxSize, st.off+st.n)
		}
	}
	info, err := f.Stat()
	if err != nil {
		c.fault(Fault{Path: name, What: "its size cannot be asked for: " + cause(err)})
		return
	}
	if n := info.Size(); n < minSize || n > maxSize {
		c.fault(Fault{Path: name, What: fmt.Sprintf("it has %d bytes instead of %d", n, c.model.size)})
	}
	c.compare(f, name)
}

// ioSize is the maximum size of one read or write, in bytes.
const ioSize = 256 << 10

func (c *checker) compare(f *os.File, name string) {
	got, want := make([]byte, ioSize), make([]byte, ioSize)
	g := faultMerger{fault: c.fault, name: name}
	defer g.flush()
	for off := int64(0); ; off += ioSize {
		n, err := f.ReadAt(got, off)
		c.read(n)
		if err != nil && !errors.Is(err, io.EOF) {
			c.fault(Fault{Path: name, Offset: off, Bytes: ioSize, What: "it cannot be read: " + cause(err)})
			return
		}
		// Expect zeros beyond the model's size. reportMismatches allows for unsynced writes there.
		known := int(max(min(int64(n), c.model.size-off), 0))
		c.expect(c.model, want[:known], off)
		clear(want[known:n])
		if !bytes.Equal(got[:n], want[:n]) {
			c.reportMismatches(&g, got[:n], want[:n], off)
		}
		if n < ioSize {
			return
		}
	}
}

// reportMismatches reports, for each unit, the range of differing bytes that no unsynced step explains.
func (c *checker) reportMismatches(g *faultMerger, got, want []byte, at int64) {
	for i := 0; i < len(got); i += unitSize {
		end := min(i+unitSize, len(got))
		if bytes.Equal(got[i:end], want[i:end]) {
			continue
		}
		from, to := -1, 0 // the half-open range of unexplained bytes
		for k := i; k < end; k++ {
			if got[k] != want[k] && !c.explainedByUnsynced(at+int64(k), got[k]) {
				if from < 0 {
					from = k
				}
				to = k + 1
			}
		}
		if from >= 0 {
			write, _ := c.model.at(at + int64(from))
			g.add(at+int64(from), int64(to-from), c.diagnose(got[i:end], got[from:to], write, at+int64(i), at+int64(from)))
		}
	}
}

// explainedByUnsynced reports whether an unsynced step could have left the byte b at off.
func (c *checker) explainedByUnsynced(off int64, b byte) bool {
	for _, st := range c.unsynced {
		switch st.stepKind {
		case doTruncate:
			if b == 0 { // the file may have been truncated and extended again
				return true
			}
		case doWrite:
			if b == 0 && off >= c.model.size {
				return true
			}
			if off >= st.off && off < st.off+st.n {
				var one [1]byte
				fill(one[:], c.seed, c.number, st.write, off)
				if one[0] == b {
					return true
				}
			}
		}
	}
	return false
}

// newest returns the number of the last write that the journal accounts for.
func (c *checker) newest() uint32 {
	n := c.model.newest
	for _, st := range c.unsynced {
		n = max(n, st.write)
	}
	return n
}

// diagnose describes a bad unit at unitOff. wrong holds its mismatching bytes, which start at off and should
// come from the given write.
func (c *checker) diagnose(unit, wrong []byte, write uint32, unitOff, off int64) string {
	what := diagnoseUnit(unit, c.seed, c.number, write, c.newest(), unitOff)
	if what != damaged || len(wrong) < 4 {
		return what
	}
	// A unit that several writes share fails its checksum. Check whether the bytes are from an earlier write.
	old := make([]byte, len(wrong))
	for w := write; w > 1; {
		w--
		if fill(old, c.seed, c.number, w, off); bytes.Equal(old, wrong) {
			return stale
		}
	}
	return what
}

// faultMerger coalesces adjacent faults that have the same description.
type faultMerger struct {
	fault   func(Fault)
	name    string
	pending Fault
}

func (g *faultMerger) add(off, n int64, what string) {
	if g.pending.Bytes > 0 && g.pending.What == what && off-(g.pending.Offset+g.pending.Bytes) < unitSize {
		g.pending.Bytes = off + n - g.pending.Offset
		return
	}
	g.flush()
	g.pending = Fault{Path: g.name, Offset: off, Bytes: n, What: what}
}

func (g *faultMerger) flush() {
	if g.pending.Bytes > 0 {
		g.fault(g.pending)
	}
	g.pending = Fault{}
}

// cause returns the message of err without its path, which a Fault already names.
func cause(err error) string {
	if p, ok := errors.AsType[*fs.PathError](err); ok {
		return p.Err.Error()
	}
	return err.Error()
}
