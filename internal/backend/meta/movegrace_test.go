package meta

import (
	"fmt"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

func TestMoveKeepsDroppedCopies(t *testing.T) {
	const day = 24 * time.Hour
	f := newFixture(t)
	f.s.grace = 7 * day
	safe := f.make(fsapi.RootIno, "safe", fsapi.TypeDirectory)
	f.change(safe, func(tx *Tx, in *Inode) error {
		return tx.SetPolicy(in, policy.Policy{Copies: []fsapi.CopySpec{{Tier: "hot", Replicas: 1}, {Tier: "cold", Replicas: 1}}})
	})
	var files []fsapi.Ino
	for i := range 4 {
		files = append(files, f.make(safe, fmt.Sprint(i), fsapi.TypeRegular))
		f.write(files[i], 0, 4096, 1)
	}
	move := func(name string, from, to fsapi.Ino, records int) (list []Grace) {
		t.Helper()
		if err := f.rename(from, name, to, name); err != nil {
			t.Fatal(err)
		}
		list, err := Graces{f.s}.List(t.Context())
		if err != nil || len(list) != records {
			t.Fatalf("after moving %s: %+v, %v; want %d records", name, list, err, records)
		}
		return list
	}
	move("0", safe, fsapi.RootIno, 0) // it has just been written
	f.clock.Advance(time.Hour)
	f.link(files[3], fsapi.RootIno, "link") // which drops nothing
	if g := move("1", safe, fsapi.RootIno, 1)[0]; g.Ino != files[1] || g.Held.String() != "cold:1" || g.Until.Sub(f.clock.Now()).Round(day) != 7*day {
		t.Errorf("the record is %+v", g)
	}
	move("1", fsapi.RootIno, safe, 0)

	f.clock.Advance(time.Hour)
	first := move("1", safe, fsapi.RootIno, 1)[0].Until
	f.clock.Advance(6 * day)
	second := move("2", safe, fsapi.RootIno, 2)[0].Until
	f.clock.Advance(6 * day)
	if third := move("3", safe, fsapi.RootIno, 3)[0].Until; second.Sub(first).Round(day) != 6*day || !third.Equal(second) {
		t.Errorf("the period ends at %v, %v and %v; want it prolonged once", first, second, third)
	}
}
