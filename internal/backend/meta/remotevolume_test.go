package meta

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// TestVolumeOfAnotherStore: its name is taken here as that of any volume, and its number never comes again.
func TestVolumeOfAnotherStore(t *testing.T) {
	f, ctx := newFixture(t), context.Background()
	record := func(id fsapi.VolumeID) (string, []byte, error) {
		return fmt.Sprint("away/", id), []byte("first"), nil
	}
	id, err := f.s.AddRemoteVolume(ctx, "far", record)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.s.CreateVolume(ctx, Volume{Name: "far"}); !errors.Is(err, fsapi.Exist) {
		t.Errorf("a volume here of the same name: %v", err)
	}
	if _, err := f.s.AddRemoteVolume(ctx, "far", record); !errors.Is(err, fsapi.Exist) {
		t.Errorf("a second one there of the same name: %v", err)
	}
	near, err := f.s.CreateVolume(ctx, Volume{Name: "near"})
	if err != nil || near.ID <= id {
		t.Fatalf("volume %d after %d, %v", near.ID, id, err)
	}
	setting := fmt.Sprint("away/", id)
	if err := f.s.RenameRemoteVolume(ctx, id, "far", "near", setting, nil); !errors.Is(err, fsapi.Exist) {
		t.Errorf("renamed to a name that is taken: %v", err)
	}
	if err := f.s.RenameRemoteVolume(ctx, id, "far", "farther", setting, []byte("second")); err != nil {
		t.Fatal(err)
	}
	if v, err := f.s.Setting(ctx, setting); err != nil || string(v) != "second" {
		t.Errorf("the setting is %q, %v", v, err)
	}
	if list, err := f.s.Volumes(ctx); err != nil || len(list) != 2 {
		t.Errorf("the volumes of this store are %v, %v", list, err)
	}
	if err := f.s.RemoveRemoteVolume(ctx, "farther", setting); err != nil {
		t.Fatal(err)
	}
	if _, err := f.s.Setting(ctx, setting); !errors.Is(err, fsapi.NotExist) {
		t.Errorf("the setting after the name was given back: %v", err)
	}
	for _, name := range []string{"far", "farther"} {
		if v, err := f.s.CreateVolume(ctx, Volume{Name: name}); err != nil || v.ID <= near.ID {
			t.Errorf("volume %d has the name %s again, %v", v.ID, name, err)
		}
	}
}
