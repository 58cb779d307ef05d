package client

import (
	"net"
	"net/http"
	"net/url"
	"strings"

	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// defaultPort is the REST port for an address that has neither a scheme nor a port.
const defaultPort = "7420"

// Base normalizes a server address to a URL without a trailing slash. It accepts HOST, HOST:PORT, an IPv6
// address with or without brackets, or a URL, which may end in the /v1 that the server prints. The default
// scheme is http. It returns fsapi.Invalid for anything else.
func Base(address string) (string, error) {
	refuse := func() (string, error) {
		return "", fsapi.Errorf(fsapi.Invalid, "%q is not a server address: want one such as http://localhost:%s or https://nas.example.org",
			address, defaultPort)
	}
	s := strings.TrimSpace(address)
	if !strings.Contains(s, "://") {
		host, rest, slash := strings.Cut(s, "/")
		if slash {
			rest = "/" + rest
		}
		if ip := net.ParseIP(strings.Trim(host, "[]")); ip != nil && ip.To4() == nil {
			host = "[" + strings.Trim(host, "[]") + "]"
		}
		if strings.HasPrefix(host, ":") {
			host = "localhost" + host
		}
		if _, _, err := net.SplitHostPort(host); err != nil {
			host += ":" + defaultPort
		}
		s = "http://" + host + rest
	}
	u, err := url.Parse(s)
	if err != nil || u.Hostname() == "" || u.Scheme != "http" && u.Scheme != "https" || u.RawQuery != "" || u.Fragment != "" {
		return refuse()
	}
	u.Scheme = strings.ToLower(u.Scheme)
	u.Path = strings.TrimRight(u.Path, "/")
	u.Path = strings.TrimRight(strings.TrimSuffix(u.Path, apiv1.Prefix), "/")
	u.RawPath = ""
	return u.String(), nil
}

// checkRedirect allows a redirect only within the same origin, or from HTTP to HTTPS on the same host, because
// the redirected request carries the token.
func checkRedirect(req *http.Request, via []*http.Request) error {
	from, to := via[0].URL, req.URL
	same := from.Scheme == to.Scheme && from.Host == to.Host
	upgrade := from.Scheme == "http" && to.Scheme == "https" && from.Hostname() == to.Hostname()
	switch {
	case !same && !upgrade:
		return fsapi.Errorf(fsapi.Unauthorized, "%s://%s redirects to %s://%s: name that one with --server if you trust it",
			from.Scheme, from.Host, to.Scheme, to.Host)
	case req.Method != via[0].Method: // net/http has made it a GET, whose success would be mistaken for that of the change
		return fsapi.Errorf(fsapi.Invalid, "%s://%s redirects a change to %s://%s: use that address", from.Scheme, from.Host, to.Scheme, to.Host)
	case len(via) > 10:
		return fsapi.Errorf(fsapi.Loop, "%s://%s redirects in a loop", from.Scheme, from.Host)
	}
	return nil
}
