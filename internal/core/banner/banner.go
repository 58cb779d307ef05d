// Package banner prints the lines with which a server announces its addresses at start.
// It must not know what they say.
package banner

import (
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/term"
)

// Printer prints lines, and remembers the first error. Not safe for concurrent use.
type Printer struct {
	Out io.Writer
	Err error // after it nothing more is printed
}

// Private reports whether it is safe to print secrets. That requires Out to be a terminal. The terminal of a
// container's first process or its child does not count, since the container's log records it.
func (p *Printer) Private() bool {
	f, ok := p.Out.(*os.File)
	return ok && term.IsTerminal(int(f.Fd())) && os.Getpid() != 1 && os.Getppid() != 1
}

// Line prints one line, formatted as by fmt.Printf.
func (p *Printer) Line(format string, args ...any) {
	if p.Err == nil {
		_, p.Err = fmt.Fprintf(p.Out, format+"\n", args...)
	}
}

// Box prints important lines between two rules. It indents them, so that scripts that match the start of a line
// skip them.
func (p *Printer) Box(lines ...string) {
	rule := "  " + strings.Repeat("=", 78)
	p.Line("\n%s", rule)
	for _, line := range lines {
		p.Line("%s", strings.TrimRight("  "+line, " "))
	}
	p.Line("%s\n", rule)
}
