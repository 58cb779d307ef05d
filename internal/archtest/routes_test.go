package archtest

import (
	"fmt"
	"go/ast"
	"regexp"
	"testing"
)

var (
	// routeLiteral matches a string literal that is a REST path, a ServeMux pattern or a format for a URL. A message
	// may mention a route.
	routeLiteral = regexp.MustCompile("^[\"`]([A-Z]+ |%s|https?://[^/ ]*)?/v1/")
	routeUsers   = regexp.MustCompile(`^(client|cmd|internal)/`)
	// The paths in kms are Vault's.
	routeOwners = regexp.MustCompile(`^internal/(core/apiv1|backend/keyring/kms)/`)
)

// literalRoutes reports the REST paths that product code spells out instead of using their declarations.
func literalRoutes(t *tree) (problems []string) {
	for _, f := range t.files {
		if f.test || !routeUsers.MatchString(f.path) || routeOwners.MatchString(f.path) {
			continue
		}
		for n := range ast.Preorder(f.ast) {
			if lit, ok := n.(*ast.BasicLit); ok && routeLiteral.MatchString(lit.Value) {
				problems = append(problems, fmt.Sprintf("%s: %s is a route: use its declaration in core/apiv1", t.at(n), lit.Value))
			}
		}
	}
	return problems
}

func TestLiteralRoutes(t *testing.T) { report(t, literalRoutes(whole(t))) }

func TestLiteralRoutesRule(t *testing.T) {
	const text = `package p; var _ = []string{"/v1/a", "GET /v1/b", "%s/v1/c", "see /v1/d", "/storage/v1/e"}`
	tr := sample(t, "cmd/p/p.go", text, "cmd/p/p_test.go", text, "test/p/p.go", text, "internal/core/apiv1/p.go", text)
	expect(t, literalRoutes(tr), "/v1/a", "/v1/b", "/v1/c")
}
