package member

import (
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// ReadJSON decodes one of a node's small files into v. It returns fsapi.NotExist for a missing file, fsapi.Corrupt
// for a malformed one, and fsapi.IO if the read fails.
func ReadJSON(fsys osfs.FS, path string, v any) error {
	f, err := fsys.OpenFile(path, os.O_RDONLY, 0)
	if errors.Is(err, os.ErrNotExist) {
		return fsapi.Errorf(fsapi.NotExist, "there is no %s", path)
	}
	var text []byte
	if err == nil {
		defer f.Close()
		text, err = io.ReadAll(io.LimitReader(f, 1<<20))
	}
	if err != nil {
		return fsapi.Wrap(fsapi.IO, err, "read "+path)
	}
	return fsapi.Wrap(fsapi.Corrupt, json.Unmarshal(text, v), "read "+path)
}

// WriteJSON encodes v as JSON and calls WriteFile.
func WriteJSON(fsys osfs.FS, path string, v any) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return WriteFile(fsys, path, text)
}

// WriteFile durably replaces a file with mode 0600, and creates its directory if needed. Its errors are fsapi.IO.
func WriteFile(fsys osfs.FS, path string, data []byte) error {
	err := osfs.MkdirSynced(fsys, filepath.Dir(path), 0o700)
	if err == nil {
		err = osfs.ReplaceFile(fsys, path, data, 0o600)
	}
	return fsapi.Wrap(fsapi.IO, err, "write "+path)
}
