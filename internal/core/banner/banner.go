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

// Private reports whether only a person sees the lines, so that they may have secrets: Out is a terminal, and not
// that of a container's first process or its child, which the container's log records.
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

// Box prints lines between two rules, for what a person must not miss. Each is indented, so that no script takes
// it for a line that begins with a name.
func (p *Printer) Box(lines ...string) {
	rule := "  " + strings.Repeat("=", 78)
	p.Line("\n%s", rule)
	for _, line := range lines {
		p.Line("%s", strings.TrimRight("  "+line, " "))
	}
	p.Line("%s\n", rule)
}
