package shell

import (
	"os/exec"
	"strings"
	"testing"
)

// A shell reads each name back as the one word that it was.
func TestShellReadsNamesBack(t *testing.T) {
	if _, err := exec.LookPath("bash"); err != nil {
		t.Skip("bash is not installed")
	}
	for _, name := range []string{"plain", "two words", "it's", `"$HOME" \ ` + "`id`", "a!b", "~", "*", "a;b&c", "grüß", "two\nlines", "\xff'"} {
		for _, line := range []string{Command("set %s", "x/"+name), strings.TrimSuffix(Inline("set %s", "x/"+name)[1:], "'")} {
			out, err := exec.Command("bash", "-c", "set -H -o history\n"+line+`; printf '%s:%s' $# "$1"`).Output()
			if want := "1:x/" + name; err != nil || string(out) != want {
				t.Errorf("%s gives %q, %v; want %q", line, out, err, want)
			}
		}
	}
}

func TestCommand(t *testing.T) {
	const format = "strake trash restore %s PATH --all --volume %s"
	for want, args := range map[string][]any{
		"strake trash restore a PATH --all":                  {"a", ""},
		"strake trash restore 'a b' PATH --all --volume v":   {"a b", "v"},
		"strake trash restore --all --volume=-v -- -a PATH":  {"-a", "-v"},
		"strake trash restore '' PATH --all --volume='-v w'": {"", "-v w"},
	} {
		if got := Command(format, args...); got != want {
			t.Errorf("%q gives %s, want %s", args, got, want)
		}
	}
}
