package validate

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// journalMagic starts the first line of a journal. The seed follows it.
const journalMagic = "strake-validate 1 "

// fileProgress holds the last begun and the last synced cycle of a file, each -1 if there is none.
type fileProgress struct {
	file
	begun, synced int
	removing      bool
}

// journalState is the parsed journal of an earlier run.
type journalState struct {
	seed  uint64
	files map[uint32]*fileProgress
	last  uint32 // number of the newest file
}

// journal is the write-ahead log of a run, in the format that the package comment describes. It is safe for
// concurrent use.
type journal struct {
	f       *os.File
	flushMu sync.Mutex // held while writing and syncing
	err     error      // the first failure to write or sync; guarded by flushMu

	mu      sync.Mutex
	lines   []byte // not written yet; guarded by mu
	added   int    // number of lines added; guarded by mu
	durable int    // number of lines synced; guarded by mu
	size    int    // bytes written; guarded by mu
}

// createJournal creates a journal and syncs its header. The file must not exist.
func createJournal(name string, seed uint64) (*journal, error) {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	r := &journal{f: f}
	if err := r.add(fmt.Sprintf("%s%d", journalMagic, seed)); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return r, nil
}

// maxJournalSize is the size in bytes above which a run starts over with new files and a new journal.
const maxJournalSize = 16 << 20

func (r *journal) full() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.size > maxJournalSize
}

// add appends a line and returns once it is durable. Concurrent calls share one fsync. After a failure all
// later calls fail too, because the failed write may have held their lines, or left half a line in the file.
func (r *journal) add(line string) error {
	r.mu.Lock()
	r.lines = append(append(r.lines, line...), '\n')
	r.added++
	mine := r.added
	r.mu.Unlock()
	r.flushMu.Lock()
	defer r.flushMu.Unlock()
	r.mu.Lock()
	lines, all := r.lines, r.added
	if r.durable >= mine {
		r.mu.Unlock()
		return nil
	}
	r.size += len(lines)
	r.lines = nil
	r.mu.Unlock()
	if r.err == nil {
		_, r.err = r.f.Write(lines)
	}
	if r.err == nil {
		r.err = r.f.Sync()
	}
	if r.err != nil {
		return r.err
	}
	r.mu.Lock()
	r.durable = all
	r.mu.Unlock()
	return nil
}

// readJournal parses the journal of an earlier run. On fsapi.Corrupt it returns the state before the damaged
// line, or nil if the header is invalid.
func readJournal(in io.Reader) (*journalState, error) {
	p := &journalState{files: map[uint32]*fileProgress{}}
	b := bufio.NewReader(in)
	first, err := b.ReadSlice('\n') // bounded by the buffer, since this may be any file
	head := string(first)
	if err == nil {
		_, err = fmt.Sscanf(strings.TrimPrefix(head, journalMagic), "%d\n", &p.seed)
	}
	if err != nil || !strings.HasPrefix(head, journalMagic) {
		return nil, fsapi.Errorf(fsapi.Corrupt, "it does not begin as a record of strake validate")
	}
	for n := 2; ; n++ {
		line, err := b.ReadString('\n')
		if errors.Is(err, io.EOF) { // an unterminated line was never synced
			return p, nil
		}
		if err == nil {
			err = p.applyLine(line)
		}
		if err != nil {
			return p, fsapi.Errorf(fsapi.Corrupt, "line %d, %q: %w", n, strings.TrimSpace(line), err)
		}
	}
}

func (p *journalState) applyLine(line string) error {
	var what string
	var number uint32
	var v int64
	n, err := fmt.Sscan(line, &what, &number, &v)
	if n < 2 || n < 3 && what != "d" {
		return fmt.Errorf("it is damaged: %w", err)
	}
	f := p.files[number]
	switch {
	case what == "n" && f == nil:
		p.files[number] = &fileProgress{file: file{p.seed, number, v}, begun: -1, synced: -1}
		p.last = max(p.last, number)
	case f == nil:
		return errors.New("there is no such file")
	case what == "b":
		f.begun = int(v)
	case what == "e":
		f.synced = int(v)
	case what == "d":
		f.removing = true
	default:
		return errors.New("it is damaged")
	}
	return nil
}
