package s3

import (
	"net/http"
	"testing"

	"github.com/strakefs/strake/internal/vfs"
)

func TestLostSessionIsUnavailable(t *testing.T) {
	if status := statusOf(toAPIError(vfs.ErrSessionEnded).Code); status != http.StatusServiceUnavailable {
		t.Errorf("status %d", status)
	}
}
