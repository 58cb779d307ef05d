package archtest

import (
	"fmt"
	"go/ast"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// pointer is how a page names code: `Type.Method`, `Function` in [text](file.go).
var pointer = regexp.MustCompile("((?:`[\\w.]+`,\\s+)*`[\\w.]+`)\\s+in\\s+\\[[^]]*\\]\\(([^)]+\\.go)\\)")

// stalePointers says which functions a page names in a file that does not declare them.
func stalePointers(t *tree, page, text string) (problems []string) {
	declared := map[string]bool{}
	for _, f := range t.files {
		for _, d := range f.ast.Decls {
			if fn, ok := d.(*ast.FuncDecl); ok {
				name := fn.Name.Name
				if fn.Recv != nil {
					name = strings.TrimPrefix(f.typeName(fn.Recv.List[0].Type), f.dir()+".") + "." + name
				}
				declared[f.path+" "+name] = true
			}
		}
	}
	for _, m := range pointer.FindAllStringSubmatch(text, -1) {
		for name := range strings.FieldsSeq(m[1]) {
			if name = strings.Trim(name, "`,"); !declared[path.Join(path.Dir(page), m[2])+" "+name] {
				problems = append(problems, fmt.Sprintf("%s: %s does not declare %s", page, m[2], name))
			}
		}
	}
	return problems
}

func TestArchitecturePointers(t *testing.T) {
	top, err := root()
	if err != nil {
		t.Fatal(err)
	}
	for _, page := range []string{"ARCHITECTURE.md", "docs/internals/promises.md"} {
		text, err := os.ReadFile(filepath.Join(top, page))
		if err != nil {
			t.Fatal(err)
		}
		if n := len(pointer.FindAll(text, -1)); n < 25 {
			t.Fatalf("%s: only %d pointers found", page, n)
		}
		report(t, stalePointers(whole(t), page, string(text)))
	}
}

func TestArchitecturePointersRule(t *testing.T) {
	tr := sample(t, "a/a.go", "package a\nfunc (*T) M() {}\nfunc F() {}\n")
	expect(t, stalePointers(tr, "a.md", "`T.M`, `F`, `T.F` in [a](a/a.go), and `F` in\n[b](a/b.go)"), "a/a.go does not declare T.F", "a/b.go does not declare F")
}
