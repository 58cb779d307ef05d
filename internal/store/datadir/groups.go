package datadir

import (
	"errors"
	"os"
	"slices"
	"strconv"
	"syscall"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// GroupNumbers returns the further metadata groups that have a subdirectory in dir, in order. A missing dir has none;
// any other failure is fsapi.IO.
func GroupNumbers(dir string) (numbers []uint32, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR) {
		return nil, fsapi.Wrap(fsapi.IO, err, "list the metadata groups")
	}
	for _, e := range entries {
		if n, err := strconv.ParseUint(e.Name(), 10, 32); err == nil && n > 0 {
			numbers = append(numbers, uint32(n))
		}
	}
	slices.Sort(numbers)
	return numbers, nil
}
