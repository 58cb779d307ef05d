//go:build !darwin

package mountinfo

import (
	"os"
	"path/filepath"
)

func read(pid string) ([]Mount, error) {
	b, err := os.ReadFile(filepath.Join("/proc", pid, "mountinfo"))
	if err != nil {
		return nil, err
	}
	return parse(string(b)), nil
}
