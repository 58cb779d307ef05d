package archtest

import (
	"fmt"
	"go/ast"
	"path"
	"strings"
	"testing"
)

// typeName is "folder.Name" of a type as a file writes it; "" if it has no name in this module.
func (s *source) typeName(x ast.Expr) string {
	switch x := x.(type) {
	case *ast.StarExpr:
		return s.typeName(x.X)
	case *ast.IndexExpr:
		return s.typeName(x.X)
	case *ast.IndexListExpr:
		return s.typeName(x.X)
	case *ast.Ident:
		return s.dir() + "." + x.Name
	case *ast.SelectorExpr:
		for _, spec := range s.ast.Imports {
			dir, ours := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), module+"/")
			name := path.Base(dir)
			if spec.Name != nil {
				name = spec.Name.Name
			}
			if ours && selector(x) == name+"."+x.Sel.Name {
				return dir + "." + x.Sel.Name
			}
		}
	}
	return ""
}

// wholes are the types that reach a whole process, with the packages that may name them. Any
// other package takes Options with only the parts that it calls.
var wholes = map[string]string{
	"internal/store.Store":         "daemon store/recovery test/teststore",
	"internal/cluster/agent.Agent": "daemon",
}

// reach says where a package names one of wholes and may not.
func reach(t *tree) (problems []string) {
	for _, f := range t.files {
		ast.Inspect(f.ast, func(n ast.Node) bool {
			if x, ok := n.(*ast.SelectorExpr); ok && !f.test {
				if users, is := wholes[f.typeName(x)]; is && !match(users, short(f.dir())) {
					problems = append(problems, fmt.Sprintf("%s: only %s may use %s: take the parts that are called", t.at(x), users, selector(x)))
				}
			}
			return true
		})
	}
	return problems
}

func TestReach(t *testing.T) { report(t, reach(whole(t))) }

func TestReachRule(t *testing.T) {
	const text = "package a\nimport \"" + module + "/internal/store\"\ntype A struct{ s *store.Store; f store.Follower }\n"
	tr := sample(t, "internal/ops/admin/a.go", text, "internal/ops/admin/a_test.go", text, "internal/daemon/a.go", text)
	expect(t, reach(tr), "admin/a.go:3:19: only daemon store/recovery test/teststore may use store.Store")
}
