package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/jedib0t/go-pretty/v6/text"
	"golang.org/x/term"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/inert"
	"github.com/strakefs/strake/internal/core/units"
)

// printer prints a command's result as text or as JSON.
type printer struct {
	w    io.Writer // for text and JSON
	raw  io.Writer // for the content of files
	json bool
}

// name escapes the control characters in a file name. On a terminal, the result can be pasted into a shell.
func (p *printer) name(s string) string {
	if _, ok := p.w.(terminal); ok {
		return printable(s)
	}
	return inert.Line(s)
}

// value prints v as JSON with --json, and otherwise calls text.
func (p *printer) value(v any, text func(w io.Writer)) error {
	if p.json {
		e := json.NewEncoder(p.w)
		e.SetIndent("", "  ")
		return e.Encode(v)
	}
	text(p.w)
	return nil
}

// done prints v as JSON with --json, and otherwise a formatted line.
func (p *printer) done(v any, format string, args ...any) error {
	return p.value(v, func(w io.Writer) { inert.Fprintf(w, format+"\n", args...) })
}

// report calls a route and prints the response: as JSON with --json, and otherwise with text.
func report[Req, T any](g *globals, route apiv1.JSON[Req, T], req Req, text func(io.Writer, T)) error {
	v, err := client.Invoke(g.ctx, g.client(), route, req)
	if err != nil {
		return err
	}
	return g.out.value(v, func(w io.Writer) { text(w, v) })
}

// change posts a request whose response is not printed, and confirms it. format has one %s, for the name of
// what was changed.
func change[Req, Resp any](g *globals, route apiv1.JSON[Req, Resp], req Req, name, format string) error {
	if _, err := client.Invoke(g.ctx, g.client(), route, req); err != nil {
		return err
	}
	return g.out.done(api.Named{Name: name}, format, name)
}

// maxAlignedCell is the length in characters above which a cell no longer widens its column.
const maxAlignedCell = 120

// rows prints a table with a header. Each row stays one line. A very long cell is printed in full, but shifts only
// the rest of its own row: the table is laid out with a placeholder for it.
func rows(w io.Writer, header []any, rows [][]any) {
	const placeholder = "\x00" // printable escapes this character in real cells
	var longCells []string
	t := table.NewWriter()
	t.SetStyle(table.StyleLight)
	t.Style().Options = table.OptionsNoBordersAndSeparators
	t.Style().Format.Header = text.FormatDefault
	t.AppendHeader(table.Row(header))
	for _, r := range rows {
		cells := slices.Clone(r)
		for i, cell := range cells {
			if s, ok := cell.(string); ok {
				s = printable(s)
				if utf8.RuneCountInString(s) > maxAlignedCell {
					longCells = append(longCells, s)
					s = placeholder
				}
				cells[i] = s
			}
		}
		t.AppendRow(cells)
	}
	for line := range strings.Lines(t.Render() + "\n") {
		for len(longCells) > 0 && strings.Contains(line, placeholder) {
			line = strings.Replace(line, placeholder, longCells[0], 1)
			longCells = longCells[1:]
		}
		fmt.Fprintln(w, strings.TrimRight(line, " \n"))
	}
}

// size formats a number of bytes with a unit.
func size(n int64) string { return units.Size(n).Short() }

// number formats a count with its noun: "1 file", "2 directories".
func number(n int64, what string) string {
	if stem, y := strings.CutSuffix(what, "y"); n != 1 && y {
		what = stem + "ies"
	} else if n != 1 {
		what += "s"
	}
	return fmt.Sprintf("%d %s", n, what)
}

// when formats a time in the local zone, and the zero time as "-".
func when(t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return t.Local().Format("2006-01-02 15:04:05")
}

// progress is a progress bar on standard error. It prints nothing without a terminal, or with --json. It is not
// safe for concurrent use.
type progress struct {
	w     io.Writer
	live  bool
	last  time.Time
	shown bool
}

func newProgress(g *globals) *progress {
	return &progress{w: os.Stderr, live: !g.JSON && term.IsTerminal(int(os.Stderr.Fd()))}
}

// show replaces the line, at most ten times a second. total 0 is unknown.
func (p *progress) show(what string, done, total int64, unit func(int64) string) {
	if !p.live || time.Since(p.last) < 100*time.Millisecond {
		return
	}
	p.last, p.shown, what = time.Now(), true, inert.Line(what)
	if total <= 0 {
		fmt.Fprintf(p.w, "\r\033[K%s %s", what, unit(done))
		return
	}
	const width = 30
	filled := int(min(done, total) * width / total)
	bar := make([]rune, width)
	for i := range bar {
		bar[i] = '·'
		if i < filled {
			bar[i] = '━'
		}
	}
	fmt.Fprintf(p.w, "\r\033[K%s %s %3d%% %s of %s", what, string(bar), done*100/total, unit(done), unit(total))
}

// clear erases the bar. Call it before printing anything else.
func (p *progress) clear() {
	if p.shown {
		fmt.Fprint(p.w, "\r\033[K")
	}
	p.shown = false
}

// clearBefore wraps a prompt so that it first erases the bar. It returns nil if ask is nil.
func (p *progress) clearBefore(ask func() ([]byte, error)) func() ([]byte, error) {
	if ask == nil {
		return nil
	}
	return func() ([]byte, error) {
		p.clear()
		return ask()
	}
}

func count(n int64) string { return fmt.Sprint(n) }
