package agent

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/chunkid"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

// The log has the keyring of a lost cluster, with its password and without a later data key. A new term
// takes the good copy from the file or, if an earlier release has overwritten that, from a drive.
func TestStaleLoggedKeyringIsRepaired(t *testing.T) {
	for _, source := range []string{"file", "drive"} {
		t.Run(source, func(t *testing.T) {
			check := func(errs ...error) {
				t.Helper()
				if err := errors.Join(errs...); err != nil {
					t.Fatal(err)
				}
			}
			ctx, cfg, disk := t.Context(), config.Default(), t.TempDir()
			cfg.Data.Dir = t.TempDir()
			n := datadir.New(cfg, slog.New(slog.DiscardHandler))
			e, err := mem.Open(mem.Options{})
			check(err)
			defer func() { check(e.Close()) }()
			cheap := keyring.Params{Passes: 1, MemoryKiB: 8, Lanes: 1}
			keys, err := keyring.CreateInFormat(t.Context(), n.FS, n.Dir.Keyring(), keyring.Format15, keyring.Password([]byte("old"), cheap))
			check(err)
			check(keys.AddVolume(1, fsapi.CipherAES256GCM, chunkid.BLAKE3))
			stale := keys.Bytes()
			logged, err := openLoggedKeyring(ctx, &n, e, "n1")
			check(err)

			_, err = keys.NewVersion(1)
			check(err, keys.ChangePassword([]byte("old"), []byte("new"), cheap), os.WriteFile(n.Dir.Password(), []byte("new"), 0o600))
			if source == "drive" {
				check(
					dir.Init(n.FS, disk, dir.Identity{ID: 1}),
					os.MkdirAll(filepath.Join(disk, "meta"), 0o700),
					os.WriteFile(filepath.Join(disk, "meta", "keyring"), keys.Bytes(), 0o600),
					logged.records.PutDrive(ctx, meta.DriveRecord{ID: 1, Name: "main", Kind: drives.KindNode, Where: "n1:" + disk, Tier: "hot"}),
					osfs.ReplaceFile(n.FS, n.Dir.Keyring(), stale, 0o600),
				)
			}

			logged, err = openLoggedKeyring(ctx, &n, e, "n1")
			check(err)
			repaired, err := n.Unlock(ctx)
			check(err)
			inLog, err := logged.load(ctx)
			check(err)
			if !bytes.Equal(repaired.Bytes(), keys.Bytes()) || !bytes.Equal(inLog, keys.Bytes()) {
				t.Error("the file and the log do not both have the newer keyring")
			}
		})
	}
}
