package client

import (
	"fmt"
	"io/fs"
	"strings"

	rest "github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Options holds the credentials for [New]: either a token, or a user and a password.
type Options struct {
	// Token is a token from "strake token create". Without HTTPS, anyone on the network path can read it.
	Token string
	// User and Password are a user's name and password, or an access key and its secret. They need HTTPS, unless the
	// server is on this machine.
	User, Password string
	// CA holds certificate authorities in PEM, which are trusted besides those of the system. A server with its own
	// authority serves the certificate at /v1/ca.pem. With CA, the address must begin with https://.
	CA []byte
}

// Client is a client of one server or cluster. It is safe for concurrent use.
type Client struct {
	rest *rest.Client
}

// New returns a client of the server at address, such as "https://nas:7420". An address without a scheme means HTTP
// and, by default, port 7420. It does not connect yet.
//
// For a cluster, give the address of any node, or of several with commas between them. With several, each request opens
// a new connection to the node that accepts it first.
func New(address string, o Options) (*Client, error) {
	switch {
	case strings.TrimSpace(address) == "":
		return nil, invalid("the server's address is empty")
	case (o.Token == "") == (o.User == ""):
		return nil, invalid("set either Options.Token, or Options.User and Options.Password")
	}
	c := rest.Dial(address, o.Token, "")
	if err := c.Err(); err != nil {
		return nil, invalid("%v", err)
	}
	if len(o.CA) > 0 {
		for node := range strings.SplitSeq(address, ",") {
			if base, _ := rest.Base(node); strings.HasPrefix(base, "http://") { // Dial has checked it
				return nil, invalid("Options.CA is set, but %s is not encrypted: use https://", base)
			}
		}
		if c.TrustPEM(o.CA, "Options.CA"); c.Err() != nil {
			return nil, invalid("%v", c.Err())
		}
	}
	if o.User != "" {
		if c.SignIn(o.User, o.Password); c.Err() != nil {
			return nil, invalid("a password is not sent to %s without TLS: use https://, and set tls.mode on the server", address)
		}
	}
	c.OnRefusal(fsapi.Errorf(fsapi.Unauthorized, "%s does not accept these credentials", address))
	c.EnableRetries()
	return &Client{c}, nil
}

// NewLocal returns a client of the server that runs on a data directory of this machine, such as "/var/lib/strake". It
// uses the socket there, which needs no credentials and gives the rights of an administrator. Only the server's user
// and root can open it. NewLocal does not connect yet.
func NewLocal(dataDir string) *Client {
	c := rest.Dial("", "", dataDir)
	c.EnableRetries()
	return &Client{c}
}

// Close closes the client's idle connections. It does not end calls that are in progress.
func (c *Client) Close() { c.rest.CloseIdle() }

// Volume returns the volume with a name; "" is the server's default volume. It sends no request: if there is no such
// volume, its methods fail with [fs.ErrNotExist].
func (c *Client) Volume(name string) *Volume { return &Volume{c.rest, name} }

func invalid(format string, args ...any) error {
	return &classified{fmt.Sprintf(format, args...), []error{fs.ErrInvalid}}
}
