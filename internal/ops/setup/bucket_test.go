package setup

import (
	"slices"
	"testing"

	"github.com/strakefs/strake/internal/backend/object/url"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Forms become URLs without any request. want is the URL, or the field at fault.
func TestBucketForms(t *testing.T) {
	all := services()
	for _, c := range []struct {
		form api.SetupBucket
		want string
	}{
		{api.SetupBucket{Provider: "aws", Region: " eu-central-1 "}, "s3://family/strake?region=eu-central-1"},
		{api.SetupBucket{Provider: "b2", Region: "https://s3.eu-central-003.backblazeb2.com/"}, "s3://family/strake?endpoint=https://s3.eu-central-003.backblazeb2.com&region=eu-central-003"},
		{api.SetupBucket{Provider: "r2", Account: "https://0a1b.r2.cloudflarestorage.com/family"}, "s3://family/strake?endpoint=https://0a1b.r2.cloudflarestorage.com&region=auto"},
		{api.SetupBucket{Provider: "wasabi", Region: "eu-west-1", Prefix: "/a/b/"}, "s3://family/a/b?endpoint=https://s3.eu-west-1.wasabisys.com&region=eu-west-1"},
		{api.SetupBucket{Provider: "hetzner", Region: "fsn1"}, "s3://family/strake?endpoint=https://fsn1.your-objectstorage.com&region=fsn1"},
		{api.SetupBucket{Provider: "gcs"}, "s3://family/strake?endpoint=https://storage.googleapis.com&region=auto"},
		{api.SetupBucket{Provider: "azure", Account: "ours"}, "az://family/strake?account=ours"},
		{api.SetupBucket{Provider: "s3", Endpoint: "s3.example:9000/"}, "s3://family/strake?endpoint=https://s3.example:9000&path-style=true"},
		{api.SetupBucket{Provider: "s3", Endpoint: "https://id:secret@s3.example"}, "endpoint"},
		{api.SetupBucket{Provider: "s3"}, "endpoint"},
		{api.SetupBucket{Provider: "aws", Region: "eu", Endpoint: "s3.example"}, "endpoint"},
		{api.SetupBucket{Provider: "wasabi", Region: "s3.example/#"}, "region"},
		{api.SetupBucket{Provider: "gcs", Prefix: "a/../b"}, "prefix"},
	} {
		s := all[slices.IndexFunc(all, func(s service) bool { return s.ID == c.form.Provider })]
		c.form.Bucket, c.form.SecretKey = "family", "secret"
		if s.has("access_key") {
			c.form.AccessKey = "id"
		}
		where, _, err := s.locate(c.form)
		if got := where + fsapi.FieldOf(err); got != c.want {
			t.Errorf("%s: %q, %v; want %q", s.ID, got, err, c.want)
		}
		if err != nil {
			continue
		}
		if found, known := serviceOf(where); url.All().Check(where) != nil || known != (s.ID != "s3") || known && found.ID != s.ID {
			t.Errorf("%s is taken for a bucket of %q, %v", where, found.ID, url.All().Check(where))
		}
	}
}
