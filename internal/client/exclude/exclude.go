// Package exclude decides which paths a transfer leaves out, by the rules of
// rsync's --exclude and --exclude-from. Patterns and paths are bytes in any encoding.
//
// Where rsync accepts a malformed pattern and then matches nothing, such as "[a-z",
// this package reports an error. And unlike in rsync, a pattern matches the names that
// look like it: in the other Unicode normal form, and with its brackets as they stand.
//
// It owns: the syntax of patterns and the order of rules. It must not know file systems.
package exclude

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode"

	"github.com/strakefs/strake/internal/core/namekey"
	"github.com/strakefs/strake/internal/core/textfile"
)

// maxFileSize bounds a file of patterns, in bytes, in case it is a device or a disk image.
const maxFileSize = 64 << 20

// List is an ordered list of rules. The zero value and a nil *List exclude nothing.
// Match is safe for concurrent use, but not during Add or AddFrom.
type List struct {
	rules []rule

	// Warn, if set, is called by AddFrom for each line that is valid but probably a mistake. Lines count from 1.
	Warn func(line int, text string)
}

// Add appends a rule, as rsync's --exclude does. The prefix "+ " makes it include
// what it matches, the prefix "- " is dropped, "!" removes all earlier rules, and ""
// does nothing. After an error the list is unchanged.
func (l *List) Add(pattern string) error {
	switch pattern {
	case "":
		return nil
	case "!":
		l.rules = nil
		return nil
	}
	r, err := parseRule(pattern)
	if err != nil {
		return fmt.Errorf("pattern %q: %w", pattern, err)
	}
	rules := []rule{r}
	for _, other := range otherReadings(pattern) {
		if r, err := parseRule(other.pattern); err == nil {
			r.normalize = other.normalize
			rules = append(rules, r)
		}
	}
	l.rules = append(l.rules, rules...)
	return nil
}

// reading is a further meaning of a pattern.
type reading struct {
	pattern   string
	normalize bool // see rule
}

// otherReadings returns the patterns for the names that look like pattern, but that rsync would not match with it.
func otherReadings(pattern string) (list []reading) {
	forms := []string{pattern}
	if strings.Contains(pattern, "[") && !strings.Contains(pattern, `\`) { // as in "Photos [2020]"
		forms = append(forms, strings.ReplaceAll(pattern, "[", `\[`))
		list = append(list, reading{pattern: forms[1]})
	}
	for _, form := range forms {
		if len(namekey.Spellings(form)) > 1 {
			list = append(list, reading{namekey.Normal(form), true})
		}
	}
	return list
}

// AddFrom adds each line of r, as rsync's --exclude-from does. It skips empty lines and
// those that begin with "#" or ";". Spaces are part of a pattern. The text may have any
// line ends, a byte-order mark, and be UTF-16. An error in a pattern names its line.
// After an error the list is unchanged.
func (l *List) AddFrom(r io.Reader) error {
	raw, err := io.ReadAll(io.LimitReader(r, maxFileSize+1))
	if err != nil {
		return err
	}
	if len(raw) > maxFileSize {
		return fmt.Errorf("larger than %d MiB: expected a text file with one pattern on each line", maxFileSize>>20)
	}
	text := strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(textfile.Decode(raw)))
	next, number := *l, 0
	for line := range strings.SplitSeq(text, "\n") {
		number++
		if strings.HasPrefix(line, "#") || strings.HasPrefix(line, ";") {
			continue
		}
		if strings.Contains(line, "\x00") {
			return fmt.Errorf("line %d has a NUL byte: expected a text file with one pattern on each line", number)
		}
		if err := next.Add(line); err != nil {
			return fmt.Errorf("line %d: %w", number, err)
		}
		if trimmed := strings.TrimRightFunc(line, unicode.IsSpace); l.Warn != nil && trimmed != line && trimmed != "" {
			l.Warn(number, fmt.Sprintf("%q has trailing white space, so it matches only names that end with it: remove it, or write [ ] for a space", line))
		}
	}
	*l = next
	return nil
}

// Match reports whether path is excluded: the first rule that matches decides. path is
// relative to the root of the transfer, without a leading or trailing slash. The root
// itself, "" or ".", is never excluded. isDir is false for a symbolic link to a directory.
//
// Match does not look at the parents of path: the caller must not descend into an excluded
// directory. A rule takes time proportional to its length times that of path, at most.
func (l *List) Match(path string, isDir bool) bool {
	if l == nil || path == "" || path == "." {
		return false
	}
	for i := range l.rules {
		if r := &l.rules[i]; r.match(path, isDir) {
			return !r.include
		}
	}
	return false
}

// rule is one pattern and the part of a path that it applies to.
type rule struct {
	include   bool
	normalize bool // the pattern is in Unicode normal form C, and is matched with the path in that form
	dirOnly   bool // the pattern ended in "/"
	// components is how many of the last names of a path the pattern must match; 0 is all of them.
	components int
	anyStart   bool // the match may also begin after any slash
	// The path is matched with a slash before it, so that "**/a" matches "a", or a directory
	// with a slash after it, so that "a/***" matches "a".
	slashBefore, slashAfter bool
	literal                 string // the pattern, if glob is nil
	glob                    glob
}

func parseRule(pattern string) (r rule, err error) {
	if pattern, r.include = strings.CutPrefix(pattern, "+ "); !r.include {
		pattern = strings.TrimPrefix(pattern, "- ")
	}
	if pattern == "" {
		return r, errors.New("a pattern must follow the prefix")
	}
	if pattern != "/" {
		pattern, r.dirOnly = strings.CutSuffix(pattern, "/")
	}
	r.slashAfter = strings.HasSuffix(pattern, "***")
	pattern, anchored := strings.CutPrefix(pattern, "/")
	switch {
	case anchored:
	case strings.HasPrefix(pattern, "**"):
		r.slashBefore = true
	case strings.Contains(pattern, "**"):
		r.anyStart = true
	default:
		r.components = 1 + strings.Count(pattern, "/")
	}
	if !strings.ContainsAny(pattern, "*?[") { // then a backslash is an ordinary character
		r.literal = pattern
		return r, nil
	}
	r.glob, err = parseGlob(pattern)
	return r, err
}

func (r *rule) match(path string, isDir bool) bool {
	if r.dirOnly && !isDir {
		return false
	}
	if r.components > 0 {
		start := len(path)
		for range r.components {
			if start < 0 {
				return false
			}
			start = strings.LastIndexByte(path[:start], '/')
		}
		path = path[start+1:]
	}
	if r.normalize {
		path = namekey.Normal(path)
	}
	if r.glob == nil {
		return path == r.literal
	}
	if r.slashBefore {
		path = "/" + path
	}
	if r.slashAfter && isDir {
		path += "/"
	}
	return r.glob.match(path, r.anyStart)
}
