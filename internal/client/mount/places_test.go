package mount

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/mountinfo"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func diskDir(t *testing.T) string {
	dir := mountinfo.Resolve(nil, t.TempDir())
	if _, err := localDisk(dir, ""); err != nil {
		t.Skip(err)
	}
	return dir
}

func TestUnfitPlaces(t *testing.T) {
	dir := diskDir(t)
	must(t, os.Symlink("mnt/below", filepath.Join(dir, "link")))
	unfit := map[string]string{dir + "/mnt/data": "inside a Strake mount", dir + "/link/data": "inside a Strake mount"}
	if mountinfo.Holder(mountinfo.Table("self"), "/dev/shm").Type == "tmpfs" {
		unfit["/dev/shm/none"] = "in memory"
	}
	for data, want := range unfit {
		if _, err := localDisk(data, dir+"/mnt"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", data, err, want)
		}
	}
}

func TestChosenSpoolIsFoundWithoutTheOption(t *testing.T) {
	dir := diskDir(t)
	places, rec := InData(dir+"/data"), record{Dir: dir + "/mnt"}
	owner, err := places.newSpool(dir+"/chosen", &rec)
	must(t, err)
	found := places.spools()
	if len(found) != 1 || !within(string(found[0]), dir+"/chosen") || !within(rec.KeyFile, dir+"/data") || found[0].isOrphan() {
		t.Fatalf("found %q, with the key %q", found, rec.KeyFile)
	}
	must(t, owner.Close())
	if !found[0].isOrphan() {
		t.Error("the spool still has an owner")
	}
	found[0].removeIfEmpty(&rec)
	for _, place := range []string{"chosen", "data/spool"} {
		if left, _ := os.ReadDir(filepath.Join(dir, place)); len(left) > 0 {
			t.Errorf("%s has %v", place, left)
		}
	}
}

func TestSpoolOption(t *testing.T) {
	if value, rest, err := cutSpoolOption("ro,spool=/a/,noexec"); value != "/a" || rest != "ro,noexec" || err != nil {
		t.Errorf("got %q, %q, %v", value, rest, err)
	}
	for _, bad := range []string{"spool", "spool=", "spool=relative"} {
		if _, _, err := cutSpoolOption(bad); err == nil {
			t.Errorf("%s is accepted", bad)
		}
	}
}
