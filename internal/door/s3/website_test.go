package s3

import (
	"encoding/xml"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
)

const boxSite = "http://box.web.test"

// browse sends an anonymous request to a door with websites below web.test.
func (r *rig) browse(method, url string, header ...string) *httptest.ResponseRecorder {
	o := r.door.opts
	o.WebsiteDomains = []string{"web.test"}
	req, w := httptest.NewRequestWithContext(r.t.Context(), method, url, nil), httptest.NewRecorder()
	for i := 0; i < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	New(o).ServeHTTP(w, req)
	return w
}

// website puts a configuration, and wants it back as it was put.
func (r *rig) website(c types.WebsiteConfiguration) {
	r.t.Helper()
	_, err := r.PutBucketWebsite(r.t.Context(), &s3.PutBucketWebsiteInput{Bucket: box(), WebsiteConfiguration: &c})
	must(r.t, err)
	out, err := r.GetBucketWebsite(r.t.Context(), &s3.GetBucketWebsiteInput{Bucket: box()})
	must(r.t, err)
	got := types.WebsiteConfiguration{ErrorDocument: out.ErrorDocument, IndexDocument: out.IndexDocument, RedirectAllRequestsTo: out.RedirectAllRequestsTo, RoutingRules: out.RoutingRules}
	exported := cmpopts.IgnoreUnexported(c, types.ErrorDocument{}, types.IndexDocument{}, types.RedirectAllRequestsTo{}, types.RoutingRule{}, types.Condition{}, types.Redirect{})
	if diff := cmp.Diff(c, got, exported); diff != "" {
		r.t.Error(diff)
	}
}

// answers wants a status, and a text in the body or as the redirect's target.
func (r *rig) answers(url string, status int, text string, header ...string) {
	r.t.Helper()
	w := r.browse(http.MethodGet, url, header...)
	if to := w.Header().Get("Location"); w.Code != status || to != text && (to != "" || !strings.Contains(w.Body.String(), text)) {
		r.t.Errorf("%s %v: %d, Location %q, body %q; want %d %q", url, header, w.Code, to, w.Body, status, text)
	}
	if head := r.browse(http.MethodHead, url, header...); head.Code != status {
		r.t.Errorf("HEAD %s: %d, want %d", url, head.Code, status)
	}
}

func TestWebsite(t *testing.T) {
	r, ctx, index := newRig(t), t.Context(), &types.IndexDocument{Suffix: aws.String("index.html")}
	for _, key := range []string{"index.html", "a b/index.html", "/x.test/index.html", "private/index.html", "error.html"} {
		_, err := r.PutObject(ctx, &s3.PutObjectInput{Bucket: box(), Key: &key, ContentType: aws.String("text/html"), Body: strings.NewReader("<p>" + key)})
		must(t, err)
	}
	moved := &s3.CopyObjectInput{Bucket: box(), Key: aws.String("moved"), CopySource: aws.String("box/index.html"), WebsiteRedirectLocation: aws.String("javascript:1")}
	_, err := r.CopyObject(ctx, moved)
	refused(t, err, "InvalidRedirectLocation")
	moved.WebsiteRedirectLocation = aws.String("/new")
	_, err = r.CopyObject(ctx, moved)
	must(t, err)
	r.answers(boxSite+"/", 404, "NoSuchWebsiteConfiguration")
	r.answers("http://none.web.test/", 404, "NoSuchBucket")

	r.website(types.WebsiteConfiguration{IndexDocument: index, ErrorDocument: &types.ErrorDocument{Key: aws.String("error.html")}, RoutingRules: []types.RoutingRule{
		{Condition: &types.Condition{KeyPrefixEquals: aws.String("old/")}, Redirect: &types.Redirect{ReplaceKeyPrefixWith: aws.String("")}},
		{Condition: &types.Condition{KeyPrefixEquals: aws.String("one")}, Redirect: &types.Redirect{ReplaceKeyWith: aws.String("two"), HttpRedirectCode: aws.String("307")}},
		{Condition: &types.Condition{KeyPrefixEquals: aws.String("app/"), HttpErrorCodeReturnedEquals: aws.String("404")},
			Redirect: &types.Redirect{HostName: aws.String("app.test"), Protocol: types.ProtocolHttps, ReplaceKeyPrefixWith: aws.String("#!/")}},
	}})
	for _, path := range []string{"/", "/missing", "/moved", "/a%20b"} {
		r.answers(boxSite+path, 403, "AccessDenied")
	}

	r.allowAll("s3:GetObject")
	page := r.browse(http.MethodGet, boxSite+"/")
	if h := page.Header(); h.Get("Content-Type") != "text/html" || h.Get("Content-Security-Policy") != "" {
		t.Errorf("a page has the headers %v", h)
	}
	if h := r.browse(http.MethodGet, "http://api.test/box/index.html").Header(); h.Get("Content-Security-Policy") != "sandbox" {
		t.Errorf("the API sends a page with %v", h)
	}
	etag := page.Header().Get("ETag")
	r.answers(boxSite+":8080/?acl&versionId=1&%zz", 200, "<p>index.html", "Authorization", "Basic eDp5")
	r.answers(boxSite+"/", 304, "", "If-None-Match", etag)
	r.answers(boxSite+"/", 412, "PreconditionFailed", "If-Match", `"other"`)
	r.answers(boxSite+"/", 206, "index", "Range", "bytes=3-7")
	r.answers(boxSite+"/a%20b/", 200, "<p>a b/index.html")
	r.answers(boxSite+"/a%20b?x=1", 302, "/a%20b/?x=1")
	r.answers(boxSite+"//x.test", 302, "/%2Fx.test/")
	r.answers(boxSite+"/moved", 301, "/new")
	r.answers(boxSite+"/missing", 404, "<p>error.html", "Range", "bytes=0-1", "If-None-Match", "*")
	r.answers(boxSite+"/private", 404, "<p>error.html")
	r.answers(boxSite+"/private/", 403, "<p>error.html")
	r.answers(boxSite+"/private/missing", 403, "<p>error.html")
	r.answers(boxSite+"/old/a%3Fb", 301, boxSite+"/a%3Fb")
	r.answers(boxSite+"/one/x", 307, boxSite+"/two")
	r.answers(boxSite+"/app/x", 301, "https://app.test/#!/x")

	r.allowAll("s3:*")
	for _, method := range []string{http.MethodPut, http.MethodPost, http.MethodDelete} {
		if w := r.browse(method, boxSite+"/index.html"); w.Code != http.StatusMethodNotAllowed {
			t.Errorf("%s: %d", method, w.Code)
		}
	}
	_, err = r.PutPublicAccessBlock(ctx, &s3.PutPublicAccessBlockInput{Bucket: box(), PublicAccessBlockConfiguration: &types.PublicAccessBlockConfiguration{RestrictPublicBuckets: aws.Bool(true)}})
	must(t, err)
	r.answers(boxSite+"/", 403, "AccessDenied")

	r.website(types.WebsiteConfiguration{RedirectAllRequestsTo: &types.RedirectAllRequestsTo{HostName: aws.String("www.test")}})
	r.answers(boxSite+"/a/b?c=d", 301, "http://www.test/a/b?c=d")
	_, err = r.DeleteBucketWebsite(ctx, &s3.DeleteBucketWebsiteInput{Bucket: box()})
	must(t, err)
	r.answers(boxSite+"/", 404, "NoSuchWebsiteConfiguration")
}

func TestWebsiteRefused(t *testing.T) {
	const index = "<IndexDocument><Suffix>i</Suffix></IndexDocument>"
	rule := func(text string) string {
		return index + "<RoutingRules><RoutingRule>" + text + "</RoutingRule></RoutingRules>"
	}
	for _, text := range []string{
		"",
		"<IndexDocument><Suffix>a/b</Suffix></IndexDocument>",
		index + "<ErrorDocument/>",
		index + "<RedirectAllRequestsTo><HostName>h</HostName></RedirectAllRequestsTo>",
		"<RedirectAllRequestsTo><HostName>a b</HostName></RedirectAllRequestsTo>",
		"<RedirectAllRequestsTo><HostName>https://h</HostName></RedirectAllRequestsTo>",
		rule(""),
		rule("<Redirect><Protocol>ftp</Protocol></Redirect>"),
		rule("<Redirect><HttpRedirectCode>200</HttpRedirectCode></Redirect>"),
		rule("<Redirect><ReplaceKeyWith/><ReplaceKeyPrefixWith/></Redirect>"),
		rule("<Condition><HttpErrorCodeReturnedEquals>200</HttpErrorCodeReturnedEquals></Condition><Redirect><HostName>h</HostName></Redirect>"),
	} {
		var in websiteXML
		must(t, xml.Unmarshal([]byte("<WebsiteConfiguration>"+text+"</WebsiteConfiguration>"), &in))
		if in.check() == nil {
			t.Errorf("%s is accepted", text)
		}
	}
}

func TestSiteBucket(t *testing.T) {
	o := Options{WebsiteDomains: []string{"Example.org", "www.example.org"}, Domains: []string{"s3.example.org"}}
	for host, want := range map[string]string{
		"example.org": "example.org", "WWW.example.org.": "www.example.org", "a.b.example.org": "a.b",
		"s3.example.org": "", "box.s3.example.org": "", "myexample.org": "", ".example.org": "", "127.0.0.1": "",
	} {
		if got := o.siteBucket(host); got != want {
			t.Errorf("%s is the website of %q, want %q", host, got, want)
		}
	}
}
