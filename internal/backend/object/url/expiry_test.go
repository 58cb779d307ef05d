package url_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/backend/object/url"
)

func TestExpiry(t *testing.T) {
	const on, days = "<Status>Enabled</Status>", "<Expiration><Days>3</Days></Expiration>"
	class := func(name string) string {
		return on + "<Transition><Days>3</Days><StorageClass>" + name + "</StorageClass></Transition>"
	}
	for _, c := range []struct {
		scheme, rule string
		want         object.Expiry
	}{
		{"s3", on + days, object.Deletes},
		{"s3", on + "<Expiration><Date>2030-01-01T00:00:00Z</Date></Expiration>", object.Deletes},
		{"s3", on + days + "<Filter><Prefix>p/seg/</Prefix></Filter>", object.Deletes},
		{"s3", on + days + "<Filter><Prefix>photos/</Prefix></Filter>", object.NoExpiry},
		{"s3", on + days + "<Filter><Tag><Key>k</Key><Value>v</Value></Tag></Filter>", object.NoExpiry},
		{"s3", "<Status>Disabled</Status>" + days, object.NoExpiry},
		{"s3", on + "<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>", object.NoExpiry},
		{"s3", class("DEEP_ARCHIVE"), object.Archives},
		{"s3", class("GLACIER_IR"), object.NoExpiry},
		{"gs", `"age":30`, object.Deletes},
		{"gs", `"age":30,"isLive":false`, object.NoExpiry},
		{"gs", `"age":30,"matchesPrefix":["photos/"]`, object.NoExpiry},
		{"gs", `"daysSinceNoncurrentTime":7`, object.NoExpiry},
		{"gs", `"numNewerVersions":2`, object.NoExpiry},
	} {
		answer, query := "<LifecycleConfiguration><Rule>"+c.rule+"</Rule></LifecycleConfiguration>", "&region=us-east-1&path-style=true"
		if c.scheme == "gs" {
			answer, query = `{"kind":"storage#bucket","lifecycle":{"rule":[{"action":{"type":"Delete"},"condition":{`+c.rule+`}}]}}`, ""
		}
		srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, answer) }))
		s, err := url.All().Open(t.Context(), c.scheme+"://bucket/p?endpoint="+srv.URL+query, url.Secrets{AccessKey: "key", SecretKey: "secret"}, provider.Options{})
		if err != nil {
			t.Fatal(err)
		}
		if got, err := s.(object.Expiring).Expiry(t.Context()); got != c.want || err != nil {
			t.Errorf("%+v: %v, %v", c, got, err)
		}
		s.Close()
		srv.Close()
	}
}
