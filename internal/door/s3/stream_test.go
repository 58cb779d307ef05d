package s3

import (
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"
)

// Uploads that are hashed together each get their own MD5, and are refused for a wrong one.
func TestLargeUploadsTogether(t *testing.T) {
	r := newRig(t)
	r.openBox()
	for i, size := range []int{maxSmallPutBytes + 1, 2 * maxSmallPutBytes, 3*maxSmallPutBytes - 63, 2*maxSmallPutBytes + 70_000, (maxUnhashedBytes/maxSmallPutBytes + 2) * maxSmallPutBytes} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			t.Parallel()
			data := make([]byte, size)
			rand.NewChaCha8([32]byte{byte(i)}).Read(data)
			key, sum := fmt.Sprint("f", i), md5.Sum(data)
			if resp, answer := r.do("PUT", "/box/"+key, string(data)); resp.Header.Get("ETag") != fmt.Sprintf(`"%x"`, sum) {
				t.Errorf("ETag %s, want %x: %s", resp.Header.Get("ETag"), sum, answer)
			}
			header := []string{"Content-MD5", base64.StdEncoding.EncodeToString(sum[:])}
			if resp, answer := r.do("PUT", "/box/"+key, string(data), header...); resp.StatusCode != http.StatusOK {
				t.Errorf("with its Content-MD5: %s", answer)
			}
			if _, answer := r.do("PUT", "/box/"+key, string(data[1:])+"x", header...); !strings.Contains(answer, "BadDigest") {
				t.Errorf("with the Content-MD5 of other bytes: %q", answer)
			}
			if r.get(key) != string(data) {
				t.Error("the object has other bytes")
			}
		})
	}
}
