package packages

import (
	"encoding/json"
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// pkg is what go list says of a package.
type pkg struct {
	ImportPath, Dir string
	GoFiles         []string
	IgnoredGoFiles  []string
	ImportMap       map[string]string
	Standard        bool
	Module          *struct{ Main bool }
}

// The command is a server on macOS, and a client on Windows. This reads its types as the
// compiler does, which takes seconds where a build takes minutes.
func TestOtherSystems(t *testing.T) {
	harness.Slow(t)
	for _, system := range []string{"darwin/arm64", "windows/amd64", "darwin/amd64"}[:harness.Size(2, 3)] {
		t.Run(system, func(t *testing.T) {
			goos, arch, _ := strings.Cut(system, "/")
			list := exec.Command("go", "list", "-deps", "-json=ImportPath,Dir,GoFiles,IgnoredGoFiles,ImportMap,Standard,Module", "github.com/strakefs/strake/cmd/strake")
			list.Env = append(os.Environ(), "CGO_ENABLED=0", "GOOS="+goos, "GOARCH="+arch)
			list.Stderr = os.Stderr
			out, err := list.Output()
			if err != nil {
				t.Fatal(err)
			}
			known := map[string]*types.Package{"unsafe": types.Unsafe}
			for d := json.NewDecoder(strings.NewReader(string(out))); ; {
				var p pkg
				if err := d.Decode(&p); errors.Is(err, io.EOF) {
					return
				} else if err != nil {
					t.Fatal(err)
				}
				if p.ImportPath != "unsafe" {
					known[p.ImportPath] = check(t, &p, known, arch)
				}
			}
		})
	}
}

// importer finds packages that were checked before.
type importer func(path string) (*types.Package, error)

func (i importer) Import(path string) (*types.Package, error) { return i(path) }

// check reads a package, with what its functions do only where it is ours, or is a library that has other files on other
// systems: one of those may need cgo there.
func check(t *testing.T, p *pkg, known map[string]*types.Package, arch string) *types.Package {
	t.Helper()
	whole := p.Module != nil && (p.Module.Main || slices.ContainsFunc(p.IgnoredGoFiles, func(f string) bool { return !strings.HasSuffix(f, "_test.go") }))
	fset := token.NewFileSet()
	var files []*ast.File
	for _, name := range p.GoFiles {
		f, err := parser.ParseFile(fset, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, f)
	}
	c := types.Config{
		IgnoreFuncBodies: !whole, FakeImportC: true, Sizes: types.SizesFor("gc", arch), GoVersion: strings.Fields(runtime.Version())[0],
		Error: func(err error) {
			if whole {
				t.Error(err)
			}
		},
		Importer: importer(func(path string) (*types.Package, error) {
			if to := p.ImportMap[path]; to != "" {
				path = to
			}
			if q := known[path]; q != nil {
				return q, nil
			}
			return nil, errors.New("not listed: " + path)
		}),
	}
	checked, _ := c.Check(p.ImportPath, fset, files, nil) // the errors were told
	return checked
}
