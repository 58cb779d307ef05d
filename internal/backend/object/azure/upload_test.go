package azure

import (
	"crypto/md5"
	"encoding/base64"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"

	"github.com/strakefs/strake/internal/backend/object/provider"
)

func TestUploadsCarryChecksum(t *testing.T) {
	const text = "a segment"
	sum := md5.Sum([]byte(text))
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if got := r.Header.Get("Content-MD5"); got != base64.StdEncoding.EncodeToString(sum[:]) || string(body) != text {
			t.Errorf("%s: body %q with Content-MD5 %q", r.URL, body, got)
		}
		w.WriteHeader(http.StatusCreated)
	}))
	defer srv.Close()
	client, err := container.NewClientWithNoCredential(srv.URL+"/container", nil)
	if err != nil {
		t.Fatal(err)
	}
	b := &bucket{client: client}
	body := func() *io.SectionReader { return io.NewSectionReader(strings.NewReader(text), 0, int64(len(text))) }
	if _, err := b.Put(t.Context(), "blob", body(), provider.PutOptions{}); err != nil {
		t.Error(err)
	}
	if err := (&upload{b: b, key: "blocks"}).Part(t.Context(), 0, body()); err != nil {
		t.Error(err)
	}
}
