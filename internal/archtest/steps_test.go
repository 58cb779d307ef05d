package archtest

import (
	"fmt"
	"go/ast"
	"slices"
	"strings"
	"testing"
)

// contextChecks take a context, and only report whether it has ended.
var contextChecks = []string{"ctxErr", "interrupted"}

// hiddenSteps says where the product passes a step to cmp.Or after its first argument. Such a step looks as if a failure
// before it would skip it, but Go evaluates all arguments. A call counts as a step if it takes a context.
func hiddenSteps(t *tree) (problems []string) {
	for _, f := range t.files {
		product := strings.HasPrefix(f.path, "cmd/") || strings.HasPrefix(f.path, "internal/")
		if f.test || !product {
			continue
		}
		ast.Inspect(f.ast, func(n ast.Node) bool {
			call, ok := n.(*ast.CallExpr)
			if ok && selector(call.Fun) == "cmp.Or" && len(call.Args) > 1 && slices.ContainsFunc(call.Args[1:], isStep) {
				problems = append(problems, fmt.Sprintf("%s: cmp.Or runs every step, even after a failure: give each its own statement", t.at(call)))
			}
			return true
		})
	}
	return problems
}

func isStep(e ast.Expr) bool {
	call, ok := e.(*ast.CallExpr)
	if !ok || len(call.Args) == 0 {
		return false
	}
	if name, ok := call.Fun.(*ast.Ident); ok && slices.Contains(contextChecks, name.Name) {
		return false
	}
	switch first := call.Args[0].(type) {
	case *ast.Ident:
		return first.Name == "ctx" && selector(call.Fun) != "context.Cause"
	case *ast.SelectorExpr:
		return first.Sel.Name == "ctx"
	}
	return isStep(call.Args[0]) // a wrapper of its error
}

func TestNoStepRunsAfterAFailure(t *testing.T) { report(t, hiddenSteps(whole(t))) }

func TestStepsRule(t *testing.T) {
	const text = `package p
func f() { cmp.Or(err, remove(ctx)); cmp.Or(err, wrap(s.sync(s.ctx))); cmp.Or(remove(ctx), err); cmp.Or(err, ctx.Err(), ctxErr(ctx)) }`
	expect(t, hiddenSteps(sample(t, "cmd/p/a.go", text, "cmd/p/a_test.go", text)), "cmp.Or", "cmp.Or")
}
