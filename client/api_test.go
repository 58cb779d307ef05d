package client_test

import (
	"bytes"
	"flag"
	"go/ast"
	"go/parser"
	"go/printer"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

var update = flag.Bool("update", false, "rewrite testdata/api.txt")

// A line of testdata/api.txt that has been released must never change or go: test/released checks that.
func TestAPI(t *testing.T) {
	const golden = "testdata/api.txt"
	got := strings.Join(exportedAPI(t), "\n") + "\n"
	if *update {
		must(t, os.WriteFile(golden, []byte(got), 0o644))
	}
	want, err := os.ReadFile(golden)
	must(t, err)
	if diff := cmp.Diff(string(want), got); diff != "" {
		t.Errorf("the API has changed; after an addition, run the test with -update:\n%s", diff)
	}
	for _, name := range regexp.MustCompile(`\b(\w+)\.[A-Z]`).FindAllStringSubmatch(got, -1) {
		if !slices.Contains([]string{"context", "fs", "io", "iter", "time"}, name[1]) {
			t.Errorf("the API names the package %s, but may use only those of the standard library", name[1])
		}
	}
}

// exportedAPI returns one line for each exported function, method, type, field, variable and constant, sorted.
func exportedAPI(t *testing.T) (lines []string) {
	add := func(prefix string, node any) {
		var text bytes.Buffer
		must(t, printer.Fprint(&text, token.NewFileSet(), node))
		lines = append(lines, strings.Join(strings.Fields(prefix+" "+text.String()), " "))
	}
	names, err := filepath.Glob("*.go")
	must(t, err)
	for _, name := range slices.DeleteFunc(names, func(n string) bool { return strings.HasSuffix(n, "_test.go") }) {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		must(t, err)
		ast.FileExports(file)
		var keyword token.Token
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.GenDecl:
				keyword = n.Tok
			case *ast.FuncDecl:
				if n.Body = nil; n.Recv == nil || exportedType(n.Recv.List[0].Type) {
					add("", n)
				}
				return false
			case *ast.ValueSpec:
				if keyword == token.VAR {
					n.Values = nil
				}
				add(keyword.String(), n)
			case *ast.TypeSpec:
				if s, ok := n.Type.(*ast.StructType); ok {
					for _, f := range s.Fields.List {
						for _, field := range f.Names {
							add("type "+n.Name.Name+" struct, "+field.Name, f.Type)
						}
					}
					n.Type = ast.NewIdent("struct")
				}
				add("type", n)
			}
			return true
		})
	}
	slices.Sort(lines)
	return lines
}

func exportedType(x ast.Expr) bool {
	if pointer, ok := x.(*ast.StarExpr); ok {
		x = pointer.X
	}
	return x.(*ast.Ident).IsExported()
}

func TestLinksNoServerAndNoOtherModule(t *testing.T) {
	out, err := exec.Command("go", "list", "-deps", "-f", "{{if not .Standard}}{{.ImportPath}}{{end}}", ".").Output()
	must(t, err)
	got := strings.Fields(strings.ReplaceAll(string(out), "github.com/strakefs/strake/", ""))
	slices.Sort(got)
	want := []string{"client", "internal/client", "internal/core/api", "internal/core/apiv1", "internal/core/clock", "internal/core/fsapi", "internal/core/inert", "internal/core/textfile"}
	if !slices.Equal(got, want) {
		t.Errorf("the package links %q, want %q", got, want)
	}
}

// The go command ignores these directives in a dependency, and "go install" refuses a module that has them.
func TestModuleHasNoReplace(t *testing.T) {
	text, err := os.ReadFile("../go.mod")
	must(t, err)
	if line := regexp.MustCompile(`(?m)^(replace|exclude)\b.*`).Find(text); line != nil {
		t.Errorf("go.mod has %q", line)
	}
}
