package released

import (
	"context"
	"encoding/json"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// versions are the directories of released versions.
func versions(t *testing.T) []string {
	t.Helper()
	found, err := filepath.Glob("*/cli.md")
	if err != nil || len(found) == 0 {
		t.Fatal("there is no released version", err)
	}
	for i, f := range found {
		found[i] = filepath.Dir(f)
	}
	return found
}

func read(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

func TestCommandsAndConfigurationAreThere(t *testing.T) {
	s := &store{T: t, bin: programs(t), data: t.TempDir()}
	now := t.TempDir()
	s.strake("docs", "--out", now)
	current := commands(read(t, now+"/cli.md"))
	for _, version := range versions(t) {
		released := commands(read(t, version+"/cli.md"))
		for name := range released {
			if _, known := current[name]; !known { // an alias: its help names the command that it runs
				help, _ := s.command(append(strings.Fields(name)[1:], "--help")...).Output()
				if m := usageLine.FindSubmatch(help); m != nil {
					current[name] = current[string(m[1])]
				}
			}
		}
		for _, p := range missingCommands(released, current) {
			t.Errorf("%s: %s", version, p)
		}
		for _, p := range missingKeys(read(t, version+"/config.md"), read(t, now+"/config.md")) {
			t.Errorf("%s: %s", version, p)
		}
	}
	for code, args := range map[int][]string{2: {"no-such-command"}, 1: {"--server", "http://127.0.0.1:1", "ls"}, 0: {"version"}} {
		c := s.command(args...)
		_ = c.Run()
		if got := c.ProcessState.ExitCode(); got != code {
			t.Errorf("strake %s exits with %d, want %d", strings.Join(args, " "), got, code)
		}
	}
}

// command is what the reference says of one.
type command struct {
	flags map[string]bool // with their dashes; environment variables and exit codes, too
	args  []string
}

var (
	flagNames = regexp.MustCompile(`(?:^|, )(--?[\w-]+)`)
	variables = regexp.MustCompile("Environment: (`[^.]*`)")
	usageLine = regexp.MustCompile(`^Usage: (strake(?: [a-z][\w-]*)+)`)
	codes     = regexp.MustCompile(`(\d+) [^;.]+`)
)

// commands reads a reference. The sections that describe no command count for "strake" itself.
func commands(reference string) map[string]*command {
	all := map[string]*command{"strake": {flags: map[string]bool{}}}
	for _, section := range strings.Split(reference, "\n## ") {
		title, _, _ := strings.Cut(section, "\n")
		c := all["strake"]
		if strings.HasPrefix(title, "strake ") {
			c = &command{flags: map[string]bool{}}
			all[title] = c
		}
		for _, line := range strings.Split(section, "\n") {
			if m := codes.FindAllStringSubmatch(line, -1); strings.HasPrefix(line, "Exit codes: ") {
				for _, code := range m {
					c.flags["exit code "+code[1]] = true
				}
			}
			item, ok := strings.CutPrefix(line, "- `")
			if !ok {
				continue
			}
			name, text, _ := strings.Cut(item, "`")
			if !strings.HasPrefix(name, "-") {
				c.args = append(c.args, name)
				continue
			}
			for _, m := range flagNames.FindAllStringSubmatch(name, -1) {
				c.flags[m[1]] = true
			}
			if m := variables.FindStringSubmatch(text); m != nil {
				for _, v := range strings.Split(m[1], ", ") {
					c.flags["the variable "+v] = true
				}
			}
		}
	}
	return all
}

// missingCommands says what of a reference of commands another one lacks.
func missingCommands(old, cur map[string]*command) (problems []string) {
	for name, o := range old {
		c := cur[name]
		if c == nil {
			problems = append(problems, name+" is gone")
			continue
		}
		for f := range o.flags {
			if !c.flags[f] && !cur["strake"].flags[f] {
				problems = append(problems, name+" does not take "+f+" any more")
			}
		}
		for i, a := range o.args {
			if i >= len(c.args) || strings.HasPrefix(a, "[") && !strings.HasPrefix(c.args[i], "[") || strings.Contains(a, "...") && !strings.Contains(c.args[i], "...") {
				problems = append(problems, name+" does not take the argument "+a+" any more")
			}
		}
		for _, a := range c.args[min(len(o.args), len(c.args)):] {
			if !strings.HasPrefix(a, "[") {
				problems = append(problems, name+" wants the argument "+a+", which it did not")
			}
		}
	}
	return problems
}

var keyRow = regexp.MustCompile("^\\| `(\\w+)` \\|")

func keys(reference string) map[string]bool {
	all := map[string]bool{}
	for _, section := range strings.Split(reference, "\n## ") {
		title, rest, _ := strings.Cut(section, "\n")
		for _, line := range strings.Split(rest, "\n") {
			if m := keyRow.FindStringSubmatch(line); m != nil {
				all[title+" "+m[1]] = true
			}
		}
	}
	return all
}

func missingKeys(then, now string) (problems []string) {
	cur := keys(now)
	for k := range keys(then) {
		if !cur[k] {
			problems = append(problems, "the configuration has no "+k+" any more")
		}
	}
	return problems
}

// TestAPI in package client keeps api.txt equal to what the package exports.
func TestClientAPIIsThere(t *testing.T) {
	now := strings.Split(read(t, "../../client/testdata/api.txt"), "\n")
	for _, file := range archives(t, "*/client.txt") {
		for line := range strings.SplitSeq(read(t, file), "\n") {
			if !slices.Contains(now, line) {
				t.Errorf("%s: package client has no %q any more", filepath.Dir(file), line)
			}
		}
	}
}

// The servers of an archive lack the metrics that need an event first, such as a drill. The source must still declare them.
func TestRareMetricsAreThere(t *testing.T) {
	declared, declaration := map[string]bool{}, regexp.MustCompile(`(?:telemetry\.(?:Counter|Gauge)\(|Name: )"(\w+)",`)
	err := filepath.WalkDir("../../internal", func(path string, _ fs.DirEntry, err error) error {
		if err == nil && strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go") {
			for _, m := range declaration.FindAllStringSubmatch(read(t, path), -1) {
				declared[m[1]] = true
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range archives(t, "*/rare-metrics") {
		for name := range strings.FieldsSeq(read(t, file)) {
			if !declared[name] {
				t.Errorf("%s: there is no metric strake_%s any more", filepath.Dir(file), name)
			}
		}
	}
}

func TestRoutesAreThere(t *testing.T) {
	dir, err := os.MkdirTemp("", "strake")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	s := &store{T: t, bin: programs(t), dir: dir, data: dir + "/d"}
	s.begin("serve", "--listen", "off")
	socket := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "unix", s.data+"/run/strake.sock")
	}}
	defer socket.CloseIdleConnections()
	resp, err := (&http.Client{Transport: socket}).Get("http://strake/v1/openapi.json")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	now := document{}
	if err := json.NewDecoder(resp.Body).Decode(&now); err != nil {
		t.Fatal(err)
	}
	for _, version := range versions(t) {
		then := document{}
		if err := json.Unmarshal([]byte(read(t, version+"/openapi.json")), &then); err != nil {
			t.Fatal(err)
		}
		d := difference{then: then, now: now}
		d.object(then["paths"], now["paths"], "")
		for _, p := range d.problems {
			t.Errorf("%s: %s", version, p)
		}
	}
	s.stop()
}

// document is an OpenAPI document.
type document map[string]any

// follow finds what a reference names.
func (d document) follow(v any) map[string]any {
	m, _ := v.(map[string]any)
	ref, _ := m["$ref"].(string)
	if ref == "" {
		return m
	}
	at := map[string]any(d)
	for _, name := range strings.Split(strings.TrimPrefix(ref, "#/"), "/") {
		at, _ = at[name].(map[string]any)
	}
	return at
}

// difference gathers what a document lacks of an earlier one: routes, parameters,
// and fields of what is sent and answered, with their types.
type difference struct {
	then, now document
	depth     int
	problems  []string
}

// misdescribed matches the fields that earlier documents called strings, although their JSON never had any.
var misdescribed = regexp.MustCompile(` (AccessKeyRenew properties seconds|GroupChange properties (kind|type)|` +
	`History properties series|Meta properties tiers|Volume properties bucket)$`)

func (d *difference) object(then, now any, at string) {
	if d.depth > 20 { // a schema that contains itself
		return
	}
	d.depth++
	defer func() { d.depth-- }()
	old, cur := d.then.follow(then), d.now.follow(now)
	if m, ok := then.(map[string]any); ok && m["$ref"] != nil {
		at += " " + filepath.Base(m["$ref"].(string))
	}
	if misdescribed.MatchString(at) {
		return
	}
	for name, v := range old {
		here := at + " " + name
		switch v := v.(type) {
		case map[string]any:
			if cur[name] == nil {
				d.problems = append(d.problems, "there is no"+here+" any more")
				continue
			}
			d.object(v, cur[name], here)
		case []any:
			d.list(name, v, cur[name], here)
		case string:
			if name == "type" && cur[name] != v {
				d.problems = append(d.problems, here+" was "+v)
			}
		}
	}
	// A request that was right must not lack anything now.
	if strings.Contains(at, "requestBody") {
		had := names(old["required"])
		for name := range names(cur["required"]) {
			if !had[name] {
				d.problems = append(d.problems, at+" wants "+name+", which it did not")
			}
		}
	}
}

// list compares parameters by name; others lists do not matter.
func (d *difference) list(name string, then []any, now any, at string) {
	if name != "parameters" {
		return
	}
	cur := map[any]any{}
	list, _ := now.([]any)
	for _, p := range list {
		cur[d.now.follow(p)["name"]] = p
	}
	for _, p := range then {
		param, _ := d.then.follow(p)["name"].(string)
		if cur[param] == nil {
			d.problems = append(d.problems, "there is no"+at+" "+param+" any more")
			continue
		}
		d.object(p, cur[param], at+" "+param)
	}
}

func names(list any) map[string]bool {
	all := map[string]bool{}
	l, _ := list.([]any)
	for _, n := range l {
		if n, ok := n.(string); ok {
			all[n] = true
		}
	}
	return all
}
