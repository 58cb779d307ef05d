package archtest

import (
	"fmt"
	"go/ast"
	"strings"
	"testing"
)

// ungatedDoors may use a volume directly, each for a reason. Every other door gets an access.View.
var ungatedDoors = map[string]string{
	"s3":         "it has finer actions than a view, and asks package access for each of its operations",
	"session":    "it opens a view for each client with a credential; one without is the machine's administrator",
	"fuse":       "the kernel names the user",
	"localmount": "it passes a volume on to the FUSE or NFS door",
	"export":     "exports trust machines, which name their users",
	"nfs":        "it serves exports",
	"nlm":        "it serves exports",
	"ninep":      "it serves exports",
	"nbd":        "whoever reaches it has all disks",
	"containerd": "whoever opens its socket has all blobs",
}

// ungated says where a door gets a volume without package access (D19): by looking one up, or in its options.
func ungated(t *tree, reasons map[string]string) (problems []string) {
	for _, f := range t.files {
		below, isDoor := strings.CutPrefix(short(f.dir()), "door/")
		door, _, _ := strings.Cut(below, "/")
		if f.test || !isDoor || reasons[door] != "" {
			continue
		}
		ast.Inspect(f.ast, func(n ast.Node) bool {
			if looksUpVolume(n) || offersVolume(n) {
				problems = append(problems, fmt.Sprintf("%s: door %s gets a volume past the gate: use access.Checker.Open", t.at(n), door))
			}
			return true
		})
	}
	return problems
}

// looksUpVolume reports whether n is a call such as Volumes.Volume(name).
func looksUpVolume(n ast.Node) bool {
	call, ok := n.(*ast.CallExpr)
	if !ok || len(call.Args) != 1 {
		return false
	}
	fn, ok := call.Fun.(*ast.SelectorExpr)
	return ok && fn.Sel.Name == "Volume"
}

// offersVolume reports whether n declares Options that mention vfs.FS.
func offersVolume(n ast.Node) (found bool) {
	if spec, ok := n.(*ast.TypeSpec); ok && spec.Name.Name == "Options" {
		ast.Inspect(spec.Type, func(n ast.Node) bool {
			x, ok := n.(*ast.SelectorExpr)
			found = found || ok && selector(x) == "vfs.FS"
			return true
		})
	}
	return found
}

func TestGate(t *testing.T) {
	tr := whole(t)
	report(t, ungated(tr, ungatedDoors))
	for door := range ungatedDoors {
		if tr.packages()["internal/door/"+door] == nil {
			t.Errorf("there is no door %s: take its reason out", door)
		}
	}
}

func TestGateRule(t *testing.T) {
	const lookUp = "package a\nvar fs, name, err = o.Volumes.Volume(\"\")\n"
	tr := sample(t,
		"internal/door/ftp/a.go", lookUp,
		"internal/door/ftp/a_test.go", lookUp,
		"internal/door/ftp/b.go", "package a\ntype Options struct{ Find func(string) vfs.FS }\n",
		"internal/door/ftp/c.go", "package a\nvar name = view.Volume()\nfunc list(fs vfs.FS) {}\n",
		"internal/door/fuse/a.go", lookUp,
		"internal/daemon/a.go", lookUp,
	)
	expect(t, ungated(tr, map[string]string{"fuse": "x"}), "ftp/a.go:2:21: door ftp gets", "ftp/b.go:2:6: door ftp gets")
}
