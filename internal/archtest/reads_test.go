package archtest

import (
	"fmt"
	"go/ast"
	"slices"
	"strings"
	"testing"
)

// wholeReaders are the packages and files that may read without a limit, by what they read. Nobody names these files in a
// command or a setting.
var wholeReaders = map[string]string{
	"what the operating system writes": `cmd/strake/serve.go internal/backend/drive/device internal/client/kernelmount
		internal/client/plugin/csi internal/client/plugin/docker internal/client/samba internal/core/host internal/core/memory
		internal/core/mountinfo internal/core/sdnotify internal/door/fuse internal/door/fuse/keeper internal/ops/top
		internal/store/drives/arrivals.go internal/vfs/disk/client.go`,
	"what Strake has written for itself": `internal/backend/kv/bucket internal/backend/kv/pebble internal/backend/kv/tikv/objects.go
		internal/client/fusemount internal/client/mount/record.go internal/core/osfs internal/door/fuse/mounttab
		internal/door/thumbnail/cache.go internal/ops/notice/log.go internal/vfs/offline`,
	"the reply of a trusted peer": "internal/backend/object/gcs/requests.go internal/cluster/gateway/calls.go",
	"the data of tests":           "internal/backend/keyring/kms/kmstest internal/backend/object/mem internal/backend/object/objecttest",
}

// unboundedReads says where the product reads a file or stream of any size into memory.
func unboundedReads(t *tree) (problems []string) {
	var exempt []string
	for _, list := range wholeReaders {
		exempt = append(exempt, strings.Fields(list)...)
	}
	for _, f := range t.files {
		product := strings.HasPrefix(f.path, "cmd/") || strings.HasPrefix(f.path, "internal/")
		if f.test || !product || slices.Contains(exempt, f.path) || slices.Contains(exempt, f.dir()) {
			continue
		}
		ast.Inspect(f.ast, func(n ast.Node) bool {
			call, ok := n.(*ast.CallExpr)
			if !ok {
				return true
			}
			if name := selector(call.Fun); name == "os.ReadFile" || name == "tls.LoadX509KeyPair" || name == "io.ReadAll" && !isLimited(call.Args[0]) {
				problems = append(problems, fmt.Sprintf("%s: %s has no size limit: use textfile.Read, or list the file (archtest/reads_test.go)", t.at(call), name))
			}
			return true
		})
	}
	return problems
}

func isLimited(reader ast.Expr) bool {
	call, ok := reader.(*ast.CallExpr)
	return ok && slices.Contains([]string{"io.LimitReader", "http.MaxBytesReader"}, selector(call.Fun))
}

func TestReadsAreBounded(t *testing.T) { report(t, unboundedReads(whole(t))) }

func TestReadsRule(t *testing.T) {
	const text = `package p
func f() { os.ReadFile(name); io.ReadAll(os.Stdin); io.ReadAll(io.LimitReader(r, 9)); textfile.Read(name) }`
	expect(t, unboundedReads(sample(t, "cmd/p/a.go", text, "cmd/p/a_test.go", text, "internal/core/host/a.go", text)), "os.ReadFile", "io.ReadAll")
}
