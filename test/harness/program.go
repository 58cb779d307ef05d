package harness

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Program returns the path of the strake program: $STRAKE_BIN, or one built from
// this tree and removed when the test ends. One with build tags is always built.
func Program(t testing.TB, tags ...string) string {
	t.Helper()
	if bin := os.Getenv("STRAKE_BIN"); bin != "" && len(tags) == 0 {
		// The go command notes the files that a test looks at, so a new program voids a cached result.
		if _, err := os.Stat(bin); err != nil {
			t.Fatal(err)
		}
		return bin
	}
	bin := filepath.Join(t.TempDir(), "strake")
	build := exec.Command("go", "build", "-ldflags=-w", "-tags", strings.Join(tags, ","), "-o", bin, "github.com/strakefs/strake/cmd/strake")
	build.Env = append(os.Environ(), "CGO_ENABLED=0") // as it is released: other machines of tests run it, too
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	return bin
}
