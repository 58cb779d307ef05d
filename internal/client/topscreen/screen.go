package topscreen

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"golang.org/x/term"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/inert"
)

// Terminal control sequences from ECMA-48 and xterm.
const (
	screenOpen  = "\x1b[?1049h\x1b[?25l" // switch to the alternate screen and hide the cursor
	screenClose = "\x1b[?25h\x1b[?1049l"
	screenHome  = "\x1b[H"
	lineClear   = "\x1b[K"
	screenEnd   = "\x1b[J"
	strongOn    = "\x1b[7m"
	strongOff   = "\x1b[0m"
)

const topKeys = `
  1 2 3 4 5 6   only operations, clients, files, drives, buckets, jobs
  0             all of them
  s             sort by the next of calls, bytes, latency, errors
  /             show only lines that contain a text; Enter keeps it, Esc clears it
  + -           refresh less or more often
  space         pause and resume
  ?             this help
  q             quit

  Rates count requests that reach the server, not those that a client's own cache answers.`

// Screen is the interactive display of strake top. It calls Fetch in the background, with a pause of Every
// between calls, so that keys work even while the server is slow. Only the goroutine of Run changes its state.
type Screen struct {
	View  *View
	Every time.Duration
	Fetch func(every time.Duration) (api.Activity, error)
	In    *os.File
	Out   *os.File

	last   *api.Activity
	err    error // from the last Fetch
	help   bool
	paused bool
	typing bool // keys currently edit the filter
	width  int
	height int
}

type fetchResult struct {
	a   api.Activity
	err error
}

// resizeEvery is how often the terminal size is polled, since not every system has SIGWINCH.
const resizeEvery = 250 * time.Millisecond

// Run takes over the terminal until the user quits or ctx ends.
func (s *Screen) Run(ctx context.Context) (err error) {
	was, err := term.MakeRaw(int(s.In.Fd()))
	if err != nil {
		return err
	}
	fmt.Fprint(s.Out, screenOpen)
	defer func() {
		fmt.Fprint(s.Out, screenClose)
		if e := term.Restore(int(s.In.Fd()), was); err == nil {
			err = e
		}
	}()
	keys := make(chan []byte)
	go s.read(keys) // ends with the process
	answers := make(chan fetchResult, 1)
	ask := func() {
		go func(every time.Duration) {
			a, err := s.Fetch(every)
			answers <- fetchResult{a, err}
		}(s.Every)
	}
	ask()
	next := time.NewTimer(time.Hour)
	size := time.NewTicker(resizeEvery)
	defer size.Stop()
	for same := false; ; {
		if !same {
			if err := s.draw(); err != nil {
				return err
			}
		}
		same = false
		select {
		case <-ctx.Done():
			return nil
		case k, ok := <-keys:
			if !ok || s.handleInput(k) {
				return nil
			}
		case x := <-answers:
			if s.err = x.err; x.err == nil && !s.paused {
				s.last = &x.a
			}
			next.Reset(s.Every)
		case <-next.C:
			ask()
		case <-size.C:
			w, h, err := term.GetSize(int(s.Out.Fd()))
			same = err != nil || w == s.width && h == s.height
		}
	}
}

func (s *Screen) read(keys chan<- []byte) {
	defer close(keys)
	for {
		b := make([]byte, 64)
		n, err := s.In.Read(b)
		if err != nil {
			return
		}
		keys <- b[:n]
	}
}

// handleInput processes bytes from the keyboard, and reports whether the user wants to quit.
func (s *Screen) handleInput(k []byte) (leave bool) {
	if len(k) > 1 && k[0] == 0x1b { // ignore escape sequences, such as arrow keys
		return false
	}
	for len(k) > 0 && !leave {
		r, n := utf8.DecodeRune(k)
		k = k[n:]
		if s.typing && r != 3 { // Ctrl-C also quits from the filter
			s.editFilter(r)
		} else {
			leave = s.handleKey(r)
		}
	}
	return leave
}

func (s *Screen) editFilter(r rune) {
	f := s.View.Filter
	switch {
	case r == '\r' || r == '\n':
		s.typing = false
	case r == 0x1b:
		s.typing, s.View.Filter = false, ""
	case r == 0x7f || r == '\b':
		_, n := utf8.DecodeLastRuneInString(f)
		s.View.Filter = f[:len(f)-n]
	case !inert.Active(r):
		s.View.Filter += string(r)
	}
}

func (s *Screen) handleKey(r rune) (leave bool) {
	switch r {
	case 'q', 'Q', 3, 4: // Ctrl-C, Ctrl-D
		return true
	case 0x1b:
		s.help, s.View.Filter, s.View.only = false, "", 0
	case '?', 'h':
		s.help = !s.help
	case '0', '1', '2', '3', '4', '5', '6':
		s.help, s.View.only = false, int(r-'0')
	case 's':
		i := slices.Index(topOrders, s.View.Order)
		s.View.Order = topOrders[(i+1)%len(topOrders)]
	case '/':
		s.help, s.typing = false, true
	case ' ':
		s.paused = !s.paused
	case '+', '=':
		s.Every = min(s.Every+time.Second, 30*time.Second)
	case '-':
		s.Every = max(s.Every-time.Second, time.Second)
	}
	return false
}

// draw repaints the screen with a single write.
func (s *Screen) draw() error {
	w, h, err := term.GetSize(int(s.Out.Fd()))
	if err != nil || w <= 0 || h <= 0 {
		w, h = 80, 24
	}
	s.width, s.height = w, h
	lines := []Line{{Text: s.title(), strong: true}}
	switch {
	case s.help:
		for l := range strings.SplitSeq(topKeys, "\n") {
			lines = append(lines, Line{Text: l})
		}
	case s.last != nil && h > 1:
		lines = append(lines, s.View.Lines(s.last, w, h-1)...)
	case s.err == nil:
		lines = append(lines, Line{Text: "counting the first second …"})
	}
	var b strings.Builder
	b.WriteString(screenHome)
	lines = lines[:min(len(lines), h)]
	for i, l := range lines {
		if i > 0 {
			b.WriteString("\r\n")
		}
		text := fit(l.Text, w)
		if l.strong {
			text = strongOn + text + strongOff
		}
		b.WriteString(lineClear + text) // clear first, since the text may fill the last column
	}
	if len(lines) < h {
		b.WriteString("\r\n" + screenEnd)
	}
	_, err = fmt.Fprint(s.Out, b.String())
	return err
}

func (s *Screen) title() string {
	parts := []string{"strake top", time.Now().Format("15:04:05"), fmt.Sprintf("every %v by %s", s.Every, s.View.Order)}
	switch {
	case s.typing:
		parts = append(parts, "filter: "+inert.Name(s.View.Filter)+"_")
	case s.View.Filter != "":
		parts = append(parts, "only "+inert.Name(s.View.Filter))
	}
	if s.paused {
		parts = append(parts, "PAUSED (space resumes)")
	}
	if s.err != nil {
		parts = append(parts, inert.Name(s.err.Error()))
	}
	return strings.Join(append(parts, "? help, q quit"), "  ")
}
