// Package banner prints the lines with which a server announces its addresses at start.
// It must not know what they say.
package banner

import (
	"fmt"
	"io"
	"strings"
)

// Printer prints lines, and remembers the first error. Not safe for concurrent use.
type Printer struct {
	Out io.Writer
	Err error // after it nothing more is printed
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
