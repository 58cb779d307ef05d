package s3

import (
	"encoding/xml"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/strakefs/strake/internal/door/s3/keyspace"
)

// website is the configuration of a bucket as a static website. site.go serves it.
type website struct {
	RedirectAll *redirectAll   `json:"all,omitempty" xml:"RedirectAllRequestsTo"`
	Index       *indexDocument `json:"index,omitempty" xml:"IndexDocument"`
	Error       *errorDocument `json:"error,omitempty" xml:"ErrorDocument"`
	Routing     *routingRules  `json:"routing,omitempty" xml:"RoutingRules"`
}

type (
	redirectAll struct {
		Host     string `json:"host" xml:"HostName"`
		Protocol string `json:"protocol,omitempty" xml:",omitempty"`
	}
	indexDocument struct {
		Suffix string `json:"suffix"`
	}
	errorDocument struct {
		Key string `json:"key"`
	}
	routingRules struct {
		Rules []routingRule `json:"rules" xml:"RoutingRule"`
	}
	routingRule struct {
		Condition *routingCondition `json:"if,omitempty" xml:"Condition"` // nil: every request
		Redirect  *routingRedirect  `json:"to" xml:"Redirect"`
	}
	routingCondition struct {
		Status string  `json:"status,omitempty" xml:"HttpErrorCodeReturnedEquals,omitempty"`
		Prefix *string `json:"prefix,omitempty" xml:"KeyPrefixEquals"`
	}
	// routingRedirect has pointers where an empty value is not the same as none.
	routingRedirect struct {
		Host     string  `json:"host,omitempty" xml:"HostName,omitempty"`
		Status   string  `json:"status,omitempty" xml:"HttpRedirectCode,omitempty"`
		Protocol string  `json:"protocol,omitempty" xml:",omitempty"`
		Prefix   *string `json:"prefix,omitempty" xml:"ReplaceKeyPrefixWith"`
		Key      *string `json:"key,omitempty" xml:"ReplaceKeyWith"`
	}
)

type websiteXML struct {
	XMLName xml.Name `xml:"WebsiteConfiguration"`
	NS      string   `xml:"xmlns,attr,omitempty"`
	website
}

// Limits, as at AWS.
const (
	maxRoutingRules = 50
	maxRedirect     = 2 << 10 // bytes
)

// redirectHeader makes an object a redirect of its website.
const redirectHeader = "X-Amz-Website-Redirect-Location"

func errNoWebsite() error {
	return apiErrorf("NoSuchWebsiteConfiguration", "The specified bucket does not have a website configuration")
}

func (q *request) getWebsite() error {
	if q.bucket.settings.Website == nil {
		return errNoWebsite()
	}
	return q.replyXML(http.StatusOK, websiteXML{NS: namespace, website: *q.bucket.settings.Website})
}

func (q *request) putWebsite() error {
	var in websiteXML
	if err := q.readXML(&in); err != nil {
		return err
	}
	if err := in.check(); err != nil {
		return err
	}
	return q.updateSettingsAndReply(http.StatusOK, func(s *bucketSettings) { s.Website = &in.website })
}

func (q *request) deleteWebsite() error {
	return q.updateSettingsAndReply(http.StatusNoContent, func(s *bucketSettings) { s.Website = nil })
}

func (w *website) rules() []routingRule {
	if w.Routing == nil {
		return nil
	}
	return w.Routing.Rules
}

func (w *website) check() error {
	switch {
	case w.RedirectAll != nil && (w.Index != nil || w.Error != nil || w.Routing != nil):
		return apiErrorf("InvalidArgument", "RedirectAllRequestsTo cannot be provided in conjunction with other Routing Rules.")
	case w.RedirectAll != nil && w.RedirectAll.Host == "":
		return apiErrorf("InvalidArgument", "RedirectAllRequestsTo needs a HostName")
	case w.RedirectAll != nil:
		return checkOrigin(w.RedirectAll.Protocol, w.RedirectAll.Host)
	case w.Index == nil:
		return apiErrorf("InvalidArgument", "A value for IndexDocument Suffix must be provided if RedirectAllRequestsTo is empty")
	case w.Index.Suffix == "" || strings.Contains(w.Index.Suffix, "/") || len(w.Index.Suffix) > keyspace.MaxKeyBytes:
		return apiErrorf("InvalidArgument", "The IndexDocument Suffix is not well formed: give a name without a slash, such as index.html")
	case w.Error != nil && (w.Error.Key == "" || len(w.Error.Key) > keyspace.MaxKeyBytes):
		return apiErrorf("InvalidArgument", "The ErrorDocument Key is not well formed: give the key of an object")
	case len(w.rules()) > maxRoutingRules:
		return apiErrorf("InvalidRequest",
			"%d routing rules provided, the number of routing rules in a website configuration is limited to %d.", len(w.rules()), maxRoutingRules)
	}
	for _, r := range w.rules() {
		if err := r.check(); err != nil {
			return err
		}
	}
	return nil
}

func (r routingRule) check() error {
	switch {
	case r.Redirect == nil || *r.Redirect == routingRedirect{}:
		return apiErrorf("InvalidArgument", "A RoutingRule needs a Redirect that is not empty")
	case r.Redirect.Key != nil && r.Redirect.Prefix != nil:
		return apiErrorf("InvalidRequest", "You can only define ReplaceKeyPrefix or ReplaceKey but not both.")
	case !slices.Contains([]string{"", "301", "302", "303", "307", "308"}, r.Redirect.Status):
		return apiErrorf("InvalidRequest", "The provided HTTP redirect code (%s) is not valid: give 301, 302, 303, 307 or 308", r.Redirect.Status)
	case r.Condition != nil && r.Condition.Status != "":
		if n, err := strconv.Atoi(r.Condition.Status); err != nil || len(r.Condition.Status) != 3 || n < 400 || n > 599 {
			return apiErrorf("InvalidRequest", "The provided HTTP error code (%s) is not valid. Valid codes are 4XX or 5XX.", r.Condition.Status)
		}
	}
	return checkOrigin(r.Redirect.Protocol, r.Redirect.Host)
}

// checkOrigin checks the start of a redirect's URL. Either part may be empty. As at AWS, a path may follow the host.
func checkOrigin(protocol, host string) error {
	if protocol != "" && protocol != "http" && protocol != "https" {
		return apiErrorf("InvalidRequest",
			"Invalid protocol, protocol can be http or https. If not defined the protocol will be selected automatically.")
	}
	u, err := url.Parse("//" + host)
	if host != "" && (err != nil || u.Hostname() == "" || strings.Contains(host, "://") || len(host) > maxRedirect) {
		return apiErrorf("InvalidRequest", "The HostName %q is not valid: give a name such as www.example.org, without a protocol", host)
	}
	return nil
}

// checkRedirect checks the value of redirectHeader; "" is none.
func checkRedirect(to string) error {
	known := strings.HasPrefix(to, "/") || strings.HasPrefix(to, "http://") || strings.HasPrefix(to, "https://")
	if to != "" && (!known || len(to) > maxRedirect || strings.ContainsFunc(to, unicode.IsControl)) {
		return apiErrorf("InvalidRedirectLocation",
			"The website redirect location must have a prefix of 'http://' or 'https://' or '/', and at most %d bytes.", maxRedirect)
	}
	return nil
}

// withRedirect returns headers with redirectHeader set to to, unless that is empty. It does not modify headers.
func withRedirect(headers map[string]string, to string) map[string]string {
	if to == "" {
		return headers
	}
	out := map[string]string{}
	maps.Copy(out, headers)
	out[redirectHeader] = to
	return out
}
