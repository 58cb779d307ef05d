package rest

import (
	"path"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/namekey"
)

// namePattern is what to search for, without regard to case: words in any order, or a glob.
type namePattern struct {
	text  string   // folded
	words []string // of text; none if it has a wildcard, as a glob describes the whole name
	glob  bool
}

// maxPattern is the length of a pattern in bytes: the longest name, decomposed.
const maxPattern = 3 * 255

func parsePattern(text string) (namePattern, error) {
	switch {
	case text == "":
		return namePattern{}, fsapi.Errorf(fsapi.Invalid, "give a part of a name to look for, or a pattern such as *.jpg")
	case len(text) > maxPattern:
		return namePattern{}, fsapi.Errorf(fsapi.Invalid, "no name is that long: give a part of it")
	case strings.Contains(text, "/"):
		return namePattern{}, fsapi.Errorf(fsapi.Invalid, "a name cannot contain a slash: give the directory to search separately")
	}
	p := namePattern{text: namekey.Fold(text)}
	_, err := path.Match(p.text, "")
	if err != nil && strings.ContainsAny(text, "*?") {
		return p, fsapi.Errorf(fsapi.Invalid, `%q is not a valid pattern: close the bracket, or write \[ for the character`, text)
	}
	p.glob = err == nil && strings.ContainsAny(text, `*?[\`)
	if !strings.ContainsAny(text, "*?") {
		p.words = strings.Fields(p.text)
	}
	return p, nil
}

// matches also tries a glob as plain text, because names such as "[2024] Rome" are common.
func (p namePattern) matches(name string) bool {
	if name = namekey.Fold(name); strings.Contains(name, p.text) {
		return true
	}
	if len(p.words) > 0 && !slices.ContainsFunc(p.words, func(word string) bool { return !strings.Contains(name, word) }) {
		return true
	}
	if !p.glob {
		return false
	}
	ok, _ := path.Match(p.text, name) // parsePattern has checked it
	return ok
}
