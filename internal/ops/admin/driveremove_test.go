package admin

import (
	"testing"

	"github.com/strakefs/strake/internal/backend/blob/redundancy"
)

// Status does not wait for the first count of segments, and must not call a drive empty before it (D16).
func TestNoDriveNoteBeforeCount(t *testing.T) {
	if note, err := new(Drives).driveNote(t.Context(), 1, &redundancy.Summary{}); note != "" || err != nil {
		t.Errorf("got %q, %v", note, err)
	}
}
