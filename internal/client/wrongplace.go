package client

import (
	"net"
	"net/http"
	"net/url"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// People name an address at which something else answers, or nothing. What they are told says where the REST door is.

// refused is the error where a machine takes no connection at an address.
func (c *Client) refused() error {
	u, err := url.Parse(c.base)
	if err != nil || c.nodes == nil && (u.Host == socketHost || local(u.Hostname())) {
		return fsapi.Errorf(fsapi.NoDevice, "%w at %s: start one with `strake serve`, or name it with --data or --server", ErrNoServer, c.where)
	}
	if c.nodes == nil && u.Port() == "" {
		return fsapi.Errorf(fsapi.NoDevice, "%w at %s: an address of this form has no port, and means port %s. That of Strake is %s by default: try --server %s",
			ErrNoServer, c.where, ports[u.Scheme], defaultPort, c.atDefaultPort())
	}
	name := ""
	if c.nodes == nil && u.Port() != defaultPort {
		name = ", and use --server " + c.atDefaultPort()
	}
	return fsapi.Errorf(fsapi.NoDevice, "%w at %s. By default a server accepts only connections from its own machine: there, run 'strake network open', or set listen = \"0.0.0.0:%s\" in [rest] of the configuration and restart it%s. If none runs there, start it with `strake serve`",
		ErrNoServer, c.where, defaultPort, name)
}

// ports are those of URLs that name none.
var ports = map[string]string{"http": "80", "https": "443"}

// local reports whether a host is this machine by any address that no other has.
func local(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}

// atDefaultPort is the address of the REST door on the same machine, as far as people leave its port as it is.
func (c *Client) atDefaultPort() string {
	u, err := url.Parse(c.base)
	if err != nil || u.Hostname() == "" {
		return "http://HOST:" + defaultPort
	}
	return u.Scheme + "://" + net.JoinHostPort(u.Hostname(), defaultPort)
}

// otherServer is the error where an answer is not one of the REST door.
func (c *Client) otherServer(h http.Header, status string) error {
	what := "something other than the REST interface of Strake (it says " + status + ")"
	switch {
	case h.Get("X-Amz-Request-Id") != "":
		what = "an S3 server"
	case strings.HasPrefix(h.Get("Www-Authenticate"), "Basic"), h.Get("Dav") != "":
		what = "a server that wants a name and a password, as for WebDAV"
	}
	return fsapi.Errorf(fsapi.Invalid, "at %s is %s. This wants the address of the REST interface: try --server %s. The server prints it when it starts, after `rest`",
		c.where, what, c.atDefaultPort())
}

// noHTTP is the error where who answers speaks another protocol.
func (c *Client) noHTTP(err error) error {
	return fsapi.Errorf(fsapi.Invalid, "the service at %s does not speak HTTP: give the address of the REST interface, as in --server %s (%w)", c.where, c.atDefaultPort(), err)
}

// isREST reports whether an answer can be one of the REST door, whose errors are JSON.
func isREST(h http.Header) bool {
	return strings.HasPrefix(h.Get("Content-Type"), "application/json")
}
