package datadir

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/strakefs/strake/internal/core/config"
)

// A server whose bucket was emptied makes a new store. The cached keyring is then the last that opens the old one's drives.
func TestEmptyBucketKeepsCachedKeyring(t *testing.T) {
	cfg := config.Default()
	cfg.Data.Dir, cfg.Engine.Kind, cfg.Engine.URL = t.TempDir(), "bucket", "file://"+t.TempDir()
	n := New(cfg, slog.New(slog.DiscardHandler))
	defer n.CloseLayers()
	if err := os.WriteFile(n.Dir.Keyring(), []byte("keys"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := n.OpenSharedDir(t.Context(), OpenOrCreate); err != nil {
		t.Fatal(err)
	}
	kept, _ := filepath.Glob(n.Dir.Keyring() + "*")
	if len(kept) != 1 || kept[0] == n.Dir.Keyring() {
		t.Fatalf("the keyrings are %v", kept)
	}
	if data, err := os.ReadFile(kept[0]); string(data) != "keys" {
		t.Errorf("%s has %q: %v", kept[0], data, err)
	}
}
