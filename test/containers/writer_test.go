//go:build linux

package containers

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"sync"
	"time"
)

// writer commits numbered rows through a database's command line, and starts that again after an error.
type writer struct {
	name   string
	client func() *exec.Cmd // prints results and errors on standard output
	setup  string           // for each connection
	commit func(id int) string

	mu      sync.Mutex
	acked   []int         // guarded by mu
	errs    []string      // guarded by mu
	longest time.Duration // between two commits, since the last call of pause; guarded by mu
	last    time.Time     // of the last commit; guarded by mu
}

// run writes until ctx ends.
func (w *writer) run(ctx context.Context) {
	for id := 0; ctx.Err() == nil; time.Sleep(200 * time.Millisecond) {
		if err := w.connect(ctx, &id); err != nil {
			w.mu.Lock()
			w.errs = append(w.errs, err.Error())
			w.mu.Unlock()
		}
	}
}

func (w *writer) connect(ctx context.Context, id *int) error {
	cmd := w.client()
	in, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	defer func() {
		_ = in.Close()
		_ = cmd.Wait() // it has printed its error
	}()
	lines := bufio.NewScanner(out)
	if err := execute(in, lines, w.setup); err != nil {
		return err
	}
	for ; ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
		*id++
		if err := execute(in, lines, w.commit(*id)); err != nil {
			return err
		}
		w.mu.Lock()
		if len(w.acked) > 0 {
			w.longest = max(w.longest, time.Since(w.last))
		}
		w.acked, w.last = append(w.acked, *id), time.Now()
		w.mu.Unlock()
	}
	return nil
}

// execute runs statements that print nothing if they succeed.
func execute(in io.Writer, lines *bufio.Scanner, sql string) error {
	_, _ = fmt.Fprintf(in, "%s\nSELECT 'done';\n", sql) // a client that has ended has said why
	if lines.Scan(); lines.Text() != "done" {
		return fmt.Errorf("the client says %q", lines.Text())
	}
	return nil
}

func (w *writer) results() (acked []int, errs []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.acked), slices.Clone(w.errs)
}

// pause returns the longest time between two commits since its last call.
func (w *writer) pause() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	longest := w.longest
	w.longest = 0
	return longest.Round(time.Millisecond)
}
