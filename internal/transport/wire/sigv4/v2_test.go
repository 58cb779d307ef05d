package sigv4

import (
	"errors"
	"strings"
	"testing"
	"time"
)

// The example is that of "Query string request authentication alternative" in the Amazon S3
// documentation.
func TestOldURL(t *testing.T) {
	const url = "http://johnsmith.s3.amazonaws.com/photos/puppy.jpg?AWSAccessKeyId=AKIAIOSFODNN7EXAMPLE&Signature=NpgCjnDzrM%2BWFzoENXmpNDUsSn8%3D&Expires=1175139620"
	for _, c := range []struct {
		name, method, url, header string
		late                      time.Duration
		code                      string
	}{
		{"as signed", "GET", url, "", 0, ""},
		{"too late", "GET", url, "", time.Second, "AccessDenied"},
		{"another method", "PUT", url, "", 0, "SignatureDoesNotMatch"},
		{"another key", "GET", strings.Replace(url, "puppy", "kitten", 1), "", 0, "SignatureDoesNotMatch"},
		{"another version", "GET", url + "&versionId=1", "", 0, "SignatureDoesNotMatch"},
		{"another operation", "GET", url + "&legal-hold", "", 0, "AccessDenied"},
		{"another header", "GET", url, "X-Amz-Acl", 0, "SignatureDoesNotMatch"},
	} {
		r := request(t, c.method, c.url, nil)
		if c.header != "" {
			r.Header.Set(c.header, "x")
		}
		s, err := Parse(r)
		if err != nil {
			t.Fatal(err)
		}
		s.Bucket = "johnsmith"
		err = s.Verify(r, exampleSecret, time.Unix(1175139620, 0).Add(c.late))
		var e *Error
		if errors.As(err, &e); c.code == "" && err != nil || c.code != "" && (e == nil || e.Code != c.code) {
			t.Errorf("%s: %v, want %q", c.name, err, c.code)
		}
	}
}
