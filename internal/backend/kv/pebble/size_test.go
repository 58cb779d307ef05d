package pebble

import (
	"errors"
	"os"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// largeDisk has a TiB of free space.
type largeDisk struct{ vfs.FS }

func (largeDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{AvailBytes: 1 << 40, TotalBytes: 1 << 40}, nil
}

func TestMemTablesFollowTheDatabase(t *testing.T) {
	for tables, want := range map[int64]int64{0: smallMemTableBytes, 64 << 20: 16 << 20, 1 << 30: DefaultMemTableBytes} {
		o := Options{Dir: t.TempDir()}
		name := o.Dir + "/000001.sst"
		if err := errors.Join(os.WriteFile(name, nil, 0o600), os.Truncate(name, tables)); err != nil {
			t.Fatal(err)
		}
		if o.sizeForDisk(largeDisk{vfs.Default}); o.MemTableBytes != want {
			t.Errorf("%d bytes of tables: memtables of %d, want %d", tables, o.MemTableBytes, want)
		}
	}
}
