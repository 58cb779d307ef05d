package keyring

import (
	"errors"
	"runtime"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

// A KeyCache saves the derivation, which shows in the memory that an open allocates, but never the password.
func TestKeyCache(t *testing.T) {
	fsys, cost := osfstest.NewMem(osfstest.MemOptions{}), Params{Passes: 1, MemoryKiB: 4 << 10, Lanes: 1}
	for _, path := range []string{"/first", "/second"} {
		if _, err := Create(fsys, path, []byte("right"), cost); err != nil {
			t.Fatal(err)
		}
	}
	var cache KeyCache
	for _, c := range []struct {
		name, keyring, password string
		derives                 bool
		err                     error
	}{
		{"first open", "/first", "right", true, nil},
		{"second open", "/first", "right", false, nil},
		{"third open", "/first", "right", false, nil},
		{"other salt", "/second", "right", true, nil},
		{"changed password file", "/second", "wrong", true, fsapi.Unauthorized},
		{"after a wrong password", "/second", "right", false, nil},
	} {
		if err := osfs.ReplaceFile(fsys, "/password", []byte(c.password), 0o600); err != nil {
			t.Fatal(err)
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := OpenWith(t.Context(), fsys, c.keyring, PasswordFile(fsys, "/password", &cache))
		runtime.ReadMemStats(&after)
		if derives := after.TotalAlloc-before.TotalAlloc >= uint64(cost.MemoryKiB)<<10; derives != c.derives || !errors.Is(err, c.err) {
			t.Errorf("%s: derives a key: %t, error: %v; want %t, %v", c.name, derives, err, c.derives, c.err)
		}
	}
}
