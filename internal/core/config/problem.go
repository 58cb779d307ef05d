package config

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/pelletier/go-toml/v2/unstable"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Problem is one thing that is wrong in a configuration file.
type Problem struct {
	File    string `json:"file,omitempty"`
	Line    int    `json:"line,omitempty"`   // from 1; 0 if unknown
	Column  int    `json:"column,omitempty"` // of a syntax error, in characters from 1
	Key     string `json:"key,omitempty"`    // as in cache.chunks
	Message string `json:"message"`
}

// String formats the problem on one line, starting with its position.
func (p Problem) String() string {
	var at string
	if p.File != "" {
		at = p.File + ": "
	}
	switch {
	case p.Column != 0:
		at += fmt.Sprintf("line %d, column %d: ", p.Line, p.Column)
	case p.Line != 0:
		at += fmt.Sprintf("line %d: ", p.Line)
	}
	return at + p.Message
}

// Problems lists all mistakes in a file. It is an error of kind fsapi.Invalid.
type Problems []Problem

// Error has a line for each problem.
func (ps Problems) Error() string {
	lines := make([]string, len(ps))
	for i, p := range ps {
		lines[i] = p.String()
	}
	return strings.Join(lines, "\n")
}

// Unwrap returns fsapi.Invalid.
func (ps Problems) Unwrap() error { return fsapi.Invalid }

// keyError is an error about one key.
type keyError struct {
	key string // as in cache.chunks, or `drive "a": path`
	err error
}

func (e *keyError) Error() string { return e.err.Error() }
func (e *keyError) Unwrap() error { return e.err }

// KeyOf returns the key that an error of this package is about, the first of several; "" if there is none.
func KeyOf(err error) string {
	if k, ok := errors.AsType[*keyError](err); ok {
		return k.key
	}
	if ps, ok := errors.AsType[Problems](err); ok && len(ps) > 0 {
		return ps[0].Key
	}
	return ""
}

// lines maps a document's keys and tables to their line numbers. A key in the i-th table of a list is written as
// in "drive[i].path".
type lines struct {
	at    map[string]int
	names map[string]string // from the names in messages, `drive "a"` and "drive 1", to "drive[0]"
}

// linesOf finds the lines of a document that was decoded already.
func linesOf(text []byte, doc map[string]any) lines {
	l := lines{map[string]int{}, map[string]string{}}
	var p unstable.Parser
	p.Reset(text)
	prefix, count := "", map[string]int{}
	for p.NextExpression() {
		e := p.Expression()
		if e.Kind != unstable.KeyValue && e.Kind != unstable.Table && e.Kind != unstable.ArrayTable {
			continue
		}
		var parts []string
		line := 0
		for it := e.Key(); it.Next(); {
			if line == 0 {
				line = p.Shape(it.Node().Raw).Start.Line
			}
			parts = append(parts, string(it.Node().Data))
		}
		key := strings.Join(parts, ".")
		switch e.Kind {
		case unstable.KeyValue:
			key = prefix + key
		case unstable.Table:
			prefix = key + "."
		case unstable.ArrayTable:
			element := fmt.Sprintf("%s[%d]", key, count[key])
			l.name(doc, key, count[key], element)
			count[key]++
			key, prefix = element, element+"."
		}
		if l.at[key] == 0 {
			l.at[key] = line
		}
	}
	return l
}

// name records the names that messages use for the i-th table of a list.
func (l *lines) name(doc map[string]any, table string, i int, element string) {
	l.names[table+" "+strconv.Itoa(i+1)] = element
	list, _ := doc[table].([]any)
	if i < len(list) {
		if m, ok := list[i].(map[string]any); ok {
			if name, ok := m["name"].(string); ok {
				l.names[table+" "+strconv.Quote(name)] = element
			}
		}
	}
}

// of returns the line of a key, or else of its enclosing table, or 0.
func (l *lines) of(key string) int {
	if element, field, ok := strings.Cut(key, ": "); ok {
		key = l.names[element] + "." + field
	}
	for key != "" {
		if n := l.at[key]; n != 0 {
			return n
		}
		key = key[:max(0, strings.LastIndexByte(key, '.'))]
	}
	return 0
}

// problems converts errs to Problems with line numbers. It returns nil if there are none.
func (l *lines) problems(errs []error) error {
	var ps Problems
	for _, err := range errs {
		p := Problem{Message: err.Error()}
		if k, ok := errors.AsType[*keyError](err); ok {
			p.Key, p.Line = k.key, l.of(k.key)
		}
		ps = append(ps, p)
	}
	if len(ps) == 0 {
		return nil
	}
	slices.SortStableFunc(ps, func(a, b Problem) int { return a.Line - b.Line }) // in the order of the file
	return ps
}
