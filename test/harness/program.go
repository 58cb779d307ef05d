package harness

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Program returns the path of the strake program: $STRAKE_BIN, or one built from this tree and removed when the test
// ends. For the build tag wrongclock the variable is $STRAKE_BIN_WRONGCLOCK, and likewise for others.
func Program(t testing.TB, tags ...string) string {
	t.Helper()
	variable := strings.ToUpper(strings.Join(append([]string{"STRAKE_BIN"}, tags...), "_"))
	if bin := os.Getenv(variable); bin != "" {
		// The go command notes the files that a test looks at, so a new program voids a cached result.
		if _, err := os.Stat(bin); err != nil {
			t.Fatal(err)
		}
		return bin
	}
	bin := filepath.Join(t.TempDir(), "strake")
	build := exec.Command("go", "build", "-ldflags=-s", "-tags", strings.Join(tags, ","), "-o", bin, "github.com/strakefs/strake/cmd/strake")
	build.Env = append(os.Environ(), "CGO_ENABLED=0") // as it is released: other machines of tests run it, too
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	return bin
}
