package main

import (
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
)

// Only the leader counts segments, so another node must not show its drives as empty (D16).
func TestFollowerShowsNoSegmentCount(t *testing.T) {
	var out strings.Builder
	printLending(&out, &api.Status{StorageNode: &api.Lending{}, Drives: []api.Drive{{Name: "disk1", AvailBytes: 1, TotalBytes: 2}}})
	if text := out.String(); !strings.Contains(text, "disk1") || strings.Contains(text, "0 B") {
		t.Error(text)
	}
}
