package archtest

import (
	"cmp"
	"fmt"
	"go/ast"
	"path"
	"slices"
	"strings"
	"testing"
)

// short is a package's path as the tables write it. The public package is "./client", since "client" is internal/client.
func short(dir string) string {
	if dir == "client" {
		return "./client"
	}
	return strings.TrimPrefix(dir, "internal/")
}

func match(patterns, name string) bool {
	return slices.ContainsFunc(strings.Fields(patterns), func(p string) bool {
		ok, err := path.Match(p, name)
		return ok && err == nil
	})
}

// find is the row of a package: its own, or the first pattern it matches.
func find(pkg string) (layer, bool) {
	for _, exact := range []bool{true, false} {
		for _, l := range layers {
			if l.pkg == pkg || !exact && match(l.pkg, pkg) {
				return l, true
			}
		}
	}
	return layer{}, false
}

// imports says which imports break the tables.
func imports(t *tree) (problems []string) {
	for _, f := range t.files {
		from := short(f.dir())
		l, ok := find(from)
		if !ok {
			problems = append(problems, fmt.Sprintf("%s: package %s has no row in the table of layers (archtest/layers_test.go)", f.path, from))
			continue
		}
		for _, spec := range f.ast.Imports {
			name := strings.Trim(spec.Path.Value, `"`)
			var why string
			if rest, ok := strings.CutPrefix(name, module+"/"); ok {
				why = internalImport(l, from, short(rest), f.test)
			} else if strings.Contains(strings.Split(name, "/")[0], ".") {
				why = externalImport(l, from, name, f.test)
			}
			if why != "" {
				problems = append(problems, fmt.Sprintf("%s imports %s: %s", t.at(spec), short(strings.TrimPrefix(name, module+"/")), why))
			}
		}
	}
	return problems
}

// internalImport says what is wrong with an import, or "".
func internalImport(l layer, from, to string, test bool) string {
	target, known := find(to)
	switch {
	case !known:
		return "it has no row in the table of layers"
	case from == to: // a test package outside the package it tests
		return ""
	case strings.HasPrefix(to, "cmd/"):
		return "a command is not to be imported"
	case to == "daemon":
		if strings.HasPrefix(from, "cmd/") || l.any {
			return ""
		}
		return "only commands import the composition root"
	case test || l.any:
		if target.support && !test && !l.support {
			return "it is for tests"
		}
		return ""
	case target.support && !l.support:
		return "it is for tests"
	case to == "core/inert":
		return ""
	case l.std:
		return l.pkg + " uses the standard library only"
	case !l.support && rank(to) > rank(from):
		return "folders import only those before them: " + strings.Join(folders, ", ")
	case to == "core/fsapi" || match(l.imports, to) || match(everywhere, to) && rank(from) > 0 || l.below && rank(to) < rank(from):
		return ""
	}
	return l.pkg + " may import only " + cmp.Or(l.imports, "what is allowed everywhere")
}

// rank is the place of a package's top folder in folders; commands come after all.
func rank(pkg string) int {
	top, _, _ := strings.Cut(pkg, "/")
	if i := slices.Index(folders, top); i >= 0 {
		return i
	}
	return len(folders)
}

func TestTopFolders(t *testing.T) {
	for dir := range whole(t).packages() {
		if pkg := short(dir); strings.HasPrefix(dir, "internal/") && rank(pkg) == len(folders) && pkg != "daemon" && pkg != "archtest" {
			t.Errorf("%s is in none of the top folders %v", dir, folders)
		}
	}
}

// words are imports of which only some names may be used: those that stand in
// the signatures of the layer between.
var words = []struct{ from, to, names string }{
	{"vfs/local", "backend/kv", "Seq UpdateOptions"}, // of meta.Store
}

// vocabulary says where more is used.
func vocabulary(t *tree) (problems []string) {
	for _, f := range t.files {
		for _, w := range words {
			if f.test || short(f.dir()) != w.from {
				continue
			}
			ast.Inspect(f.ast, func(n ast.Node) bool {
				x, ok := n.(*ast.SelectorExpr)
				if !ok {
					return true
				}
				name, ok := strings.CutPrefix(selector(x), path.Base(w.to)+".")
				if ok && !match(w.names, name) {
					problems = append(problems, fmt.Sprintf("%s: %s may use of %s only: %s", t.at(n), w.from, w.to, w.names))
				}
				return true
			})
		}
	}
	return problems
}

func TestVocabulary(t *testing.T) { report(t, vocabulary(whole(t))) }

func TestVocabularyRule(t *testing.T) {
	tr := sample(t,
		"internal/vfs/local/a.go", "package vfs\nvar a kv.Seq\nvar b kv.Engine\n",
		"internal/vfs/local/a_test.go", "package vfs\nvar c kv.Engine\n",
		"internal/backend/meta/a.go", "package meta\nvar b kv.Engine\n",
	)
	expect(t, vocabulary(tr), "local/a.go:3:7: vfs/local may use of backend/kv only")
}

func externalImport(l layer, from, name string, test bool) string {
	i := slices.IndexFunc(dependencies, func(d dependency) bool { return name == d.prefix || strings.HasPrefix(name, d.prefix+"/") })
	switch {
	case i < 0:
		return "it is not in the table of dependencies (archtest/dependencies_test.go)"
	case test || l.support || match(dependencies[i].users, from):
		return ""
	}
	return "it is there for " + dependencies[i].why + " in: " + dependencies[i].users
}

func TestImports(t *testing.T) { report(t, imports(whole(t))) }

// Every row of the tables is of a package there is.
func TestTablesAreCurrent(t *testing.T) {
	pkgs := whole(t).packages()
	for _, l := range layers {
		used := false
		for dir := range pkgs {
			used = used || match(l.pkg, short(dir))
		}
		if !used {
			t.Errorf("no package is %s: take its row out of the table of layers", l.pkg)
		}
	}
}

func TestImportsRule(t *testing.T) {
	imp := func(path string) string { return "package x\nimport _ \"" + path + "\"\n" }
	tr := sample(t,
		"internal/vfs/local/a.go", imp(module+"/internal/backend/meta"),
		"internal/vfs/b.go", imp(module+"/internal/backend/drive"),
		"internal/vfs/b_test.go", imp(module+"/internal/backend/drive"),
		"internal/vfs/c.go", imp(module+"/internal/backend/drive/drivetest"),
		"internal/vfs/d.go", imp(module+"/internal/daemon"),
		"internal/vfs/d_test.go", imp(module+"/internal/daemon"),
		"internal/core/fsapi/a.go", imp(module+"/internal/core/clock"),
		"internal/door/rest/a.go", imp(module+"/internal/backend/meta"),
		"internal/door/rest/b.go", imp(module+"/internal/door/fuse"),
		"internal/door/rest/c.go", imp("github.com/somebody/something"),
		"internal/door/rest/d.go", imp("golang.org/x/crypto/argon2"),
		"internal/door/rest/e.go", imp("net/http"),
		"internal/daemon/a.go", imp(module+"/internal/backend/kv/kvtest"),
		"internal/backend/kv/pebble/a.go", imp(module+"/internal/core/osfs"),
		"internal/backend/kv/mem/a.go", imp(module+"/internal/core/osfs"),
		"internal/store/drives/a.go", imp(module+"/internal/cluster/member"),
		"internal/util/a.go", imp("fmt"),
	)
	expect(t, imports(tr),
		"b.go:2:8 imports backend/drive: vfs may import",
		"c.go:2:8 imports backend/drive/drivetest: it is for tests",
		"d.go:2:8 imports daemon: only commands",
		"d_test.go:2:8 imports daemon: only commands",
		"fsapi/a.go:2:8 imports core/clock: core/fsapi uses the standard library only",
		"rest/a.go:2:8 imports backend/meta: door/* may import",
		"rest/b.go:2:8 imports door/fuse: door/* may import",
		"not in the table of dependencies",
		"it is there for Argon2id",
		"imports backend/kv/kvtest: it is for tests",
		"kv/mem/a.go:2:8 imports core/osfs: backend/kv/mem may import",
		"imports cluster/member: folders import only those before them",
		"package util has no row",
	)
}
