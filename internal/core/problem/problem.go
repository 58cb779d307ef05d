// Package problem describes conditions that need an operator, as status and notices show them.
//
// Every layer reports its own problems in this form. The package must not know who finds or delivers them.
package problem

import (
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Level is the severity of a notice.
type Level string

// The levels.
const (
	Info     Level = "info"     // good to know
	Warning  Level = "warning"  // a person should act, in days
	Critical Level = "critical" // data cannot be read or written, or is about to be lost: act now
)

// Levels returns all levels, the least severe first.
func Levels() []Level { return []Level{Info, Warning, Critical} }

// AtLeast reports whether l is at least as severe as other.
func (l Level) AtLeast(other Level) bool {
	return slices.Index(Levels(), l) >= slices.Index(Levels(), other)
}

// Role is the part that a problem has in an outage of a drive or node, which is told as one problem.
type Role string

// The roles. A problem that is worse than the outage has none, because it must be told by itself.
const (
	Cause  Role = "cause"  // the drive or node is unreachable
	Effect Role = "effect" // it ends when the drive or node returns
	Echo   Role = "echo"   // an effect whose text adds nothing to the cause
)

// Follows reports whether r is that of a consequence.
func (r Role) Follows() bool { return r == Effect || r == Echo }

// Fact is the content of a notice to the operator. Kind and Subject identify it.
type Fact struct {
	Kind    string `json:"kind"` // stable, such as drive_away
	Level   Level  `json:"level"`
	Subject string `json:"subject,omitempty"` // name of the drive, volume or job
	Text    string `json:"text"`              // a whole sentence
	Todo    string `json:"todo,omitempty"`    // what to do, with the command
	Outage  Role   `json:"outage,omitempty"`  // "" if it is no part of one
}

// SameAs reports whether two facts have the same kind and subject.
func (f *Fact) SameAs(other *Fact) bool { return f.Kind == other.Kind && f.Subject == other.Subject }

// FirstLine returns text up to its first newline, such as the first of joined errors.
func FirstLine(text string) string {
	line, _, _ := strings.Cut(text, "\n")
	return line
}

// OneLine returns the text of joined errors on one line, separated by semicolons.
func OneLine(err error) string { return strings.ReplaceAll(err.Error(), "\n", "; ") }

// Problem is a lasting condition that needs an operator. Status shows its Line, and a notice its Fact.
type Problem struct {
	Fact
	Line string // as status lists it
}

// New formats a problem's status line, and derives the notice's text from it. subject may be empty.
func New(kind string, level Level, subject, format string, args ...any) Problem {
	line := fmt.Sprintf(format, args...)
	return Problem{Fact{Kind: kind, Level: level, Subject: subject, Text: Sentence(line)}, line}
}

// WithAdvice sets Todo, which is not part of the status line.
func (p Problem) WithAdvice(format string, args ...any) Problem {
	p.Todo = fmt.Sprintf(format, args...)
	return p
}

// WithText gives the notice a text of its own.
func (p Problem) WithText(format string, args ...any) Problem {
	p.Text = Sentence(fmt.Sprintf(format, args...))
	return p
}

// Sentence capitalizes text and ends it with a full stop.
func Sentence(text string) string {
	text = strings.TrimSpace(text)
	r, n := utf8.DecodeRuneInString(text)
	if text == "" || strings.HasSuffix(text, ".") {
		return string(unicode.ToUpper(r)) + text[n:]
	}
	return string(unicode.ToUpper(r)) + text[n:] + "."
}

// Lines joins the texts that are not empty, one a line.
func Lines(texts ...string) string {
	return strings.Join(slices.DeleteFunc(texts, func(t string) bool { return t == "" }), "\n")
}
