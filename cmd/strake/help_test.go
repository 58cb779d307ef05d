package main

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"

	"github.com/strakefs/strake/internal/client/manual"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/test/harness"
)

// Every command shows examples, and each is a command line that is accepted.
func TestExamples(t *testing.T) {
	harness.Slow(t)
	k, err := newParser(&cli{})
	if err != nil {
		t.Fatal(err)
	}
	left := map[string]bool{}
	for path := range examples {
		left[path] = true
	}
	manual.Walk(k.Model.Node, "", func(path string, n *kong.Node) {
		delete(left, path)
		if len(n.Children) == 0 && !hasExamples(n) && !n.Hidden && !strings.HasPrefix(path, "debug") {
			t.Errorf("strake %s has no example in its help", path)
		}
	})
	for path := range left {
		t.Errorf("there are examples of strake %s, but no such command", path)
	}
	for path, list := range examples {
		for _, e := range list {
			if err := parseLine(slices.Concat(strings.Fields(path), arguments(e))); err != nil {
				t.Errorf("strake %s %s: %v", path, e, err)
			}
		}
	}
}

// The first screen of help fits on a terminal. In the list of all commands, each is in a group and has one line, which
// speaks of clusters only for their commands.
func TestHelpIsShort(t *testing.T) {
	t.Setenv("COLUMNS", "80")
	help := func(printer kong.HelpPrinter, path ...string) (string, *kong.Application) {
		var b strings.Builder
		k, err := newParser(&cli{}, kong.Help(printer), kong.Writers(&b, &b), kong.Exit(func(int) {}))
		if err != nil {
			t.Fatal(err)
		}
		_, _ = k.Parse(append(path, "--help")) // it misses a command, as Exit returns
		return b.String(), k.Model
	}
	first, _ := help(printHelp)
	if lines := strings.Count(first, "\n"); lines > 30 || regexp.MustCompile(`.{81}`).MatchString(first) {
		t.Errorf("the first screen is larger than 80 by 30:\n%s", first)
	}
	all, app := help(printFullHelp)
	jargon := regexp.MustCompile(`\b(door|cluster|node|leader|voter|metadata group)s?\b`)
	for _, name := range names(app.Node) {
		switch n := child(app.Node, name); {
		case n.Group == nil:
			t.Errorf("%s is in no group", name)
		case !strings.Contains(all, "  "+n.Help+"\n"):
			t.Errorf("the summary of %s does not fit on its line: %s", name, n.Help)
		case n.Group.Key != "cluster" && jargon.MatchString(n.Help):
			t.Errorf("the summary of %s is not for the owner of one server: %s", name, n.Help)
		}
	}
	short, _ := help(printHelp, "drive", "add")
	full, _ := help(printFullHelp, "drive", "add")
	if strings.Contains(short, "--group") || !strings.Contains(short, "'strake help --all drive add'") || !strings.Contains(full, "--group") {
		t.Errorf("only the full help of an everyday command has its flags for a cluster:\n%s\n%s", short, full)
	}
	if !regexp.MustCompile(`(?s)\nFlags:.*--tier.*--group.*\nGlobal flags:.*--data=`).MatchString(full) || strings.Count(full, "--data=") != 1 {
		t.Errorf("a command's own flags come before the global ones:\n%s", full)
	}
}

// The console shows commands that are accepted.
func TestConsole(t *testing.T) {
	shown, err := os.ReadFile("../../test/console/testdata/commands.txt")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(shown)) {
		args := arguments(strings.TrimSpace(line))
		if err := parseLine(args[1:]); err != nil {
			t.Errorf("%s: %v", strings.TrimSpace(line), err)
		}
	}
}

// parseLine parses a command line as the first attempt of run does, but knows no aliases.
func parseLine(args []string) error {
	args = translateShortFlags(args)
	_, _, err := parse(args, ignoreUnnamedCommands(args))
	return err
}

// arguments parts an example as a shell would, as far as examples need it.
func arguments(text string) (args []string) {
	text, _, _ = strings.Cut(text, " > ")
	text, _, _ = strings.Cut(text, " && ")
	const apostrophe = "\x00" // inside quotes
	for i, part := range strings.Split(strings.ReplaceAll(text, `'\''`, apostrophe), "'") {
		if i%2 == 1 {
			args = append(args, strings.ReplaceAll(part, apostrophe, "'"))
			continue
		}
		args = append(args, strings.Fields(part)...)
	}
	return args
}

func TestUnknownCommand(t *testing.T) {
	k, err := newParser(&cli{})
	if err != nil {
		t.Fatal(err)
	}
	for line, want := range map[string]string{
		"sttaus": "did you mean strake status?", "delete /x": "did you mean strake rm?", "unmount /x": "did you mean strake umount?", "blueberries": "strake help --all lists",
		"drive ad x /y": "did you mean strake drive add?", "drive": "strake drive needs one of: add", "snapshot blueberries": "strake help snapshot lists",
		"policy set": "Usage: strake policy set <path>", "ls --blue": "Usage: strake ls",
		"pared": "did you mean strake client?", "volume delte x": "did you mean strake volume remove?", "drive delete x": "did you mean strake drive remove?",
		"kit lst": "did you mean strake kit list?", "user create anna --admin": "need --person", "user create --person anna --uid 0": "do not go with --person",
		"snapshot schedule set --daily": "strake: --daily needs a value\n",
		// Other word orders, verbs and nouns.
		"create user anna": "mean strake user create?", "list drives": "mean strake drive list?", "delete snapshot s": "mean strake snapshot remove?",
		"drive help add": "mean strake help drive add?", "--data d --json user ls": "mean strake user list?", "config get": "mean strake config show?",
		"policy remove /x": "mean strake policy unset?", "job stop 1": "mean strake job cancel?", "cluster add": "mean strake cluster invite?",
		"disk": "mean strake drive?", "add": "strake help --all lists", "drive --blue list x": "unknown flag --blue", "kit -o file --blue": "unknown flag --blue",
	} {
		_, err := k.Parse(strings.Fields(line))
		var b strings.Builder
		if code := usage(&b, err); code != exitUsage || !strings.Contains(b.String(), want) {
			t.Errorf("strake %s: %d, %s; want %q", line, code, b.String(), want)
		}
	}
}

func TestHabits(t *testing.T) {
	for line, want := range map[string]string{
		"ls -lh /x": "ls -l --human-readable /x", "ls -hl": "ls --human-readable -l", "ls -l -h": "ls -l --human-readable", "ls -h": "ls -h", "ls -la": "ls -la",
		"du -sh /x": "du -s --human-readable /x", "du -h /x": "du --human-readable /x", "rm -h": "rm -h", "ls -Vh": "ls -Vh", "ls -- -lh": "ls -- -lh",
	} {
		got := translateShortFlags(strings.Fields(line))
		if slices.Sort(got[1:]); !slices.Equal(got, sorted(want)) {
			t.Errorf("%s: %q, want %s", line, got, want)
		}
	}
}

func sorted(line string) []string {
	f := strings.Fields(line)
	slices.Sort(f[1:])
	return f
}

func TestPrintable(t *testing.T) {
	for name, want := range map[string]string{
		"plain name": "plain name", "größe 🐎": "größe 🐎", "two\nlines": `$'two\nlines'`, "red \x1b[31m": `$'red \033[31m'`, "it's\t": `$'it\'s\t'`,
		"caf\xe9": `$'caf\351'`, "\u202egpj.exe": `$'\342\200\256gpj.exe'`, "\u009b1m": `$'\302\2331m'`,
	} {
		if got := printable(name); got != want {
			t.Errorf("%q: %s, want %s", name, got, want)
		}
	}
	var b strings.Builder
	if n, err := (terminal{&b}).Write([]byte("a\tb \x1b[2J\r\n")); n != 10 || err != nil || b.String() != "a\tb \\033[2J\\015\n" {
		t.Errorf("%d, %v: %q", n, err, b.String())
	}
}

// A server that was found and not named gets no token.
func TestNoTokenUnasked(t *testing.T) {
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	s := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "" {
			t.Errorf("%s came with a token", r.URL)
		}
	}))
	defer s.Close()
	g := &globals{Token: "secret", ctx: t.Context()}
	if err := g.confirmServer(s.URL, "it"); !errors.Is(err, fsapi.Unauthorized) || !strings.Contains(err.Error(), "--server "+s.URL) {
		t.Errorf("%v", err)
	}
	if err := trust(s.URL); err != nil {
		t.Fatal(err)
	}
	if err := g.confirmServer(s.URL, "it"); err != nil {
		t.Errorf("one that was confirmed before: %v", err)
	}
}
