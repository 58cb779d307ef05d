package exclude_test

import (
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/strakefs/strake/internal/client/exclude"
)

func list(t testing.TB, patterns ...string) *exclude.List {
	t.Helper()
	var l exclude.List
	for _, p := range patterns {
		if err := l.Add(p); err != nil {
			t.Fatal(err)
		}
	}
	return &l
}

// check takes paths separated by spaces; those of directories end in a slash.
func check(t *testing.T, l *exclude.List, excluded, kept string) {
	t.Helper()
	for want, paths := range map[bool]string{true: excluded, false: kept} {
		for p := range strings.FieldsSeq(paths) {
			if got := l.Match(strings.CutSuffix(p, "/")); got != want {
				t.Errorf("Match(%q) = %v, want %v", p, got, want)
			}
		}
	}
}

func TestRules(t *testing.T) {
	for _, c := range []struct{ rules, excluded, kept string }{
		{"a", "a a/ x/a", "xa ax A"},
		{"/a", "a a/", "x/a"},
		{"a/", "a/ x/a/", "a x/a"},
		{"a/b", "a/b x/a/b", "b xa/b a/x/b"},
		{"*.o", ".o x/y.o \xff.o", "o x.oo"},
		{"/*.o", "y.o", "x/y.o"},
		{"a/*/b", "a/x/b y/a/x/b", "a/b a/x/y/b"},
		{"a/**/b", "a/x/b y/a/x/y/b", "a/b ya/x/b"},
		{"**/b", "b x/y/b", "xb"},
		{"a/**", "a/x a/x/y", "a/"},
		{"a/***", "a/ a/x y/a/x/y", "a"},
		{"?", "a \xff", "ab é"},
		{"[!a-c[:digit:]]", "d -", "b 7"},
		{"[]-]", "] -", "a"},
		{`a\b`, `a\b`, "ab"},
		{`a\b*`, "ab", `a\b`},
		{`\*`, "*", "a"},
		{"+ keep.o,- *.o", "x.o", "keep.o"},
		{"*.o,+ keep.o", "x.o keep.o", ""},
		{"a,!,b,!c,", "b !c", "a c"},
		{"*", "a a/", "./"},
	} {
		t.Run(c.rules, func(t *testing.T) { check(t, list(t, strings.Split(c.rules, ",")...), c.excluded, c.kept) })
	}
	check(t, nil, "", "a a/")
	check(t, &exclude.List{}, "", "a a/")
}

func TestMalformedPatterns(t *testing.T) {
	for pattern, want := range map[string]string{
		"[a-z": "not closed", "[]": "not closed", `[a\]`: "not closed", "[[:alpha:]": "not closed",
		"[[:word:]]": "unknown character class", `*\`: "backslash", "- ": "must follow", "+ ": "must follow",
	} {
		if err := new(exclude.List).Add(pattern); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Add(%q) = %v, want %q", pattern, err, want)
		}
	}
}

func TestAddFrom(t *testing.T) {
	const text = "é\n\n#a\n;b\n+ keep.o\n*.o\nspace \nlast"
	crlf := strings.ReplaceAll(text, "\n", "\r\n")
	notepad := []byte{0xff, 0xfe}
	for _, u := range utf16.Encode([]rune(crlf)) {
		notepad = append(notepad, byte(u), byte(u>>8))
	}
	for name, file := range map[string]string{
		"LF": text, "CRLF": crlf, "CR": strings.ReplaceAll(text, "\n", "\r"), "BOM": "\ufeff" + crlf, "UTF-16": string(notepad),
	} {
		t.Run(name, func(t *testing.T) {
			l := list(t, "first")
			if err := l.AddFrom(strings.NewReader(file)); err != nil {
				t.Fatal(err)
			}
			check(t, l, "first é x.o last", "#a ;b keep.o space")
		})
	}
	for file, want := range map[string]string{"!\r\nb\r\n\r\n[c\r\n": `line 4: pattern "[c"`, "b\nc\x00d\n\n\n": "line 2 has a NUL byte"} {
		l := list(t, "a")
		if err := l.AddFrom(strings.NewReader(file)); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("AddFrom(%q) = %v, want %q", file, err, want)
		}
		check(t, l, "a", "b")
	}
}

// A matcher that backtracks does not finish this test.
func TestManyWildcards(t *testing.T) {
	name := strings.Repeat("a", 255)
	check(t, list(t, strings.Repeat("*a", 100)+"b*", strings.Repeat("a**", 100)+"b*"), name+"b", name+"/"+name)
}

func FuzzList(f *testing.F) {
	f.Add("+ /a/**/[!b-d[:alpha:]]?\n- *\\*/***\n!", "a/x/y")
	f.Add("\xff\xfe*\x00", "\xff")
	f.Fuzz(func(t *testing.T, file, path string) {
		var l exclude.List
		err := l.AddFrom(strings.NewReader(file))
		if excluded := l.Match(path, true) || l.Match(path, false); excluded && err != nil {
			t.Errorf("a file that was refused excludes %q", path)
		}
		if path == "" || path == "." || strings.Contains(path, "\x00") || len(path) > 1000 {
			return
		}
		// Escaped, every path is a pattern that matches itself.
		pattern := []byte("/")
		for _, c := range []byte(path) {
			pattern = append(pattern, '\\', c)
		}
		if !list(t, string(pattern)+"*").Match(path, false) {
			t.Errorf("%q does not match %q", pattern, path)
		}
	})
}

func TestPatternMatchesWhatLooksLikeIt(t *testing.T) {
	for pattern, paths := range map[string]map[string]bool{
		"B\u00fcro":               {"a/Bu\u0308ro": true, "B\u00fcro": true, "Buro": false},
		"/Bu\u0308ro/L\u00f6hne*": {"B\u00fcro/Lo\u0308hne 1": true, "a/B\u00fcro/L\u00f6hne": false},
		"M\u00e4rz [2020]/*.tmp":  {"Ma\u0308rz [2020]/a.tmp": true, "M\u00e4rz 2/a.tmp": true, "M\u00e4rz [2020]/a": false},
	} {
		var l exclude.List
		if err := l.Add(pattern); err != nil {
			t.Fatal(err)
		}
		for path, want := range paths {
			if l.Match(path, false) != want {
				t.Errorf("%+q on %+q: want %v", pattern, path, want)
			}
		}
	}
}
