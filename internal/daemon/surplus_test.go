package daemon

import (
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
)

func TestSurplusConfirmationNamesAnUnreachableGroup(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	f.must(os.MkdirAll(f.s.store.Dir.Group(1).Path, 0o700))
	status, text := f.ask("", http.MethodPost, f.s.restURL()+"/v1/admin/gc", `{"surplus": true}`,
		"Authorization: Bearer "+f.boss, api.ConfirmHeader+": "+api.ConfirmAsk)
	if status != http.StatusConflict || !strings.Contains(text, "cannot be listed") || !strings.Contains(text, "group 1") {
		t.Errorf("got %d %s, want a question about group 1", status, text)
	}
}
