// Package inert escapes untrusted text for display. The result stays on one line, and has no terminal control
// sequences or bidirectional overrides.
//
// It owns: which characters are escaped, and how. It must not be applied to data for programs,
// such as JSON fields and the content of files.
package inert

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Active reports whether a character moves the cursor, changes a terminal or the order in which
// text is read, or is not seen at all.
func Active(r rune) bool {
	return unicode.IsControl(r) || unicode.Is(unicode.Cf, r) || r == '\u2028' || r == '\u2029'
}

func safe(s string) bool { return utf8.ValidString(s) && !strings.ContainsFunc(s, Active) }

// escape replaces active characters, except those in keep, and invalid bytes with C escapes.
func escape(s, keep string) string {
	if safe(s) {
		return s
	}
	var b strings.Builder
	for len(s) > 0 {
		r, n := utf8.DecodeRuneInString(s)
		switch {
		case !Active(r) && (r != utf8.RuneError || n > 1), strings.ContainsRune(keep, r):
			b.WriteString(s[:n])
		case r == '\n':
			b.WriteString(`\n`)
		case r == '\t':
			b.WriteString(`\t`)
		default:
			for _, c := range []byte(s[:n]) {
				fmt.Fprintf(&b, `\%03o`, c)
			}
		}
		s = s[n:]
	}
	return b.String()
}

// Line escapes the active characters of a text in place, as in two\nlines. Applying it again
// changes nothing.
func Line(s string) string { return escape(s, "") }

// Text is Line, but keeps line feeds and tabs.
func Text(s string) string { return escape(s, "\n\t") }

var quotes = strings.NewReplacer(`'`, `\'`, `\`, `\\`)

// Name returns s unchanged or, if it has active characters, in the shell's ANSI-C quoting: $'two\nlines'.
func Name(s string) string {
	if safe(s) {
		return s
	}
	return "$'" + Line(quotes.Replace(s)) + "'"
}

// Lines is an argument whose line feeds are the program's own. Args leaves it alone.
type Lines string

// Args wraps the unsafe strings among arguments for package fmt, so that they print escaped as by Line.
func Args(args []any) []any {
	copied := false
	for i, a := range args {
		if s, ok := a.(string); ok && !safe(s) {
			if !copied {
				args, copied = slices.Clone(args), true
			}
			args[i] = foreign(s)
		}
	}
	return args
}

// foreign is a string with active characters.
type foreign string

// Format implements fmt.Formatter. Verbs such as %q escape by themselves.
func (s foreign) Format(f fmt.State, verb rune) {
	text := string(s)
	if verb == 's' || verb == 'v' {
		text = Line(text)
	}
	fmt.Fprintf(f, fmt.FormatString(f, verb), text)
}

// Fprintf is fmt.Fprintf in which only the format can begin a new line. Like most output for
// people, it does not report errors.
func Fprintf(w io.Writer, format string, args ...any) {
	if false {
		_ = fmt.Sprintf(format, args...) // has go vet check the callers
	}
	fmt.Fprintf(w, format, Args(args)...)
}
