package pairing

import (
	"errors"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

func TestTyping(t *testing.T) {
	id := &api.ServerIdentity{Store: "s", Authority: "a"}
	for range 20 {
		c := NewCode(id)
		text := c.Text()
		plain := strings.ReplaceAll(text, "-", "")
		for _, typed := range []string{text, strings.ToLower(plain), " " + strings.NewReplacer("-", " ", "0", "o", "1", "l").Replace(text), strings.NewReplacer("-", "–", "1", "I").Replace(text)} {
			if got, err := Parse(typed); got != c || !got.Proves(id) {
				t.Fatalf("%q is not %s: %v", typed, text, err)
			}
		}
		mistakes := []string{"", plain[1:], plain + "0", "U" + plain[1:], "ä" + plain[2:]}
		for i := range plain {
			for _, r := range alphabet {
				mistakes = append(mistakes, plain[:i]+string(r)+plain[i+1:])
			}
			if i > 0 {
				mistakes = append(mistakes, plain[:i-1]+plain[i:i+1]+plain[i-1:i]+plain[i+1:])
			}
		}
		for _, typed := range mistakes {
			if _, err := Parse(typed); typed != plain && !errors.Is(err, fsapi.Invalid) {
				t.Fatalf("%q passes for %s", typed, text)
			}
		}
	}
}

func TestACodeProvesOneIdentity(t *testing.T) {
	c := NewCode(&api.ServerIdentity{Store: "s", Authority: "a", Names: []string{"x", "y"}})
	for _, other := range []api.ServerIdentity{
		{}, {Store: "t", Authority: "a", Names: []string{"x", "y"}}, {Store: "s", Authority: "b", Names: []string{"x", "y"}},
		{Store: "s", Authority: "a", Names: []string{"xy"}}, {Store: "s", Authority: "a"}, {Store: "s", Names: []string{"a", "x", "y"}},
	} {
		if c.Proves(&other) || (Code{}).Proves(&other) {
			t.Errorf("it proves %v", other)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add(Code{"0123456789", "ABCDEFGH"}.Text())
	f.Add("oil-\xff")
	f.Fuzz(func(t *testing.T, typed string) {
		if c, err := Parse(typed); err == nil {
			if again, err := Parse(c.Text()); again != c {
				t.Errorf("%q does not survive printing: %v", typed, err)
			}
		}
	})
}
