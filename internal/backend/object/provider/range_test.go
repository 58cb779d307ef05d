package provider_test

import (
	"io"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// TestRanged takes the right part of what a server sent, or none.
func TestRanged(t *testing.T) {
	for name, c := range map[string]struct {
		status int
		header string
		length int64
		body   string
		want   string // "": refused
	}{
		"the part":            {206, "bytes 3-5/10", 3, "345", "345"},
		"all of it":           {200, "", 10, "0123456789", "3456789"},
		"all, ended early":    {200, "", 10, "01", ""},
		"another part":        {206, "bytes 0-2/10", 3, "012", ""},
		"a part unnamed":      {206, "", 3, "345", ""},
		"of unknown size":     {206, "bytes 3-5/*", 3, "345", ""},
		"all, of no size":     {200, "", -1, "0123456789", ""},
		"nothing, at the end": {206, "bytes 3-3/3", 0, "", "-"},
		"beyond the end":      {206, "bytes 3-5/2", 3, "345", ""},
	} {
		body, size, err := provider.RangeBody(provider.RangeResponse{Status: c.status, ContentRange: c.header, Length: c.length, Body: io.NopCloser(strings.NewReader(c.body))}, 3)
		if c.want == "" {
			if fsapi.KindOf(err) != fsapi.IO {
				t.Errorf("%s: %v", name, err)
			}
			continue
		}
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		want, whole := c.want, int64(10)
		if want == "-" {
			want, whole = "", 3
		}
		if got, _ := io.ReadAll(body); string(got) != want || size != whole {
			t.Errorf("%s: %q of %d", name, got, size)
		}
	}
}
