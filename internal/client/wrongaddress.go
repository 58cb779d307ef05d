package client

import (
	"net"
	"net/http"
	"net/url"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// These errors are for an address at which nothing listens, or a different service. They suggest the address
// that the user probably meant.

// connRefusedError explains a refused connection or a missing socket.
func (c *Client) connRefusedError() error {
	u, err := url.Parse(c.base)
	if err != nil || c.nodes == nil && (u.Host == socketHost || isLoopback(u.Hostname())) {
		return fsapi.Errorf(fsapi.NoDevice, "%w at %s: start one with `strake serve`, or name it with --data or --server", ErrNoServer, c.name)
	}
	if c.nodes == nil && u.Port() == "" {
		return fsapi.Errorf(fsapi.NoDevice,
			"%w at %s: an address of this form has no port, and means port %s. That of Strake is %s by default: try --server %s",
			ErrNoServer, c.name, schemePorts[u.Scheme], defaultPort, c.atDefaultPort())
	}
	name := ""
	if c.nodes == nil && u.Port() != defaultPort {
		name = ", and use --server " + c.atDefaultPort()
	}
	return fsapi.Errorf(fsapi.NoDevice,
		"%w at %s. By default a server accepts only connections from its own machine: there, run 'strake network open', "+
			"or set listen = \"0.0.0.0:%s\" in [rest] of the configuration and restart it%s. If none runs there, "+
			"start it with `strake serve`",
		ErrNoServer, c.name, defaultPort, name)
}

// schemePorts holds the default port of each URL scheme.
var schemePorts = map[string]string{"http": "80", "https": "443"}

// isLoopback reports whether host is localhost or a loopback address.
func isLoopback(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}

// atDefaultPort returns the server's URL with the default REST port.
func (c *Client) atDefaultPort() string {
	u, err := url.Parse(c.base)
	if err != nil || u.Hostname() == "" {
		return "http://HOST:" + defaultPort
	}
	return u.Scheme + "://" + net.JoinHostPort(u.Hostname(), defaultPort)
}

// wrongServerError explains an HTTP response that does not come from the REST API.
func (c *Client) wrongServerError(h http.Header, status string) error {
	what := "something other than the REST interface of Strake (it says " + status + ")"
	switch {
	case h.Get("X-Amz-Request-Id") != "":
		what = "an S3 server"
	case strings.HasPrefix(h.Get("Www-Authenticate"), "Basic"), h.Get("Dav") != "":
		what = "a server that wants a name and a password, as for WebDAV"
	}
	return fsapi.Errorf(fsapi.Invalid,
		"at %s is %s. This wants the address of the REST interface: try --server %s. The server prints it when it starts, after `rest`",
		c.name, what, c.atDefaultPort())
}

// notHTTPError explains a response that is not HTTP.
func (c *Client) notHTTPError(err error) error {
	return fsapi.Errorf(fsapi.Invalid,
		"the service at %s does not speak HTTP: give the address of the REST interface, as in --server %s (%w)",
		c.name, c.atDefaultPort(), err)
}

// isREST reports whether a response can come from the REST API, which sends even its errors as JSON.
func isREST(h http.Header) bool {
	return strings.HasPrefix(h.Get("Content-Type"), "application/json")
}
