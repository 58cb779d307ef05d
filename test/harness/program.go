package harness

import (
	"fmt"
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
	if bin, err := prebuilt(tags); err != nil {
		t.Fatal(err)
	} else if bin != "" {
		return bin
	}
	bin, err := ProgramIn(t.TempDir(), tags...)
	if err != nil {
		t.Fatal(err)
	}
	return bin
}

// Shipped is Program for a test that needs the program as users get it. CI sets $STRAKE_BIN to one with the build tag
// light (see internal/daemon/light.go), and $STRAKE_BIN_SHIPPED to the real one.
func Shipped(t testing.TB) string {
	t.Helper()
	if bin := os.Getenv("STRAKE_BIN_SHIPPED"); bin != "" {
		return bin
	}
	return Program(t)
}

// ProgramIn is Program for a TestMain. If it has to build the program, it does so in dir.
func ProgramIn(dir string, tags ...string) (string, error) {
	if bin, err := prebuilt(tags); bin != "" {
		return bin, err
	}
	bin := filepath.Join(dir, "strake")
	build := exec.Command("go", "build", "-ldflags=-s", "-tags", strings.Join(tags, ","), "-o", bin, "github.com/strakefs/strake/cmd/strake")
	build.Env = append(os.Environ(), "CGO_ENABLED=0") // as it is released: other machines of tests run it, too
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("go build: %w\n%s", err, out)
	}
	return bin, nil
}

// prebuilt returns the program that the environment names, or "".
func prebuilt(tags []string) (bin string, err error) {
	if bin = os.Getenv(strings.ToUpper(strings.Join(append([]string{"STRAKE_BIN"}, tags...), "_"))); bin != "" {
		// The go command notes the files that a test looks at, so a new program voids a cached result.
		_, err = os.Stat(bin)
	}
	return bin, err
}
