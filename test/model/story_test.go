//go:build linux

package model

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// step is one line of a story: the name of an operation, and KEY=VALUE for each field that is set.
type step struct {
	op     string
	volume string // empty: the default one
	door   string // does the operation
	via    string // a second door, which looks at the result or takes turns with the first
	by     string // the credential that does it in a scene; empty: the operator
	user   string // whom it is for in a scene
	path   string
	to     string
	name   string // of a snapshot, drive, policy, volume, attribute or kind of store; a link's target
	how    string // a variant of the operation
	keys   string // what opens the keyring of a new store: "file", or by default a password
	listen string // where REST and WebDAV of a new store listen: "loopback", or by default everywhere
	format int    // the stored format that a new store keeps until the step upgrade; 0: the newest
	off    int    // bytes
	size   int    // bytes
	salt   int    // chooses the content: see content
	n      int    // a count, or the index of a node or of a choice

	byUser bool // the operation runs as the user; its name says so in the text
}

// field binds a key of the text form to a string or a number of a step.
type field struct {
	key    string
	text   *string
	number *int
}

func (s *step) fields() []field {
	return []field{
		{key: "volume", text: &s.volume}, {key: "by", text: &s.by}, {key: "user", text: &s.user},
		{key: "door", text: &s.door}, {key: "path", text: &s.path}, {key: "to", text: &s.to}, {key: "name", text: &s.name},
		{key: "how", text: &s.how}, {key: "off", number: &s.off}, {key: "size", number: &s.size},
		{key: "salt", number: &s.salt}, {key: "n", number: &s.n}, {key: "via", text: &s.via}, {key: "keys", text: &s.keys},
		{key: "listen", text: &s.listen}, {key: "format", number: &s.format},
	}
}

func (s step) String() string {
	line := s.op
	for _, f := range s.fields() {
		switch {
		case f.text != nil && *f.text != "":
			line += " " + f.key + "=" + *f.text
		case f.number != nil && *f.number != 0:
			line += " " + f.key + "=" + strconv.Itoa(*f.number)
		}
	}
	return line
}

func parseStep(line string) (s step, err error) {
	words := strings.Fields(line)
	s.op = words[0]
	if _, ok := operationNamed(s.op); !ok {
		return s, fmt.Errorf("%q: no such operation", line)
	}
	fields := s.fields()
	for _, word := range words[1:] {
		key, value, _ := strings.Cut(word, "=")
		i := slices.IndexFunc(fields, func(f field) bool { return f.key == key })
		switch {
		case i < 0:
			return s, fmt.Errorf("%q: no such key as %q", line, key)
		case fields[i].text != nil:
			*fields[i].text = value
		default:
			if *fields[i].number, err = strconv.Atoi(value); err != nil {
				return s, fmt.Errorf("%q: %w", line, err)
			}
		}
	}
	return s, nil
}

// story is a list of steps. The first one makes the store.
type story []step

func (st story) String() string {
	var b strings.Builder
	for _, s := range st {
		fmt.Fprintln(&b, s)
	}
	return b.String()
}

// parseStory reads one step a line. Empty lines and those that begin with # are left out.
func parseStory(text string) (st story, err error) {
	for line := range strings.Lines(text) {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		s, err := parseStep(line)
		if err != nil {
			return nil, err
		}
		st = append(st, s)
	}
	if len(st) == 0 || st[0].op != "store" {
		return nil, fmt.Errorf("a story begins with a line such as %q", "store name=single")
	}
	return st, nil
}

// content is size incompressible bytes. Equal salts give equal prefixes, which the store deduplicates.
func content(salt, size int) []byte {
	b := make([]byte, size)
	rand.NewChaCha8([32]byte{byte(salt), byte(salt >> 8), byte(salt >> 16)}).Read(b)
	return b
}

// shrink drops steps for as long as the story still fails. try runs a story, and returns the
// steps that it took if it failed in the same way, or nil.
func shrink(st story, try func(story) story) story {
	for n := len(st) / 2; n >= 1; n /= 2 {
		for end := len(st); end > 1; {
			from := max(1, end-n)
			if shorter := try(slices.Concat(st[:from], st[end:])); shorter != nil {
				st = shorter
			}
			end = min(from, len(st))
		}
	}
	return st
}

func TestShrink(t *testing.T) {
	st := story{{op: "store", name: single}}
	for i := range 50 {
		st = append(st, step{op: "put", door: "s3", path: "/one/f", salt: i})
	}
	want := story{st[0], st[4], st[31], st[32]}
	got := shrink(st, func(st story) story {
		for _, s := range want {
			if !slices.Contains(st, s) {
				return nil
			}
		}
		return st
	})
	if again, err := parseStory(got.String()); err != nil || !slices.Equal(again, want) {
		t.Errorf("shrunk to\n%s(%v), want\n%s", got, err, want)
	}
}
