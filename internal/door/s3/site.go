package s3

import (
	"cmp"
	"fmt"
	"html"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/transport/wire/sigv4"
)

// siteBucket is the bucket whose website a host name stands for; "": the name is one of the API. Where a name is below
// domains of both kinds, the longest decides. Only configured names are websites: otherwise the creator of a bucket
// could take over a name at which clients reach the API.
func (o *Options) siteBucket(host string) (bucket string) {
	if len(o.WebsiteDomains) == 0 {
		return ""
	}
	host = strings.TrimSuffix(strings.ToLower(host), ".")
	site, api := longestDomain(host, o.WebsiteDomains), longestDomain(host, o.Domains)
	switch {
	case site <= api:
		return ""
	case site == len(host):
		return host
	}
	return host[:len(host)-site-1]
}

// longestDomain is the length of the longest domain that is host, or above it; 0: none is.
func longestDomain(host string, domains []string) (n int) {
	for _, d := range domains {
		if rest, ok := strings.CutSuffix(host, strings.ToLower(d)); ok && (rest == "" || strings.HasSuffix(rest, ".")) {
			n = max(n, len(d))
		}
	}
	return n
}

// visit is a request to a bucket's website. It is anonymous whatever it carries, and reaches no operation of the API:
// scripts of the site run on this origin.
type visit struct {
	q      *request
	w      *siteWriter
	path   string      // without the first slash
	query  string      // with its question mark; it only goes into redirects
	nobody *fsapi.Cred // before the bucket has lent its ids
}

// siteWriter sends objects as pages.
type siteWriter struct {
	http.ResponseWriter
	status int // in place of the object's; 0: none
}

// WriteHeader implements http.ResponseWriter.
func (w *siteWriter) WriteHeader(status int) {
	w.Header().Del("Content-Security-Policy") // the sandbox is for the origin that all buckets share
	w.ResponseWriter.WriteHeader(cmp.Or(w.status, status))
}

// Unwrap is for http.ResponseController.
func (w *siteWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// serveSite answers a request whose host name is a website's.
func (q *request) serveSite() error {
	v := &visit{q: q, w: &siteWriter{ResponseWriter: q.w}, path: q.key}
	if q.r.URL.RawQuery != "" {
		v.query = "?" + q.r.URL.RawQuery
	}
	q.w, q.query, q.r = v.w, nil, q.r.Clone(q.ctx)
	maps.DeleteFunc(q.r.Header, func(name string, _ []string) bool { return strings.HasPrefix(name, "X-Amz-") })
	q.be(iam.Nobody())
	v.nobody = q.cred
	audit.Note(q.ctx, func(e *audit.Event) { e.Action, e.Resource, e.Request = "s3:GetObject", q.bucketName+"/"+q.key, q.id })
	err := v.serve()
	if err == nil || q.sent || statusFor(err) == http.StatusNotModified || statusFor(err) >= http.StatusInternalServerError {
		return err
	}
	return v.errorPage(asAPI(err))
}

func statusFor(err error) int { return statusOf(asAPI(err).Code) }

func (v *visit) serve() (err error) {
	q := v.q
	if q.r.Method == http.MethodOptions {
		return q.preflight()
	}
	if q.r.Method != http.MethodGet && q.r.Method != http.MethodHead {
		return &apiError{Code: "MethodNotAllowed", header: http.Header{"Allow": {"GET, HEAD, OPTIONS"}}}
	}
	if q.b, err = q.openBucket(q.bucketName); err != nil {
		return err
	}
	site := q.b.settings.Website
	if site == nil {
		return noWebsite()
	}
	q.allowOrigin()
	if site.All != nil {
		return v.follow(&routingRedirect{Host: site.All.Host, Protocol: site.All.Protocol}, v.path)
	}
	if routed, err := v.route(site, ""); routed {
		return err
	}
	if err = v.page(site); err == nil || q.sent {
		return err
	}
	status := statusFor(err)
	if routed, err := v.route(site, strconv.Itoa(status)); routed {
		return err
	}
	if site.Error != nil && (status == http.StatusForbidden || status == http.StatusNotFound) {
		if failed := v.errorDocument(site.Error.Key, status); failed == nil || q.sent {
			return failed
		}
	}
	return err
}

// page answers with the object at the path, the index document of a folder, or a redirect.
func (v *visit) page(site *website) error {
	if site.Index == nil { // the settings were written by hand
		return noWebsite()
	}
	key, folder := v.path, v.path == "" || strings.HasSuffix(v.path, "/")
	if folder {
		key += site.Index.Suffix
	}
	o, err := v.find(key)
	if err != nil {
		if status := statusFor(err); folder || status != http.StatusForbidden && status != http.StatusNotFound {
			return err
		}
		if _, missing := v.find(key + "/" + site.Index.Suffix); missing != nil {
			return err
		}
		return v.redirect(http.StatusFound, sitePath(key+"/")+v.query)
	}
	if to := o.rec.Headers[redirectHeader]; to != "" && checkRedirect(to) == nil { // earlier releases stored any value
		return v.redirect(http.StatusMovedPermanently, to)
	}
	return v.q.getObject()
}

// find makes a key that of the request, and finds its object if that is public. A missing key that would be
// public is NoSuchKey even if the bucket cannot be listed.
func (v *visit) find(key string) (*object, error) {
	q := v.q
	q.key, q.cred = key, v.nobody
	o, err := q.find(key)
	if err == nil {
		return o, q.allowGranted("s3:GetObject", key, existingTags(o.rec.Tags), q.b.rules.ObjectGrants(q.who, "s3:GetObject", o.rec.Grants))
	}
	if isMissing(err) && q.allow("s3:GetObject", key) != nil && q.allowGranted("s3:ListBucket", "", map[string][]string{"s3:prefix": {key}}, false) != nil {
		err = refuse("AccessDenied", "Access Denied")
	}
	return nil, err
}

// errorDocument sends an object, whole, with the status of an error.
func (v *visit) errorDocument(key string, status int) error {
	if _, err := v.find(key); err != nil {
		return err
	}
	maps.DeleteFunc(v.q.r.Header, func(name string, _ []string) bool { return name == "Range" || strings.HasPrefix(name, "If-") })
	v.w.status = status
	return v.q.getObject()
}

// errorPage answers an error for a browser. It leaves out the message, which is for the bucket's users.
func (v *visit) errorPage(e *apiError) error {
	status, h := statusOf(e.Code), v.w.Header()
	maps.Copy(h, e.header)
	h.Set("X-Amz-Error-Code", e.Code)
	httpdoor.SetType(h, "text/html; charset=utf-8")
	v.w.WriteHeader(status)
	return v.q.write(fmt.Sprintf("<!DOCTYPE html>\n<title>%[1]d %[2]s</title>\n<h1>%[1]d %[2]s</h1>\n<ul>\n<li>Code: %[3]s</li>\n<li>RequestId: %[4]s</li>\n</ul>\n",
		status, http.StatusText(status), html.EscapeString(e.Code), v.q.id))
}

// route follows the first routing rule for the path and an error's status, which is "" before the lookup.
func (v *visit) route(site *website, status string) (routed bool, err error) {
	for _, r := range site.rules() {
		when, prefix := routingCondition{}, ""
		if r.If != nil {
			when = *r.If
		}
		if when.Prefix != nil {
			prefix = *when.Prefix
		}
		rest, below := strings.CutPrefix(v.path, prefix)
		switch {
		case !below || when.Status != status || r.To == nil:
		case r.To.Key != nil:
			return true, v.follow(r.To, *r.To.Key)
		case r.To.Prefix != nil:
			return true, v.follow(r.To, *r.To.Prefix+rest)
		default:
			return true, v.follow(r.To, v.path)
		}
	}
	return false, nil
}

// follow redirects to a key, at the host and with the protocol of the request where a rule names none.
func (v *visit) follow(to *routingRedirect, key string) error {
	status, err := strconv.Atoi(to.Status)
	if err != nil || status/100 != 3 {
		status = http.StatusMovedPermanently
	}
	protocol := "http"
	if httpdoor.Client(v.q.r).TLS {
		protocol = "https"
	}
	path := "/" + sigv4.Escape(key, true) + v.query
	if route, ok := strings.CutPrefix(key, "#"); ok && key != v.path { // single-page applications replace the prefix with #!/
		path = "/" + v.query + "#" + (&url.URL{Fragment: route}).EscapedFragment()
	}
	return v.redirect(status, cmp.Or(to.Protocol, protocol)+"://"+cmp.Or(to.Host, v.q.r.Host)+path)
}

// sitePath is the URL of a key on its own site. It never begins with two slashes, which would name another host.
func sitePath(key string) string {
	path := sigv4.Escape(key, true)
	if rest, ok := strings.CutPrefix(path, "/"); ok {
		path = "%2F" + rest
	}
	return "/" + path
}

func (v *visit) redirect(status int, to string) error {
	v.w.Header().Set("Location", to)
	return v.q.empty(status)
}
