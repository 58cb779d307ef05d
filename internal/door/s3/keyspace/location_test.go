package keyspace

import (
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

func FuzzName(f *testing.F) {
	for _, part := range []string{"", ".", "..", "a", ".s3~self", ".s3~0", ".s3~qx", ".strake", strings.Repeat("é", 200)} {
		f.Add(part)
	}
	f.Fuzz(func(t *testing.T, part string) {
		if strings.Contains(part, "/") {
			return
		}
		name := fileName(part)
		if name == "" || name == "." || name == ".." || len(name) > fsapi.MaxName || strings.ContainsAny(name, "/\x00") || name == vfs.SelfName || name == vfs.VersionsName || name == vfs.UploadsName {
			t.Fatalf("%q is stored as %q", part, name)
		}
		if back, ok := decodeName(name); ok && back != part || !ok && !isHash(name) {
			t.Fatalf("%q is stored as %q, which is read as %q", part, name, back)
		}
	})
}
