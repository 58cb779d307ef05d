package archtest

import (
	"fmt"
	"go/ast"
	"go/token"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
)

// messages returns, in lower case, the strings of the program and the texts of the system's errors. Strings that follow each
// other in the source are joined, as a long message is split into several.
func messages(t *tree) string {
	var text strings.Builder
	for _, f := range t.files {
		if f.test || !strings.HasPrefix(f.path, "internal/") && !strings.HasPrefix(f.path, "cmd/") {
			continue
		}
		ast.Inspect(f.ast, func(n ast.Node) bool {
			if lit, ok := n.(*ast.BasicLit); ok && lit.Kind == token.STRING {
				value, _ := strconv.Unquote(lit.Value) // it has been parsed
				text.WriteString(value)
			}
			return true
		})
	}
	for errno := range syscall.Errno(134) {
		fmt.Fprintln(&text, errno.Error())
	}
	return strings.ToLower(text.String())
}

// misquoted lists the parts of a page's block quotes that are in no message. An ellipsis stands for what varies.
func misquoted(page, text, messages string) (quotes int, problems []string) {
	for line := range strings.Lines(fence.ReplaceAllString(text, "")) {
		quote, ok := strings.CutPrefix(line, "> ")
		if !ok {
			continue
		}
		quotes++
		for part := range strings.SplitSeq(quote, "…") {
			if part = strings.TrimSpace(part); !strings.Contains(messages, strings.ToLower(part)) {
				problems = append(problems, fmt.Sprintf("%s: Strake does not print %q", page, part))
			}
		}
	}
	return quotes, problems
}

// Readers search the troubleshooting pages for the message in front of them.
func TestTroubleshooting(t *testing.T) {
	top, err := root()
	if err != nil {
		t.Fatal(err)
	}
	printed := messages(whole(t))
	var quoted int
	for _, name := range tracked(t, top) {
		name = filepath.ToSlash(name)
		isConsole := strings.HasPrefix(name, "internal/door/console/pages/") && path.Ext(name) == ".js"
		if isConsole {
			printed += strings.ToLower(readText(t, top, name))
		}
	}
	for _, name := range tracked(t, top) {
		if path.Dir(filepath.ToSlash(name)) == "docs/troubleshooting" {
			quotes, problems := misquoted(name, readText(t, top, name), printed)
			report(t, problems)
			quoted += quotes
		}
	}
	if quoted < 100 {
		t.Errorf("only %d messages are quoted", quoted)
	}
}

func readText(t *testing.T, top, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(top, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestTroubleshootingRule(t *testing.T) {
	printed := messages(sample(t, "internal/a/a.go", "package a\nconst s = \"drive %s is \" + \"unreachable\"\n// drive is gone\n"))
	_, problems := misquoted("a.md", "> Drive … is unreachable\n>\n> No such file or directory\n> drive is gone\nnot quoted\n", printed)
	expect(t, problems, `"drive is gone"`)
}
