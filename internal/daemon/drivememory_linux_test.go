package daemon

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/backend/drive/device"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/ops/admin"
	"github.com/strakefs/strake/test/harness"
)

func TestNewDriveInMemoryIsNoted(t *testing.T) {
	t.Parallel()
	if device.FileSystemAt("/dev/shm").Type != "tmpfs" {
		harness.Missing(t, "a tmpfs at /dev/shm")
	}
	memory, err := os.MkdirTemp("/dev/shm", "strake-test") // it must be on tmpfs
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(memory) })
	r := openThreeDrives(t, t.TempDir())
	door := rest.New(rest.Options{Endpoints: r.admin.Endpoints(admin.Doors{}), Log: r.store.Log}).Handler(true)
	for path, name := range map[string]string{"/v1/admin/drives": "d", "/v1/admin/drives/replace": "a"} {
		body, err := json.Marshal(map[string]any{"name": name, "path": filepath.Join(memory, name), "reserve": 1})
		r.must(err)
		answer := httptest.NewRecorder()
		door.ServeHTTP(answer, httptest.NewRequestWithContext(t.Context(), http.MethodPost, path, strings.NewReader(string(body))))
		if text := answer.Body.String(); answer.Code != http.StatusOK || !strings.Contains(text, "in memory (tmpfs)") || !strings.Contains(text, "lost at a reboot") {
			t.Errorf("%s: %d %s", path, answer.Code, text)
		}
	}
}
