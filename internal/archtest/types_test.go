package archtest

import (
	"fmt"
	"go/ast"
	"maps"
	"path"
	"strings"
	"testing"
)

// maxMethods is how many methods a type may have without a reason, promoted ones included.
const maxMethods = 60

// exemption lets a type have up to limit methods. Lower the limit when the type shrinks; do not raise it.
type exemption struct {
	limit  int
	reason string
}

// largeTypes are the types with more than maxMethods, by "folder.Name".
var largeTypes = map[string]exemption{
	"internal/backend/meta.Tx":                 {236, "one language over one state: most of its methods touch the same few fields, and the others only call those"},
	"internal/backend/meta.Store":              {158, "nearly every method is one transaction on one engine"},
	"internal/vfs/local.FS":                    {187, "it implements vfs.FS, and the administration of a volume, over one cache of inodes and one lock order"},
	"internal/vfs/local.writeback":             {92, "write-back is one state machine under one lock order"},
	"internal/door/s3.request":                 {198, "one method for each S3 operation, and their helpers, over the state of one request"},
	"internal/backend/blob.Store":              {104, "the whole data path: write, read, copy and repair"},
	"internal/backend/blob/upkeep.Upkeep":      {256, "it embeds ten components, each with its own state (components.go)"},
	"internal/backend/blob/upkeep.copyManager": {68, "the only place that creates and removes copies"},
	"internal/vfs/vfstest.retentionEnv":        {69, "it embeds env"},
	"internal/vfs/vfstest.locker":              {73, "it embeds env"},
	"internal/vfs/vfstest.snapEnv":             {70, "it embeds env"},
	"internal/vfs/vfstest.watcher":             {70, "it embeds env"},
	"internal/door/fuse.raw":                   {95, "the kernel's interface decides"},
	"internal/vfs/model.FS":                    {76, "it is all of vfs.FS, as simple as can be"},
	"internal/vfs/vfstest.env":                 {68, "the vocabulary of its tests"},
	"test/chaos.world":                         {118, "the vocabulary of its scripts"},
	"test/history.world":                       {75, "the vocabulary of its scripts"},
	"test/workload.Client":                     {70, "the vocabulary of its scripts"},
}

// typeSet is what the types of a tree declare, by "folder.Name". Test files are left out.
type typeSet struct {
	methods  map[string][]string
	embedded map[string][]string // types of other modules are not known, and add nothing
}

func typesOf(t *tree) typeSet {
	s := typeSet{map[string][]string{}, map[string][]string{}}
	for _, f := range t.files {
		if f.test {
			continue
		}
		for _, d := range f.ast.Decls {
			switch d := d.(type) {
			case *ast.FuncDecl:
				if d.Recv != nil {
					name := f.typeName(d.Recv.List[0].Type)
					s.methods[name] = append(s.methods[name], d.Name.Name)
				}
			case *ast.GenDecl:
				for _, spec := range d.Specs {
					if spec, ok := spec.(*ast.TypeSpec); ok {
						s.declare(f, spec)
					}
				}
			}
		}
	}
	return s
}

func (s typeSet) declare(f *source, spec *ast.TypeSpec) {
	name := f.typeName(spec.Name)
	var fields []*ast.Field
	_, isInterface := spec.Type.(*ast.InterfaceType)
	switch x := spec.Type.(type) {
	case *ast.StructType:
		fields = x.Fields.List
	case *ast.InterfaceType:
		fields = x.Methods.List
	}
	for _, field := range fields {
		if len(field.Names) == 0 {
			s.embedded[name] = append(s.embedded[name], f.typeName(field.Type))
		} else if isInterface {
			s.methods[name] = append(s.methods[name], field.Names[0].Name)
		}
	}
}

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

// count is how many methods can be called on a type in its own package.
func (s typeSet) count(name string) int {
	folder := func(name string) string { return strings.TrimSuffix(name, path.Ext(name)) }
	found, seen := map[string]bool{}, map[string]bool{}
	for todo := []string{name}; len(todo) > 0; todo = todo[1:] {
		if from := todo[0]; !seen[from] {
			seen[from] = true
			for _, m := range s.methods[from] {
				if ast.IsExported(m) || folder(from) == folder(name) {
					found[m] = true
				}
			}
			todo = append(todo, s.embedded[from]...)
		}
	}
	return len(found)
}

// methods counts the methods of each type.
func methods(t *tree) map[string]int {
	s, n := typesOf(t), map[string]int{}
	for _, name := range append(sortedKeys(s.methods), sortedKeys(s.embedded)...) {
		n[name] = s.count(name)
	}
	return n
}

// tooLarge reports the types that exceed their limit, and the exemptions that are no longer needed.
func tooLarge(t *tree, exempt map[string]exemption) (problems []string) {
	all := methods(t)
	for _, name := range sortedKeys(all) {
		if limit := max(maxMethods, exempt[name].limit); all[name] > limit {
			problems = append(problems, fmt.Sprintf("%s has %d methods, and may have %d: look for two things in it, by the fields that they use", name, all[name], limit))
		}
	}
	for _, name := range sortedKeys(exempt) {
		if all[name] <= maxMethods {
			problems = append(problems, fmt.Sprintf("%s has %d methods: remove its exemption", name, all[name]))
		}
	}
	return problems
}

func TestMethods(t *testing.T) { report(t, tooLarge(whole(t), largeTypes)) }

func TestMethodsRule(t *testing.T) {
	large := func(name string) string {
		text := "package a\n"
		for i := range maxMethods + 2 {
			text += fmt.Sprintf("func (x *%s[T]) M%d() {}\n", name, i)
		}
		return text
	}
	tr := sample(t, "a/a.go", large("A"), "a/b.go", large("B"), "a/c.go", "package a\nfunc (c C) m() {}\n", "a/a_test.go", large("C"), "a/d.go", large("D"))
	expect(t, tooLarge(tr, map[string]exemption{"a.B": {62, "x"}, "a.C": {62, "y"}, "a.D": {61, "z"}}),
		"a.A has 62 methods, and may have 60", "a.D has 62 methods, and may have 61", "a.C has 1 methods: remove its exemption")
}

func TestPromotedMethodsCount(t *testing.T) {
	tr := sample(t,
		"a/a.go", "package a\ntype A struct{ I }\ntype I interface{ One() }\nfunc (*A) Two() {}\nfunc (A) hidden() {}\ntype near struct{ *A; named I }\n",
		"b/b.go", "package b\nimport other \""+module+"/a\"\ntype far struct{ *other.A; *far }\nfunc (far) Two() {}\nfunc (far) three() {}\n",
	)
	if got, want := methods(tr), map[string]int{"a.I": 1, "a.A": 3, "a.near": 3, "b.far": 3}; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
