package buckets

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// testTreeSurvivesTwoRecoveries copies parts of Go's source tree in through mounts: one at first, and
// one after each recovery. The machine is destroyed after each. Then all are extracted with read-only keys.
func testTreeSurvivesTwoRecoveries(t *testing.T) {
	const prefix = "tree"
	source, parts := filepath.Join(os.Getenv("GOROOT"), "src"), []string{"crypto", "net", "image"}
	var kit string
	for i, part := range parts {
		m := newMachine(t)
		if i > 0 {
			m.run("recover", kit, "--yes")
		}
		mount := m.mount()
		if i == 0 {
			m.addBucket(prefix, "hot:1,cold:1")
			kit = m.saveKit()
		} else { // for the hot copy
			m.run("drive", "add", "disk-"+part, filepath.Join(m.data, "new-disk"))
		}
		compareTrees(t, source, mount, parts[:i])
		run(t, "cp", "-a", filepath.Join(source, part), mount)
		run(t, "find", filepath.Join(mount, part), "-depth", "!", "-type", "l", "-exec", "sync", "{}", "+")
		m.destroy()
	}

	reader := openPrefix(t, readerKey, prefix)
	if _, err := object.PutBytes(t.Context(), reader, "written", []byte("x"), object.Condition{}); !errors.Is(err, fsapi.Access) {
		t.Fatalf("a write with the read-only keys: %v", err)
	}
	run(t, "radosgw-admin", "key", "rm", "--uid=test", "--key-type=s3", "--access-key", accessKey) // the kit has this key
	out := t.TempDir()
	t.Log(newMachine(t).run("extract", kit, "--access-key", readerKey, "--secret-key-file", tempFile(t, secretKey), "-V", "main", "--to", out))
	compareTrees(t, source, out, parts)
}

// compareTrees compares the names, content, modes, owners and modification times in some subdirectories.
func compareTrees(t *testing.T, want, got string, dirs []string) {
	t.Helper()
	attributes := func(root string) []string {
		return slices.Sorted(strings.SplitSeq(run(t, "find", root, "-printf", `%P %M %U:%G %T@\n`), "\n"))
	}
	for _, dir := range dirs {
		want, got := filepath.Join(want, dir), filepath.Join(got, dir)
		run(t, "diff", "--recursive", "--brief", "--no-dereference", want, got)
		if diff := cmp.Diff(attributes(want), attributes(got)); diff != "" {
			t.Fatalf("%s differs from %s:\n%s", got, want, diff)
		}
	}
}
