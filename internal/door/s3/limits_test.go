package s3

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
)

// unsigned sends a body, and returns the answer and how much of the body was read.
func (r *rig) unsigned(method, path, kind, body string) (answer string, read int) {
	in := strings.NewReader(body)
	req, w := httptest.NewRequest(method, path, in), httptest.NewRecorder()
	req.Header.Set("Content-Type", kind)
	r.door.ServeHTTP(w, req)
	return w.Body.String(), len(body) - in.Len()
}

func TestBodiesOfStrangers(t *testing.T) {
	r := newRig(t)
	nested := "<Delete>" + strings.Repeat("<a>", 1<<20)
	if answer, read := r.unsigned(http.MethodPost, "/box?delete", "application/xml", nested); read != 0 || !strings.Contains(answer, "AccessDenied") {
		t.Errorf("a private bucket read %d bytes: %s", read, answer)
	}
	if answer, read := r.unsigned(http.MethodPut, "/box/k?tagging", "application/xml", nested); read != 0 || !strings.Contains(answer, "AccessDenied") {
		t.Errorf("a private bucket read %d bytes of tags: %s", read, answer)
	}
	form := "--b\r\nContent-Disposition: form-data; name=\"" + strings.Repeat("n", 4<<20) + "\"\r\n\r\nv\r\n--b--\r\n"
	if answer, read := r.unsigned(http.MethodPost, "/box", "multipart/form-data; boundary=b", form); read > maxFormHead || !strings.Contains(answer, "MaxPostPreDataLengthExceeded") {
		t.Errorf("%d bytes of a form were read: %s", read, answer)
	}

	_, err := r.PutBucketPolicy(t.Context(), &s3.PutBucketPolicyInput{Bucket: aws.String("box"), Policy: aws.String(
		`{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Principal":"*","Action":"s3:DeleteObject","Resource":"arn:aws:s3:::box/open/*"}]}`)})
	must(t, err)
	if answer, _ := r.unsigned(http.MethodPost, "/box?delete", "application/xml", nested); !strings.Contains(answer, "nested more than") {
		t.Errorf("nested XML: %s", answer)
	}
	r.put("open/a", "a")
	if answer, _ := r.unsigned(http.MethodPost, "/box?delete", "application/xml", "<Delete><Object><Key>open/a</Key></Object></Delete>"); !strings.Contains(answer, "<Deleted>") {
		t.Errorf("a deletion that the policy allows: %s", answer)
	}
}

func TestPagesAreSandboxed(t *testing.T) {
	r := newRig(t)
	for _, c := range []struct{ stored, asked, want string }{
		{"text/html", "", "sandbox"}, {"Image/SVG+XML", "", "sandbox"}, {"text/plain", "text/html", "sandbox"}, {"application/pdf", "", ""},
	} {
		_, err := r.PutObject(t.Context(), &s3.PutObjectInput{Bucket: aws.String("box"), Key: aws.String("k"), ContentType: &c.stored, Body: strings.NewReader("<script>")})
		must(t, err)
		in := &s3.GetObjectInput{Bucket: aws.String("box"), Key: aws.String("k")}
		if c.asked != "" {
			in.ResponseContentType = &c.asked
		}
		link, err := s3.NewPresignClient(r.Client).PresignGetObject(t.Context(), in)
		must(t, err)
		resp, err := http.Get(link.URL)
		must(t, err)
		_, err = io.Copy(io.Discard, resp.Body)
		must(t, errors.Join(err, resp.Body.Close()))
		if h := resp.Header; resp.StatusCode != http.StatusOK || h.Get("Content-Security-Policy") != c.want || h.Get("X-Content-Type-Options") != "nosniff" {
			t.Errorf("%+v: %s, %v", c, resp.Status, h)
		}
	}
}
