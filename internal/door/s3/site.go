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
	"github.com/strakefs/strake/internal/door/s3/keyspace"
	"github.com/strakefs/strake/internal/transport/wire/sigv4"
)

// siteBucket returns the bucket whose website host names, or "" for an API endpoint. If domains of both kinds match,
// the longer wins. Only configured domains serve websites; otherwise creating a bucket could hijack an API host name.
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

// longestDomain returns the length of the longest domain that equals or contains host, or 0.
func longestDomain(host string, domains []string) (n int) {
	for _, d := range domains {
		if rest, ok := strings.CutSuffix(host, strings.ToLower(d)); ok && (rest == "" || strings.HasSuffix(rest, ".")) {
			n = max(n, len(d))
		}
	}
	return n
}

// siteRequest is a request to a bucket's static website. It is always anonymous and cannot reach the S3 API, because
// the site's scripts run on this origin.
type siteRequest struct {
	q         *request
	w         *siteWriter
	path      string      // without the first slash
	query     string      // with its question mark; it only goes into redirects
	anonymous *fsapi.Cred // before authorization substitutes the bucket's uid and gid
}

// siteWriter adapts an object response for use as a web page.
type siteWriter struct {
	http.ResponseWriter
	status int // overrides the object's status unless 0
}

// WriteHeader implements http.ResponseWriter.
func (w *siteWriter) WriteHeader(status int) {
	w.Header().Del("Content-Security-Policy") // the sandbox is for the origin that all buckets share
	w.ResponseWriter.WriteHeader(cmp.Or(w.status, status))
}

// Unwrap is for http.ResponseController.
func (w *siteWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// serveSite serves a request to a website endpoint.
func (q *request) serveSite() error {
	v := &siteRequest{q: q, w: &siteWriter{ResponseWriter: q.w}, path: q.key}
	if q.r.URL.RawQuery != "" {
		v.query = "?" + q.r.URL.RawQuery
	}
	q.w, q.query, q.r = v.w, nil, q.r.Clone(q.ctx)
	maps.DeleteFunc(q.r.Header, func(name string, _ []string) bool { return strings.HasPrefix(name, "X-Amz-") })
	q.setUser(iam.Nobody())
	v.anonymous = q.cred
	audit.Note(q.ctx, func(e *audit.Event) { e.Action, e.Resource, e.Request = "s3:GetObject", q.bucketName+"/"+q.key, q.id })
	err := v.serve()
	if err == nil || q.responseStarted || statusFor(err) == http.StatusNotModified || statusFor(err) >= http.StatusInternalServerError {
		return err
	}
	return v.serveErrorPage(toAPIError(err))
}

func statusFor(err error) int { return statusOf(toAPIError(err).Code) }

func (sr *siteRequest) serve() (err error) {
	q := sr.q
	if q.r.Method == http.MethodOptions {
		return q.servePreflight()
	}
	if q.r.Method != http.MethodGet && q.r.Method != http.MethodHead {
		return &apiError{Code: "MethodNotAllowed", header: http.Header{"Allow": {"GET, HEAD, OPTIONS"}}}
	}
	if q.bucket, err = q.openBucket(q.ctx, q.bucketName); err != nil {
		return err
	}
	site := q.bucket.settings.Website
	if site == nil {
		return errNoWebsite()
	}
	q.setCORSHeaders()
	if site.RedirectAll != nil {
		return sr.redirectToKey(&routingRedirect{Host: site.RedirectAll.Host, Protocol: site.RedirectAll.Protocol}, sr.path)
	}
	if routed, err := sr.applyRoutingRules(site, ""); routed {
		return err
	}
	if err = sr.servePage(site); err == nil || q.responseStarted {
		return err
	}
	status := statusFor(err)
	if routed, err := sr.applyRoutingRules(site, strconv.Itoa(status)); routed {
		return err
	}
	if site.Error != nil && (status == http.StatusForbidden || status == http.StatusNotFound) {
		if failed := sr.serveErrorDocument(site.Error.Key, status); failed == nil || q.responseStarted {
			return failed
		}
	}
	return err
}

// servePage sends the object at the path, a folder's index document, or a redirect.
func (sr *siteRequest) servePage(site *website) error {
	if site.Index == nil { // the settings were written by hand
		return errNoWebsite()
	}
	key, folder := sr.path, sr.path == "" || strings.HasSuffix(sr.path, "/")
	if folder {
		key += site.Index.Suffix
	}
	o, err := sr.findPublic(key)
	if err != nil {
		if status := statusFor(err); folder || status != http.StatusForbidden && status != http.StatusNotFound {
			return err
		}
		if _, missing := sr.findPublic(key + "/" + site.Index.Suffix); missing != nil {
			return err
		}
		return sr.redirect(http.StatusFound, sitePath(key+"/")+sr.query)
	}
	if to := o.Record.Headers[redirectHeader]; to != "" && checkRedirect(to) == nil { // earlier releases stored any value
		return sr.redirect(http.StatusMovedPermanently, to)
	}
	return sr.q.getObject()
}

// findPublic sets the request's key and returns its object if that is public. A missing key that would be public gives
// NoSuchKey even if the bucket cannot be listed.
func (sr *siteRequest) findPublic(key string) (*keyspace.Object, error) {
	q := sr.q
	q.key, q.cred = key, sr.anonymous
	o, err := q.keys().Find(q.ctx, key)
	if err == nil {
		return o, q.authorizeWith("s3:GetObject", key, existingTags(o.Record.Tags),
			q.bucket.authorizer.ObjectGrants(q.user, "s3:GetObject", o.Record.Grants))
	}
	if isMissing(err) && q.authorize("s3:GetObject", key) != nil &&
		q.authorizeWith("s3:ListBucket", "", map[string][]string{"s3:prefix": {key}}, false) != nil {
		err = apiErrorf("AccessDenied", "Access Denied")
	}
	return nil, err
}

// serveErrorDocument sends an object, whole, with the status of an error.
func (sr *siteRequest) serveErrorDocument(key string, status int) error {
	if _, err := sr.findPublic(key); err != nil {
		return err
	}
	maps.DeleteFunc(sr.q.r.Header, func(name string, _ []string) bool { return name == "Range" || strings.HasPrefix(name, "If-") })
	sr.w.status = status
	return sr.q.getObject()
}

// serveErrorPage sends an error as HTML. It omits the message, which is not meant for anonymous visitors.
func (sr *siteRequest) serveErrorPage(e *apiError) error {
	status, h := statusOf(e.Code), sr.w.Header()
	maps.Copy(h, e.header)
	h.Set("X-Amz-Error-Code", e.Code)
	httpdoor.SetType(h, "text/html; charset=utf-8")
	sr.w.WriteHeader(status)
	return sr.q.writeString(fmt.Sprintf("<!DOCTYPE html>\n<title>%[1]d %[2]s</title>\n<h1>%[1]d %[2]s</h1>\n<ul>\n"+
		"<li>Code: %[3]s</li>\n<li>RequestId: %[4]s</li>\n</ul>\n",
		status, http.StatusText(status), html.EscapeString(e.Code), sr.q.id))
}

// applyRoutingRules follows the first routing rule for the path and an error's status, which is "" before the lookup.
func (sr *siteRequest) applyRoutingRules(site *website, status string) (routed bool, err error) {
	for _, r := range site.rules() {
		when, prefix := routingCondition{}, ""
		if r.Condition != nil {
			when = *r.Condition
		}
		if when.Prefix != nil {
			prefix = *when.Prefix
		}
		rest, below := strings.CutPrefix(sr.path, prefix)
		switch {
		case !below || when.Status != status || r.Redirect == nil:
		case r.Redirect.Key != nil:
			return true, sr.redirectToKey(r.Redirect, *r.Redirect.Key)
		case r.Redirect.Prefix != nil:
			return true, sr.redirectToKey(r.Redirect, *r.Redirect.Prefix+rest)
		default:
			return true, sr.redirectToKey(r.Redirect, sr.path)
		}
	}
	return false, nil
}

// redirectToKey sends the redirect of a rule. The host and protocol default to the request's.
func (sr *siteRequest) redirectToKey(to *routingRedirect, key string) error {
	status, err := strconv.Atoi(to.Status)
	if err != nil || status/100 != 3 {
		status = http.StatusMovedPermanently
	}
	protocol := "http"
	if httpdoor.Client(sr.q.r).TLS {
		protocol = "https"
	}
	path := "/" + sigv4.Escape(key, true) + sr.query
	if route, ok := strings.CutPrefix(key, "#"); ok && key != sr.path { // single-page applications replace the prefix with #!/
		path = "/" + sr.query + "#" + (&url.URL{Fragment: route}).EscapedFragment()
	}
	return sr.redirect(status, cmp.Or(to.Protocol, protocol)+"://"+cmp.Or(to.Host, sr.q.r.Host)+path)
}

// sitePath is the URL of a key on its own site. It never begins with two slashes, which would name another host.
func sitePath(key string) string {
	path := sigv4.Escape(key, true)
	if rest, ok := strings.CutPrefix(path, "/"); ok {
		path = "%2F" + rest
	}
	return "/" + path
}

func (sr *siteRequest) redirect(status int, to string) error {
	sr.w.Header().Set("Location", to)
	return sr.q.replyEmpty(status)
}
