package main

import (
	"fmt"
	"io"
	"os"
	"strings"
	"unicode/utf16"

	"golang.org/x/term"

	"github.com/strakefs/strake/internal/core/inert"
)

// printable escapes a name in a form that can be pasted into a shell.
func printable(name string) string { return inert.Name(name) }

// terminal is a writer that escapes all control characters except newlines and tabs. File names and messages come
// from other users, who must not be able to send escape sequences to the terminal.
type terminal struct{ w io.Writer }

// Write implements io.Writer. A character that is split across two calls is not reassembled.
func (t terminal) Write(p []byte) (int, error) {
	_, err := io.WriteString(t.w, inert.Text(string(p)))
	return len(p), err
}

// jsonTerminal escapes control characters like terminal, but as \uXXXX, so that the JSON keeps its value.
type jsonTerminal struct{ w io.Writer }

// Write implements io.Writer for whole characters.
func (t jsonTerminal) Write(p []byte) (int, error) {
	var b strings.Builder
	for _, r := range string(p) {
		if r == '\n' || !inert.Active(r) {
			b.WriteRune(r)
			continue
		}
		for _, half := range utf16.AppendRune(nil, r) {
			fmt.Fprintf(&b, `\u%04x`, half)
		}
	}
	_, err := io.WriteString(t.w, b.String())
	return len(p), err
}

// onTerminal wraps f in the escaping writer if f is a terminal.
func onTerminal(f *os.File) io.Writer {
	if term.IsTerminal(int(f.Fd())) {
		return terminal{f}
	}
	return f
}

// newPrinter prints to standard output.
func newPrinter(json bool) *printer {
	p := &printer{w: onTerminal(os.Stdout), raw: os.Stdout, json: json}
	if _, ok := p.w.(terminal); ok && json {
		p.w = jsonTerminal{os.Stdout}
	}
	return p
}
