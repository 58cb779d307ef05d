package billing

import (
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
)

func TestFreeDownloads(t *testing.T) {
	const r2, own = "s3://b?endpoint=https://a.r2.cloudflarestorage.com", "s3://b?endpoint=https://s3.example"
	for _, c := range []struct {
		bucket string
		prices []config.Price
		free   bool
	}{
		{r2, nil, true},
		{r2, []config.Price{{For: "cloud", Download: -1}}, true},
		{r2, []config.Price{{For: "cloud", Download: 5}}, false},
		{r2 + "&class=STANDARD_IA", nil, false},
		{"s3://b?endpoint=https://s3.us-west-004.backblazeb2.com", nil, true},
		{"s3://b", nil, false},
		{own, nil, false},
		{own, []config.Price{{For: "cloud", Download: -1}}, false},
		{own, []config.Price{{For: "cloud", Download: 0}}, true},
	} {
		if got := FreeDownloads(&api.BucketUse{Bucket: c.bucket, Drives: []string{"cloud"}}, c.prices); got != c.free {
			t.Errorf("%+v: %v", c, got)
		}
	}
}
