package released

import (
	"bytes"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// aliasUses has a use of each alias. before creates the thing that it acts on; ID stands for the id that this prints.
var aliasUses = map[string]struct {
	before, args, after string
	want                string // in the text of the first run
}{
	"access-key delete":    {before: "access-key create app", args: "ID", want: "deleted"},
	"access-policy delete": {before: "access-policy set p policy.json", args: "p", want: "deleted"},
	"access-policy put":    {args: "q policy.json", want: "exit 0"},
	"cluster group add":    {want: "cluster"}, // refused here; test/cluster creates a group by the alias
	"device":               {args: "create d 1MiB", after: "nbd remove d", want: "made disk"},
	"devices":              {want: "no mounts"},
	"group delete":         {before: "group create g", args: "g", want: "deleted"},
	"kit new":              {args: "--output missing/kit.txt", want: "missing"},
	"kit revoke":           {before: "kit create --output -", args: "ID", want: "exit 0"},
	"lock free":            {args: "192.0.2.1", want: "192.0.2.1"},
	"paired":               {before: "app-password tablet --user app", after: "client remove tablet", want: "tablet"},
	"paired revoke":        {before: "app-password phone --user app", args: "phone --user app", want: "revoked phone"},
	"share":                {args: "list", want: "exit 0"},
	"share delete":         {before: "link create /policy.json --for 1d", args: "ID", want: "is revoked"},
	"snapshot delete":      {before: "snapshot create s", args: "s", want: "exit 0"},
	"token delete":         {before: "token create t", args: "t", want: "exit 0"},
	"user add":             {args: "anna --quota 1GB --admin --keep-folder --password-file password", after: "user remove anna", want: "/home/anna"},
	"user delete":          {before: "user create u", args: "u", want: "deleted user u"},
	"volume delete":        {before: "volume create v", args: "v --confirm v", want: "exit 0"},
}

var (
	aliasRow = regexp.MustCompile("(?m)^\\| `strake ([^`]+)` \\| \\[`strake ([^`]+)`")
	idField  = regexp.MustCompile(`"id": "([^"]+)"`)
	// generated matches what differs between two runs of one command: ids and times.
	generated = regexp.MustCompile(`SK[A-Z0-9]{18}|"u?g?id": \d+|\d{4}-\d\d-\d\d[T ][\d:.]+`)
)

// Each alias in the reference prints what its command prints and exits alike: as text, when repeated (which mostly fails), and
// as JSON, with global flags before and between its words.
func TestAliasesBehaveAsTheirCommands(t *testing.T) {
	harness.Slow(t)
	dir, err := os.MkdirTemp("", "strake")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	s := &store{T: t, bin: programs(t), dir: dir, data: dir + "/d"}
	t.Chdir(dir)
	for name, text := range map[string]string{
		"password":    "correct horse",
		"policy.json": `{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":"s3:GetObject","Resource":"*"}]}`,
		"strake.toml": "[webdav]\nlisten = \"127.0.0.1:0\"\n",
	} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	s.begin("serve", "--listen", "off", "--config", "strake.toml")
	s.run("user", "create", "app")
	s.run("put", "policy.json", "/")
	s.run("docs", "--out", dir)

	rows := aliasRow.FindAllStringSubmatch(read(t, "cli.md"), -1)
	if len(rows) != len(aliasUses) {
		t.Errorf("the reference lists %d aliases, and %d have a use here", len(rows), len(aliasUses))
	}
	for _, row := range rows {
		use := aliasUses[row[1]]
		transcript := func(words []string, times int) (text string) {
			id := "ID"
			if use.before != "" {
				if m := idField.FindStringSubmatch(s.strake(strings.Fields(use.before + " --json")...)); m != nil && use.args == "ID" {
					id = m[1]
				}
			}
			for range times {
				text += s.outcome(slices.Concat(words, strings.Fields(strings.ReplaceAll(use.args, "ID", id)))...)
			}
			if use.after != "" {
				s.strake(strings.Fields(use.after)...)
			}
			return generated.ReplaceAllString(strings.ReplaceAll(text, id, "ID"), "…")
		}
		old, current := strings.Fields(row[1]), strings.Fields(row[2])
		got, want := transcript(old, 2), transcript(current, 2)
		if !strings.Contains(got, use.want) {
			t.Errorf("strake %s does not print %q:\n%s", row[1], use.want, got)
		}
		got += transcript(slices.Concat([]string{"--data", s.data, old[0], "--json"}, old[1:]), 1)
		want += transcript(append(current, "--json"), 1)
		got += s.outcome(append([]string{"help"}, old...)...)
		want += s.outcome(append(current, "--help")...)
		if got != want {
			t.Errorf("strake %s:\n%s\nstrake %s:\n%s", row[1], got, row[2], want)
		}
	}
	s.stop()
}

// outcome is the exit code of a command, with all that it prints.
func (s *store) outcome(args ...string) string {
	c := s.command(args...)
	var stderr bytes.Buffer
	c.Stderr = &stderr
	stdout, _ := c.Output() // the exit code tells
	return fmt.Sprintf("exit %d\nstdout: %s\nstderr: %s\n", c.ProcessState.ExitCode(), stdout, &stderr)
}
