package sigv4

import (
	"bytes"
	"encoding/hex"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

// The examples are those of "Authenticating Requests (AWS Signature Version 4)" in the Amazon
// S3 API Reference.
const (
	exampleKey    = "AKIAIOSFODNN7EXAMPLE"
	exampleSecret = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"
)

func exampleTime() time.Time { return time.Date(2013, 5, 24, 0, 0, 0, 0, time.UTC) }

func request(t *testing.T, method, url string, body io.Reader, header ...string) *http.Request {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, url, body)
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	return r
}

func signed(headers, signature string) string {
	return Algorithm + " Credential=" + exampleKey + "/20130524/us-east-1/s3/aws4_request,SignedHeaders=" + headers + ",Signature=" + signature
}

func verify(t *testing.T, r *http.Request, now time.Time) (*Signature, error) {
	t.Helper()
	s, err := Parse(r)
	if err != nil || s == nil {
		t.Fatalf("%v, %v", s, err)
	}
	if s.AccessKey != exampleKey {
		t.Errorf("access key %s", s.AccessKey)
	}
	return s, s.Verify(r, exampleSecret, now)
}

func TestExamples(t *testing.T) {
	get := request(t, "GET", "https://examplebucket.s3.amazonaws.com/test.txt", nil,
		"Range", "bytes=0-9", "X-Amz-Date", "20130524T000000Z", "X-Amz-Content-Sha256", "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855",
		"Authorization", signed("host;range;x-amz-content-sha256;x-amz-date", "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41"))
	if _, err := verify(t, get, exampleTime()); err != nil {
		t.Errorf("header: %v", err)
	}
	url := "https://examplebucket.s3.amazonaws.com/test.txt?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=" + exampleKey +
		"%2F20130524%2Fus-east-1%2Fs3%2Faws4_request&X-Amz-Date=20130524T000000Z&X-Amz-Expires=86400&X-Amz-SignedHeaders=host&X-Amz-Signature=aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404"
	if _, err := verify(t, request(t, "GET", url, nil), exampleTime().Add(time.Hour)); err != nil {
		t.Errorf("URL: %v", err)
	}
	if _, err := verify(t, request(t, "GET", url, nil), exampleTime().Add(25*time.Hour)); err == nil {
		t.Error("a URL holds after its end")
	}
}

// example is the body of the example of signed chunks.
func example() string {
	return "10000;chunk-signature=ad80c730a21e5b8d04586a2213dd63b9a0e99e0e2307b0ade35a65485a288648\r\n" + strings.Repeat("a", 65536) +
		"\r\n400;chunk-signature=0055627c9e194cb4542bae2aa5492e3c1575bbb81b612b7d234b86a503ef5497\r\n" + strings.Repeat("a", 1024) +
		"\r\n0;chunk-signature=b6c6ea8a5354eaf15b3cb7646744f4275b71ea724fed81ceb9323e279d449df9\r\n\r\n"
}

func chunked(t *testing.T, body string) *Chunks {
	t.Helper()
	r := request(t, "PUT", "https://s3.amazonaws.com/examplebucket/chunkObject.txt", nil,
		"X-Amz-Date", "20130524T000000Z", "X-Amz-Storage-Class", "REDUCED_REDUNDANCY", "X-Amz-Content-Sha256", SignedChunks, "Content-Encoding", "aws-chunked",
		"X-Amz-Decoded-Content-Length", "66560", "Content-Length", "66824",
		"Authorization", signed("content-encoding;content-length;host;x-amz-content-sha256;x-amz-date;x-amz-decoded-content-length;x-amz-storage-class", "4f232c4386841ef735655705268965c44a0e4690baa4adea153f7db9fa80a0a9"))
	s, err := verify(t, r, exampleTime())
	if err != nil {
		t.Fatal(err)
	}
	return s.Body(strings.NewReader(body))
}

func TestChunks(t *testing.T) {
	b, err := io.ReadAll(chunked(t, example()))
	if err != nil || string(b) != strings.Repeat("a", 66560) {
		t.Errorf("%d bytes, %v", len(b), err)
	}
	for what, body := range map[string]string{
		"another byte":          strings.Replace(example(), "aaaa", "aaba", 1),
		"a chunk left out":      example()[:strings.Index(example(), "400;")] + example()[strings.Index(example(), "0;chunk-signature=b6"):],
		"cut short":             example()[:66000],
		"without its end":       example()[:strings.Index(example(), "0;chunk-signature=b6")],
		"no size":               "x" + example(),
		"a line too long":       strings.Repeat("1", 70000),
		"a trailer nobody said": example()[:len(example())-2] + "x-amz-meta-a:b\r\n\r\n",
	} {
		if b, err := io.ReadAll(chunked(t, body)); err == nil {
			t.Errorf("%s: %d bytes are taken", what, len(b))
		}
	}
}

// The example of "Signature calculations for the authorization header: including trailing
// headers", whose grammar has an empty line before the trailer's signature.
func TestSignedTrailer(t *testing.T) {
	const (
		sum = "x-amz-checksum-crc32c:sOO8/Q==\n"
		end = "x-amz-trailer-signature:d81f82fc3505edab99d459891051a732e8730629a2e4a59689829ca17fe2e435\r\n\r\n"
	)
	chunks := "10000;chunk-signature=b474d8862b1487a5145d686f57f013e54db672cee1c953b3010fb58501ef5aa2\r\n" + strings.Repeat("a", 65536) +
		"\r\n400;chunk-signature=1c1344b170168f8e65b41376b44b20fe354e373826ccbbe2c1d40a8cae51e5c7\r\n" + strings.Repeat("a", 1024) +
		"\r\n0;chunk-signature=2ca2aba2005185cf7159c6277faf83795951dd77a3a99e6e65d5c9f85863f992\r\n"
	for _, tt := range []struct {
		what, trailer string
		ok            bool
	}{
		{"an empty line before the signature", sum + "\r\n" + end, true},
		{"none", sum + end, true},
		{"another checksum", "x-amz-checksum-crc32c:AAAAAA==\n\r\n" + end, false},
		{"no signature", sum + "\r\n\r\n", false},
		{"nothing", "\r\n", false},
	} {
		r := request(t, "PUT", "https://s3.amazonaws.com/examplebucket/chunkObject.txt", nil,
			"X-Amz-Date", "20130524T000000Z", "X-Amz-Storage-Class", "REDUCED_REDUNDANCY", "X-Amz-Content-Sha256", SignedChunksWithTrailer, "Content-Encoding", "aws-chunked",
			"X-Amz-Decoded-Content-Length", "66560", "X-Amz-Trailer", "x-amz-checksum-crc32c",
			"Authorization", signed("content-encoding;host;x-amz-content-sha256;x-amz-date;x-amz-decoded-content-length;x-amz-storage-class;x-amz-trailer", "106e2a8a18243abcf37539882f36619c00e2dfc72633413f02d3b74544bfeb8e"))
		s, err := verify(t, r, exampleTime())
		if err != nil {
			t.Fatal(err)
		}
		c := s.Body(strings.NewReader(chunks + tt.trailer))
		b, err := io.ReadAll(c)
		if tt.ok != (err == nil) || tt.ok && (len(b) != 66560 || c.Trailer.Get("X-Amz-Checksum-Crc32c") != "sOO8/Q==") {
			t.Errorf("%s: %d bytes, trailer %v, %v", tt.what, len(b), c.Trailer, err)
		}
	}
}

func TestRefused(t *testing.T) {
	auth := signed("host;x-amz-content-sha256;x-amz-date", strings.Repeat("0", 64))
	for _, tt := range []struct {
		code   string
		header []string
	}{
		{"SignatureDoesNotMatch", nil},
		{"RequestTimeTooSkewed", []string{"X-Amz-Date", "20130524T010000Z"}},
		{"AccessDenied", []string{"X-Amz-Meta-Added", "by somebody else"}},
		{"AccessDenied", []string{"X-Amz-Date", "yesterday"}},
		{"InvalidRequest", []string{"Authorization", "AWS key:signature"}},
		{"AuthorizationHeaderMalformed", []string{"Authorization", Algorithm + " nonsense"}},
		{"AuthorizationHeaderMalformed", []string{"Authorization", strings.Replace(auth, "aws4_request", "x", 1)}},
		{"AuthorizationHeaderMalformed", []string{"Authorization", strings.Replace(auth, "/s3/", "/ec2/", 1)}},
		{"InvalidRequest", []string{"X-Amz-Content-Sha256", ""}},
	} {
		r := request(t, "GET", "https://h/b/k", nil, append([]string{"X-Amz-Date", "20130524T000000Z", "X-Amz-Content-Sha256", UnsignedPayload, "Authorization", auth}, tt.header...)...)
		s, err := Parse(r)
		if err == nil {
			err = s.Verify(r, exampleSecret, exampleTime())
		}
		var e *Error
		if !errors.As(err, &e) || e.Code != tt.code {
			t.Errorf("%q: %v, want %s", tt.header, err, tt.code)
		}
	}
}

// Whatever a client sends as chunks, it is read to an end, and no byte comes from nowhere.
func FuzzChunks(f *testing.F) {
	f.Add([]byte("3\r\nabc\r\n0\r\nx-amz-checksum-crc32:AAAA\r\n\r\n"))
	f.Add([]byte("0\r\n\r\n"))
	f.Fuzz(func(t *testing.T, raw []byte) {
		s := &Signature{Payload: UnsignedChunksWithTrailer}
		b, _ := io.ReadAll(s.Body(bytes.NewReader(raw)))
		if len(b) > len(raw) {
			t.Fatalf("%d bytes of %d", len(b), len(raw))
		}
	})
}

func TestParametersAreSortedByName(t *testing.T) {
	const want = "select=&select-type=2&v=1&v=2&v2=0"
	if got := new(Signature).canonicalQuery("v2=0&select-type=2&v=2&select&v=1", byName); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// rclone signs Expect when it retries an upload, and an HTTP/2 server does not pass that header on.
func TestSignedExpectOverHTTP2(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s, err := Parse(r)
		if err != nil || s.Verify(r, "secret", exampleTime()) != nil {
			w.WriteHeader(http.StatusForbidden)
		}
	}))
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()
	const headers = "expect;host;x-amz-content-sha256"
	for value, want := range map[string]int{"100-continue": http.StatusOK, "100-Continue": http.StatusOK, "other": http.StatusForbidden} {
		canonical := "PUT\n/\n\nexpect:" + value + "\nhost:h\nx-amz-content-sha256:UNSIGNED-PAYLOAD\n\n" + headers + "\n" + UnsignedPayload
		text := Algorithm + "\n20130524T000000Z\n20130524/us-east-1/s3/aws4_request\n" + hashed([]byte(canonical))
		signature := hex.EncodeToString(mac(deriveKey("secret", "20130524", "us-east-1", "s3"), text))
		r := request(t, "PUT", server.URL+"/", strings.NewReader("data"), "Date", "Fri, 24 May 2013 00:00:00 GMT", "Expect", "100-Continue",
			"X-Amz-Content-Sha256", UnsignedPayload, "Authorization", signed(headers, signature))
		r.Host = "h"
		resp, err := server.Client().Do(r)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.ProtoMajor != 2 || resp.StatusCode != want {
			t.Errorf("signed with %q: %s %s", value, resp.Proto, resp.Status)
		}
	}
}

// mc watch signs the values of a repeated parameter in the order in which it sends them.
func TestRepeatedParameterAsSent(t *testing.T) {
	const canonical = "GET\n/\ne=2&e=1&p=\nhost:h\nx-amz-content-sha256:UNSIGNED-PAYLOAD\n\nhost;x-amz-content-sha256\n" + UnsignedPayload
	text := Algorithm + "\n20130524T000000Z\n20130524/us-east-1/s3/aws4_request\n" + hashed([]byte(canonical))
	signature := hex.EncodeToString(mac(deriveKey("secret", "20130524", "us-east-1", "s3"), text))
	for query, valid := range map[string]bool{"p=&e=2&e=1": true, "p=&e=1&e=2": false, "p=&e=2": false} {
		r := request(t, "GET", "https://h/?"+query, nil, "Date", "Fri, 24 May 2013 00:00:00 GMT", "X-Amz-Content-Sha256", UnsignedPayload, "Authorization", signed("host;x-amz-content-sha256", signature))
		s, err := Parse(r)
		if err == nil {
			err = s.Verify(r, "secret", exampleTime())
		}
		if (err == nil) != valid {
			t.Errorf("%s: %v", query, err)
		}
	}
}

func TestDateWithNumericZone(t *testing.T) {
	s, err := Parse(request(t, "GET", "https://h/", nil, "Date", "Fri, 24 May 2013 00:00:00 -0000", "X-Amz-Content-Sha256", UnsignedPayload, "Authorization", signed("date;host", "0")))
	if err != nil || !s.Time.Equal(exampleTime()) {
		t.Errorf("%v, %v", s, err)
	}
}
