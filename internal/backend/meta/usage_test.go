package meta

import (
	"cmp"
	"errors"
	"testing"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// The accountant alone, without inodes: directory 20 has a quota of 100 bytes, inside directory 10 with 150.
func TestAccountantEnforcesNestedQuotas(t *testing.T) {
	outer, inner := dirQuota{10, Quota{Bytes: 150}}, dirQuota{20, Quota{Bytes: 100}}
	chains := map[fsapi.Ino][]dirQuota{10: {outer}, 20: {inner, outer}}
	a := accountant{
		volume: &volumeRecord{}, grants: new(grantCounters), checkDiskSpace: func() error { return nil },
		quotaChain: func(dir fsapi.Ino) ([]dirQuota, error) { return chains[dir], nil },
	}
	fileIn := func(dir fsapi.Ino) *Inode { return &Inode{Attr: fsapi.Attr{Nlink: 1}, Parent: dir} }
	e := newFixture(t).e
	for i, c := range []struct {
		dir    fsapi.Ino
		bytes  int64
		skip   bool
		exempt *Inode
		want   error
	}{
		{dir: 20, bytes: 101, want: fsapi.Quota},
		{dir: 20, bytes: 60},
		{dir: 10, bytes: 90},
		{dir: 20, bytes: 1, want: fsapi.Quota}, // the outer quota is full
		{dir: 20, bytes: 41, exempt: fileIn(10), want: fsapi.Quota},
		{dir: 20, bytes: 40, exempt: fileIn(10)},
		{dir: 10, bytes: 1, skip: true},
		{dir: 10, bytes: 1, want: fsapi.Quota}, // exemptions end with their transaction
		{dir: 20, bytes: -100},
		{dir: 20, bytes: 59},
	} {
		_, err := e.Update(t.Context(), kv.UpdateOptions{}, func(w kv.Tx) error {
			a.begin(7, peekReader{w}, w)
			a.skipQuotas, a.exempt = a.skipQuotas || c.skip, cmp.Or(c.exempt, a.exempt)
			return errors.Join(a.checkGrowthQuota(fileIn(c.dir), c.bytes), a.chargeDir(c.dir, c.bytes, 0))
		})
		if !errors.Is(err, c.want) {
			t.Errorf("step %d: got %v, want %v", i, err, c.want)
		}
	}
}
