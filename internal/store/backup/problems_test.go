package backup

import (
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A bucket that refuses its key stays online, so this problem is the only one that can name the remedy.
func TestRefusedKeyAdvice(t *testing.T) {
	for kind, refusesKey := range map[fsapi.Kind]bool{fsapi.Unauthorized: true, fsapi.Access: true, fsapi.IO: false} {
		list := new(Manager).Problems(checkpoint.Status{Drives: []checkpoint.DriveStatus{{Name: "cloud", Err: fsapi.Errorf(kind, "refused")}}})
		if len(list) != 1 || strings.Contains(list[0].Todo, "strake drive set cloud --access-key ID") != refusesKey {
			t.Errorf("%v: %+v", kind, list)
		}
	}
}

// That drives are full is said once of each, with what to do, and not again of all.
func TestFullDrivesLackMetadata(t *testing.T) {
	full := fsapi.Errorf(fsapi.NoSpace, "drive a: create meta/b/0: 415 bytes wanted, 0 left above the reserve of 16777216")
	st := checkpoint.Status{Err: full, Drives: []checkpoint.DriveStatus{{Name: "a", Err: full}, {Name: "b", Err: full}}}
	list := new(Manager).Problems(st)
	if len(list) != 2 || !EachBehind(st) {
		t.Fatalf("%+v, of each: %v", list, EachBehind(st))
	}
	for _, p := range list {
		if strings.Contains(p.Text, "meta/b") || !strings.Contains(p.Text, "it is full") || p.Todo == "" {
			t.Errorf("%+v", p)
		}
	}
	st.Drives[1].Err = fsapi.Errorf(fsapi.NoDevice, "drive b is away")
	if EachBehind(st) || EachBehind(checkpoint.Status{Err: full}) {
		t.Error("nobody is told why the metadata is not copied")
	}
}

func TestSlowDriveIsReported(t *testing.T) {
	list := new(Manager).Problems(checkpoint.Status{Drives: []checkpoint.DriveStatus{{Name: "disk"}, {Name: "cloud", Lag: 95 * time.Second}}})
	if len(list) != 1 || list[0].Subject != "cloud" || !strings.Contains(list[0].Text, "1m35s behind") {
		t.Errorf("%+v", list)
	}
}

// The default limit holds two generations of any metadata, and status names the limit that cuts the history.
func TestHistoryLimit(t *testing.T) {
	c := config.Default().Backup
	if n := minHistoryCheckpoints(&c); n < 4 {
		t.Errorf("the default keeps %d full copies", n)
	}
	if c.KeepBytes = 1 << 30; minHistoryCheckpoints(&c) != 0 {
		t.Error("the owner's limit grows")
	}
	for want, d := range map[string]checkpoint.DriveStatus{
		"":                 {HistoryLimit: 100},
		api.CutByKeepBytes: {HistoryLimit: 100, HistoryCut: true},
		api.CutBySpace:     {HistoryLimit: 60, HistoryCut: true},
	} {
		if got := History(&checkpoint.Status{MaxHistoryBytes: 100}, &d).CutBy; got != want {
			t.Errorf("%+v is cut by %q, want %q", d, got, want)
		}
	}
}
