package exclude_test

import (
	"flag"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/client/exclude"
	"github.com/strakefs/strake/test/harness"
)

var seeds = flag.Int("seeds", 30, "how many lists of patterns TestAgainstRsync tries")

// Few and similar names, so that random patterns often match.
var (
	names     = []string{"a", "b", "ab", "ba", "a.o", "A", "7", "a b", "-", "]", "[a]", "*", "a?", `a\b`, "!", "#", ":", "é", "\xff", "\t"}
	wildcards = []string{"*", "*", "**", "***", "?", "/", "/", "/**/", `\`, `\a`, `\*`, `\/`}
	inClass   = []string{"a", "b", "a-b", "b-a", "-", "]", "[", "[:", `\]`, `\\`, `+-\a`, "/", "!", "^", "\x80-\xff", "é"}
	classes   = strings.Fields("alnum alpha blank cntrl digit graph lower print punct space upper xdigit")
)

func pick(r *rand.Rand, from ...string) string { return from[r.IntN(len(from))] }

// randomPattern alters a path of the tree.
func randomPattern(r *rand.Rand, paths []string) string {
	if r.IntN(40) == 0 {
		return "!"
	}
	parts := strings.Split(pick(r, paths...), "/")
	parts = parts[:1+r.IntN(len(parts))]
	parts = parts[r.IntN(len(parts)):]
	for i, part := range parts {
		at := r.IntN(len(part))
		switch r.IntN(6) {
		case 0:
			parts[i] = pick(r, wildcards...)
		case 1:
			parts[i] = part[:at] + pick(r, wildcards...) + part[at+r.IntN(2):]
		case 2:
			class := pick(r, "[", "[", "[!", "[^")
			for range 1 + r.IntN(3) {
				class += pick(r, pick(r, inClass...), pick(r, inClass...), "[:"+pick(r, classes...)+":]")
			}
			parts[i] = part[:at] + class + "]" + part[at+1:]
		}
	}
	return pick(r, "", "", "- ", "+ ") + pick(r, "", "", "", "/", "/", "**/", "/**/", "*") +
		strings.Join(parts, "/") + pick(r, "", "", "", "", "/", "/***", "/**", "/*", "***/")
}

func makeTree(t *testing.T, r *rand.Rand, root, dir string, depth int) (paths []string) {
	for _, i := range r.Perm(len(names))[:[]int{3, 3, 5, len(names)}[depth]] {
		path := filepath.Join(dir, names[i])
		paths = append(paths, path)
		var err error
		switch full := filepath.Join(root, path); {
		case r.IntN(8) == 0:
			err = os.Symlink(".", full)
		case depth > 0 && r.IntN(3) > 0:
			err = os.Mkdir(full, 0o755)
			paths = append(paths, makeTree(t, r, root, path, depth-1)...)
		default:
			err = os.WriteFile(full, nil, 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return paths
}

// listedByRsync returns the paths below root that rsync would copy.
func listedByRsync(t *testing.T, root, rules string) map[string]bool {
	cmd := exec.Command("rsync", "-rl", "--list-only", "--exclude-from=-", root+"/")
	cmd.Env, cmd.Stdin = append(os.Environ(), "LC_ALL=C"), strings.NewReader(rules)
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("rsync with %q: %v", rules, err)
	}
	listed, escape := map[string]bool{}, regexp.MustCompile(`\\#[0-7]{3}`)
	for _, line := range regexp.MustCompile(`(?m)^.*?:\d\d:\d\d (.*?)( -> \.)?$`).FindAllStringSubmatch(string(out), -1) {
		listed[escape.ReplaceAllStringFunc(line[1], func(octal string) string {
			c, _ := strconv.ParseUint(octal[2:], 8, 8)
			return string([]byte{byte(c)})
		})] = true
	}
	return listed
}

func TestAgainstRsync(t *testing.T) {
	harness.Slow(t)
	harness.Tool(t, "rsync")
	var root string
	var paths []string
	effective := 0
	for seed := range *seeds {
		r := rand.New(rand.NewPCG(uint64(seed), 0))
		if seed%30 == 0 {
			root = t.TempDir()
			paths = makeTree(t, r, root, "", 3)
		}
		// rsync also gets the patterns that AddFrom refuses: they must be those that match nothing.
		var l exclude.List
		var rules string
		for range 1 + r.IntN(8) {
			line := fmt.Sprintln(randomPattern(r, paths))
			rules += line
			if l.AddFrom(strings.NewReader(line)) == nil && !strings.Contains(line, `\`) { // brackets also stand for themselves
				rules += strings.ReplaceAll(line, "[", `\[`)
			}
		}
		listed := listedByRsync(t, root, rules)
		if len(listed) <= len(paths) {
			effective++
		}
		err := filepath.WalkDir(root, func(full string, entry fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			path, _ := filepath.Rel(root, full)
			excluded := l.Match(path, entry.IsDir())
			if excluded == listed[path] {
				return fmt.Errorf("Match(%q, %v) = %v, unlike rsync", path, entry.IsDir(), excluded)
			}
			if excluded && entry.IsDir() {
				return fs.SkipDir
			}
			return nil
		})
		if err != nil {
			t.Errorf("seed %d, rules %q: %v", seed, rules, err)
		}
	}
	if effective < *seeds/2 {
		t.Errorf("only %d of %d lists exclude anything", effective, *seeds)
	}
}
