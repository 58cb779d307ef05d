package daemon

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/test/harness"
)

// A sixth kit displaces the oldest. Its holder must learn of that even if no new kit is made.
func TestFailedKitNamesTheRevoked(t *testing.T) {
	t.Parallel()
	cfg, disk := config.Default(), filepath.Join(t.TempDir(), "disk")
	cfg.Data.Dir, cfg.Rest.Listen = t.TempDir(), "127.0.0.1:0"
	cfg.Drives = []config.Drive{{Name: "disk", Path: disk, Tier: "hot"}}
	r := serving(t, cfg)
	c := client.Dial("", "", cfg.Data.Dir)
	for range 5 {
		if _, err := client.Invoke(t.Context(), c, apiv1.CreateKit, api.Empty{}); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Rename(disk, disk+".away"); err != nil {
		t.Fatal(err)
	}
	if _, err := client.Invoke(t.Context(), c, apiv1.CreateKit, api.Empty{}); err == nil || !strings.Contains(err.Error(), "was revoked") {
		t.Errorf("got %v, want an error that names the revoked kit", err)
	}
	if err := os.Rename(disk+".away", disk); err != nil {
		t.Fatal(err)
	}
	harness.Until(t, "the drive is back, for a clean stop", func() bool {
		_, err := r.store.Drives.Capacity(t.Context(), r.store.Drives.ByName("disk"))
		return err == nil
	})
}
