package chaos

import (
	"strings"
	"testing"
)

func TestGeneratedScriptsParse(t *testing.T) {
	used := map[string]bool{}
	for seed := range uint64(50) {
		text := generate(seed, 100).String()
		if again := generate(seed, 100).String(); again != text {
			t.Fatalf("seed %d gives two scripts", seed)
		}
		s, err := parseScript("# a comment\n\n" + text)
		if err != nil || s.String() != text {
			t.Fatalf("seed %d: %v:\n%v\nwant:\n%s", seed, err, s, text)
		}
		for _, st := range s.steps {
			used[st.op] = true
		}
	}
	for _, o := range operations() {
		if !used[o.name] {
			t.Errorf("no script uses %s", o.name)
		}
	}
}

func TestMalformedScripts(t *testing.T) {
	for _, text := range []string{"", "work", "store\ndance", "store\nstore", "store\nwork sed=1", "store\nwork seed=-1"} {
		if _, err := parseScript(text); err == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}

func TestShrink(t *testing.T) {
	s, err := parseScript("store\nwork\npack kill=3\nwork\nwait\nwork\ngc kill=5\nwork")
	if err != nil {
		t.Fatal(err)
	}
	got := shrink(s, func(s script) bool {
		return strings.Contains(s.String(), "pack") && strings.Contains(s.String(), "gc kill=5")
	})
	if want := "store\npack\ngc kill=5\n"; got.String() != want {
		t.Errorf("got:\n%vwant:\n%s", got, want)
	}
}
