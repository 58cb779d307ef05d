package archtest

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/token"
	"regexp"
	"strings"
	"testing"
)

// retiredWords maps words that mean nothing to a storage engineer to the usual terms. Words that also have a technical
// meaning, such as held, place or round, are left to review.
var retiredWords = map[string]string{
	"anew":       "again, recreate",
	"believe":    "cache",
	"crew":       "worker pool",
	"doubtful":   "abandoned, unknown outcome",
	"entrance":   "proxy",
	"errand":     "offloaded flush",
	"glance":     "read without open",
	"glimpse":    "cached open",
	"happening":  "event",
	"hear":       "receive",
	"heard":      "received, acknowledged",
	"hindrance":  "conflict",
	"homecoming": "restore target",
	"lawful":     "fenced",
	"mend":       "repair",
	"news":       "invalidation",
	"owed":       "pending",
	"patience":   "timeout",
	"patient":    "uninterruptible",
	"rehearse":   "dry run",
	"rota":       "scheduler",
	"said":       "reported",
	"say":        "report",
	"shelf":      "staging buffer",
	"tell":       "notify",
	"thrown":     "trashed",
	"told":       "notified",
	"traveller":  "migrating session",
	"unsettled":  "replayable, unsynced",
	"vain":       "abandoned",
	"wish":       "request",
}

// declaredBy returns the names that n declares.
func declaredBy(n ast.Node) (names []*ast.Ident) {
	var defined []ast.Expr
	switch n := n.(type) {
	case *ast.FuncDecl:
		return []*ast.Ident{n.Name}
	case *ast.TypeSpec:
		return []*ast.Ident{n.Name}
	case *ast.ValueSpec:
		return n.Names
	case *ast.Field:
		return n.Names
	case *ast.AssignStmt:
		if n.Tok == token.DEFINE {
			defined = n.Lhs
		}
	case *ast.RangeStmt:
		if n.Tok == token.DEFINE {
			defined = []ast.Expr{n.Key, n.Value}
		}
	}
	for _, x := range defined {
		if name, ok := x.(*ast.Ident); ok {
			names = append(names, name)
		}
	}
	return names
}

// retiredNames reports the names with a retired word that product code declares.
func retiredNames(t *tree) (problems []string) {
	word := regexp.MustCompile(`[A-Z]?[a-z]+`)
	for _, f := range t.files {
		pkg := short(f.dir())
		if l, _ := find(pkg); f.test || l.support || !strings.HasPrefix(f.path, "internal/") && !strings.HasPrefix(f.path, "cmd/") {
			continue
		}
		for n := range ast.Preorder(f.ast) {
			for _, name := range declaredBy(n) {
				for _, w := range word.FindAllString(name.Name, -1) {
					w = strings.ToLower(w)
					if instead := cmp.Or(retiredWords[w], retiredWords[strings.TrimSuffix(w, "s")]); instead != "" {
						problems = append(problems, fmt.Sprintf("%s: %s has the word %q: use the field's term (%s)", t.at(name), name.Name, w, instead))
					}
				}
			}
		}
	}
	return problems
}

func TestWords(t *testing.T) { report(t, retiredNames(whole(t))) }

func TestWordsRule(t *testing.T) {
	const text = `package x
const RPCPatience, rotate, amend = 1, 2, "anew" // anew
type crew struct{ errands int }
func (crew) tellAll(wish int) {
	heard := other.Say()
	for _, vain := range heard {}
}`
	tr := sample(t, "internal/vfs/a.go", text, "internal/vfs/a_test.go", text, "internal/backend/kv/kvtest/a.go", text, "bench/a.go", text)
	expect(t, retiredNames(tr), "a.go:2:7: RPCPatience", "crew", "errands", "tellAll", "wish", "heard", "vain")
}
