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

// A sixth kit displaces the oldest only after a question or with a warning, and only once it has been made.
func TestSixthKit(t *testing.T) {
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
	kits := func() []api.KitInfo {
		list, err := client.Invoke(t.Context(), c, apiv1.ListKits, api.Empty{})
		if err != nil || len(list.Kits) != 5 {
			t.Fatalf("the kits are %+v, %v", list.Kits, err)
		}
		return list.Kits
	}
	oldest := kits()[0].ID
	if _, err := client.Invoke(client.AskFirst(t.Context()), c, apiv1.CreateKit, api.Empty{}); !client.NeedsConsent(err) {
		t.Errorf("got %v, want a question", err)
	}
	k, err := client.Invoke(t.Context(), c, apiv1.CreateKit, api.Empty{})
	if err != nil || !strings.Contains(k.Warning, oldest) || kits()[0].ID == oldest {
		t.Fatalf("got the warning %q, %v; want kit %s named and revoked", k.Warning, err, oldest)
	}
	oldest = kits()[0].ID
	if err := os.Rename(disk, disk+".away"); err != nil {
		t.Fatal(err)
	}
	if _, err := client.Invoke(t.Context(), c, apiv1.CreateKit, api.Empty{}); err == nil || kits()[0].ID != oldest {
		t.Errorf("got %v, want an error that leaves kit %s valid", err, oldest)
	}
	if err := os.Rename(disk+".away", disk); err != nil {
		t.Fatal(err)
	}
	harness.Until(t, "the drive is back, for a clean stop", func() bool {
		_, err := r.store.Drives.Capacity(t.Context(), r.store.Drives.ByName("disk"))
		return err == nil
	})
}
