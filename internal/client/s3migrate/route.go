package s3migrate

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
)

// route is where the requests for a bucket go, and the region that they are signed for. Its host is the one
// that the user named, or Amazon's for the region. A host that a response names gets no signed request, and
// the scheme never changes.
type route struct{ host, region string }

// maxHops is how often one request follows a server to another region.
const maxHops = 2

var (
	// amazonHost matches the endpoints of Amazon S3. Its groups are the variant, the region and the domain.
	amazonHost = regexp.MustCompile(`^(s3(?:-fips)?(?:\.dualstack)?)(?:[.-]([a-z0-9-]+))?(\.amazonaws\.com(?:\.cn)?(?::\d+)?)$`)
	// amazonRegion matches the names of Amazon's regions, and finds one at the end of a host's name.
	amazonRegion = regexp.MustCompile(`(?:^|[.-])([a-z]{2}(?:-gov)?-[a-z]+-\d+)(?:$|\.amazonaws\.com)`)
)

func (e *endpoint) routeOf(bucket string) route {
	r, known := e.routes.Load(bucket)
	if !known {
		r, _ = e.routes.Load("")
	}
	return r.(route)
}

// after returns the route that an error response redirects to, or r itself.
func (r route) after(refused *responseError) route {
	host := amazonHost.FindStringSubmatch(r.host)
	if host == nil {
		return route{r.host, cmp.Or(refused.Region, r.region)}
	}
	if region := amazonRegion.FindStringSubmatch(cmp.Or(refused.Region, refused.Endpoint)); region != nil {
		return route{host[1] + "." + region[1] + host[3], region[1]}
	}
	return r
}

func (r *responseError) redirects() bool { return r.status/100 == 3 }

// readRedirect takes the region and endpoint from the headers, since the response to a HEAD has no body.
func (r *responseError) readRedirect(h http.Header) {
	if r.redirects() || r.status == http.StatusBadRequest {
		r.Region = cmp.Or(r.Region, h.Get("X-Amz-Bucket-Region"))
	}
	if u, err := url.Parse(h.Get("Location")); err == nil && u.Host != "" {
		r.Endpoint = u.Host
	}
}

// explainRedirect adds the next step to a redirect that is not followed.
func (e *endpoint) explainRedirect(err error) error {
	r := responseOf(err)
	if !r.redirects() {
		return err
	}
	where := cmp.Or(r.Endpoint, "another address")
	if r.Region != "" {
		where += " in the region " + r.Region
	}
	return fmt.Errorf("%w; it points to %s, where no signed request is sent unasked: if you trust that address, "+
		"give it in place of %s, and name the bucket as s3://BUCKET",
		err, where, e.base.Host)
}
