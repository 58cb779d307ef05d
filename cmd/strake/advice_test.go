package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/alecthomas/kong"
)

// computed stands in a collected text for what the program fills in.
const computed = "\x00"

// adviceText is a string of the product. isCommand says that all of it is one complete command.
type adviceText struct {
	where, text string
	isCommand   bool
}

// Every strake command in the strings of the program and of the console exists, has the flags that it is given, and takes
// as many arguments. testdata/advice.txtar and remedies.txtar run the advice that changes something.
func TestAdviceNamesRealCommands(t *testing.T) {
	k, err := newParser(&cli{})
	if err != nil {
		t.Fatal(err)
	}
	// A command in quotes is complete. In running text, only its name and its flags can be told from the words after it.
	command := regexp.MustCompile("'strake ([^']*)'|`strake ([^`]*)`|(?:\\(|: )strake ([a-z][^()\n]*)")
	checked := 0
	for _, a := range collectAdvice(t) {
		if alias := aliasIn(a.text); alias != "" {
			t.Errorf("%s: %s is an alias", a.where, alias)
		}
		found := command.FindAllStringSubmatch(a.text, -1)
		if line, ok := strings.CutPrefix(a.text, "strake "); ok && a.isCommand {
			found = [][]string{{a.text, line, "", ""}}
		}
		for _, m := range found {
			if err := checkAdvice(k.Model.Node, strings.Fields(m[1]+m[2]+m[3]), m[3] == ""); err != nil {
				t.Errorf("%s: %s: %v", a.where, strings.ReplaceAll(m[0], computed, "…"), err)
			}
			checked++
		}
	}
	if checked < 500 {
		t.Errorf("only %d commands were found", checked)
	}
}

var commandWords = regexp.MustCompile(`\bstrake((?: [a-z-]+){1,3})`)

// aliasIn returns the first alias that a text names after the word strake, or "".
func aliasIn(text string) string {
	for _, m := range commandWords.FindAllStringSubmatch(text, -1) {
		if words := strings.Fields(m[1]); !slices.Equal(expandAlias(words), words) {
			return m[0]
		}
	}
	return ""
}

// checkAdvice holds the words after "strake" against the tree of commands. A command's name alone is a mention, and needs
// no arguments.
func checkAdvice(at *kong.Node, words []string, complete bool) error {
	for at.Parent == nil && len(words) > 2 && slices.Contains([]string{"--data", "--server", "--token", "--token-file", "--ca"}, words[0]) {
		words = words[2:]
	}
	if len(words) > 1 && words[0] == "--json" {
		words = words[1:]
	}
	for len(words) > 0 && len(at.Children) > 0 && words[0][0] != '-' {
		switch next := child(at, words[0]); {
		case next != nil:
			at, words = next, words[1:]
		case strings.Contains(words[0], computed) || words[0] == "COMMAND":
			return nil
		case at.DefaultCmd != nil && !complete:
			at = at.DefaultCmd
		default:
			return fmt.Errorf("there is no command %q", words[0])
		}
	}
	if at.DefaultCmd != nil {
		at = at.DefaultCmd
	}
	flags, given, args := slices.Concat(at.AllFlags(false)...), map[*kong.Flag]bool{}, 0
	for i := 0; i < len(words); i++ {
		name, _, joined := strings.Cut(strings.TrimRight(words[i], ".,;:"), "=")
		if name == "" || name[0] != '-' {
			if args++; !complete && strings.ContainsAny(words[i], ".,;") { // the sentence goes on
				break
			}
			continue
		}
		if name = strings.TrimRight(name, computed); strings.Contains(name, computed) || strings.Trim(name, "-") == "" {
			return nil
		}
		f := slices.IndexFunc(flags, func(f *kong.Flag) bool { return name == "--"+f.Name || name == "-"+string(f.Short) })
		if f < 0 {
			return fmt.Errorf("%s has no flag %s", at.FullPath(), name)
		}
		if given[flags[f]] = true; !joined && !flags[f].IsBool() {
			i++
		}
	}
	// What is computed at the end of a word may be further arguments and flags.
	open := slices.ContainsFunc(words, func(w string) bool { return len(w) > 1 && strings.HasSuffix(w, computed) })
	if !complete || args == 0 {
		return nil
	}
	if n := len(at.Positional); args > n && !open && (n == 0 || !at.Positional[n-1].IsCumulative()) {
		return fmt.Errorf("%s takes %d arguments, not %d", at.FullPath(), n, args)
	}
	if args < len(at.Positional) && at.Positional[args].Required && !open {
		return fmt.Errorf("<%s> is missing", at.Positional[args].Name)
	}
	missing := func(f *kong.Flag) bool { // of required flags that exclude each other, one is enough
		return f.Required && !slices.ContainsFunc(flags, func(g *kong.Flag) bool {
			return given[g] && (g == f || len(f.Xor) > 0 && slices.Equal(f.Xor, g.Xor))
		})
	}
	if f := slices.IndexFunc(flags, missing); f >= 0 && !open {
		return fmt.Errorf("--%s is missing", flags[f].Name)
	}
	return nil
}

func collectAdvice(t *testing.T) (list []adviceText) {
	for _, top := range []string{".", "../../internal"} {
		err := filepath.WalkDir(top, func(file string, _ fs.DirEntry, err error) error {
			isGo := strings.HasSuffix(file, ".go") && !strings.HasSuffix(file, "_test.go")
			if err != nil || !isGo && !strings.HasSuffix(file, ".js") {
				return err
			}
			source, err := os.ReadFile(file)
			switch {
			case !strings.Contains(string(source), "strake "):
			case isGo:
				list = append(list, goStrings(t, file, source)...)
			default:
				list = append(list, scriptCommands(file, string(source))...)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return list
}

// goStrings are the string expressions of a Go file.
func goStrings(t *testing.T, file string, source []byte) (list []adviceText) {
	files := token.NewFileSet()
	tree, err := parser.ParseFile(files, file, source, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	verb := regexp.MustCompile(`%(\[\d\])?[a-z]`)
	var textOf func(ast.Expr) string
	textOf = func(e ast.Expr) string {
		if sum, ok := e.(*ast.BinaryExpr); ok && sum.Op == token.ADD {
			return textOf(sum.X) + textOf(sum.Y)
		}
		if lit, ok := e.(*ast.BasicLit); ok && lit.Kind == token.STRING {
			text, _ := strconv.Unquote(lit.Value) // the parser has accepted it
			return verb.ReplaceAllString(text, computed)
		}
		return computed
	}
	ast.Inspect(tree, func(n ast.Node) bool {
		isCommand := false
		if call, ok := n.(*ast.CallExpr); ok && len(call.Args) > 0 {
			if f, ok := call.Fun.(*ast.SelectorExpr); ok && slices.Contains([]string{"Command", "Inline", "advice"}, f.Sel.Name) {
				n, isCommand = call.Args[0], true
			}
		}
		if e, ok := n.(ast.Expr); ok && strings.Contains(textOf(e), "strake ") {
			list = append(list, adviceText{files.Position(n.Pos()).String(), textOf(e), isCommand})
		}
		return true
	})
	return list
}

// scriptCommands are the strings and templates of a script that begin with a command.
func scriptCommands(file, source string) (list []adviceText) {
	innermost := regexp.MustCompile(`\$?\{[^{}]*\}`)
	literal := regexp.MustCompile("(?:^|[^\"(]|[^/]\\()(?:'(strake [a-z][^']*)'|`(strake [^`]*)`)( \\+)?")
	for i, line := range strings.Split(source, "\n") {
		for at := strings.Index(line, "`strake "); at >= 0; {
			next := line[:at] + innermost.ReplaceAllString(line[at:], computed)
			if next == line {
				break
			}
			line = next
		}
		for _, m := range literal.FindAllStringSubmatch(line, -1) {
			text := m[1] + m[2]
			if m[3] != "" {
				text += computed
			}
			list = append(list, adviceText{fmt.Sprintf("%s:%d", file, i+1), text, true})
		}
	}
	return list
}
