package backup

import (
	"archive/tar"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"

	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/core/age"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
)

func TestReceiveKeepsTheBackupOfAnotherStore(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "group")
	receive := func(store byte) error {
		_, err := Receive(dir, &config.Backup{}, age.Reading{}, func(_ apiv1.ArchiveRequest, w io.Writer) error {
			archive := tar.NewWriter(w)
			defer archive.Close()
			return archive.AddFS(fstest.MapFS{
				".strake/owner": {Data: identity.AppendOwner(nil, identity.Owner{Store: identity.StoreID{store}})},
				"meta/keyring":  {Data: []byte{store}},
			})
		})
		return err
	}
	for range 2 {
		if err := receive('a'); err != nil {
			t.Fatal(err)
		}
	}
	if err := receive('b'); !errors.Is(err, fsapi.CodeOtherStore) {
		t.Errorf("the backup of another store: %v", err)
	}
	if keys, err := os.ReadFile(filepath.Join(dir, "meta/keyring")); string(keys) != "a" {
		t.Errorf("the keyring is %q, %v", keys, err)
	}
}
