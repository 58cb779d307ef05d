package client

import (
	"net"
	"net/http"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
)

// refusing is a network in which nobody listens.
type refusing struct{}

func (refusing) RoundTrip(*http.Request) (*http.Response, error) {
	return nil, &net.OpError{Op: "dial", Net: "tcp", Err: os.NewSyscallError("connect", syscall.ECONNREFUSED)}
}

// Who reaches no server hears how one is reached from where he is.
func TestNobodyListens(t *testing.T) {
	for address, want := range map[string]string{
		"localhost":        "start one with `strake serve`",
		"127.0.0.1:80":     "start one with `strake serve`",
		"nas":              `set listen = "0.0.0.0:7420" in [rest] of the configuration and restart it. If`,
		"http://nas:7421":  `and use --server http://nas:7420`,
		"https://nas":      "try --server https://nas:7420",
		"nas1:7420, nas2":  `at http://nas1:7420 or http://nas2:7420. By default a server accepts only connections from its own machine`,
		"http://[fd00::1]": "try --server http://[fd00::1]:7420",
	} {
		c := Dial(address, "", "")
		c.http.Transport = refusing{}
		_, err := Call[api.Empty](t.Context(), c, http.MethodGet, "/v1/status", nil)
		if err == nil || !strings.Contains(err.Error(), ErrNoServer.Error()) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", address, err)
		}
	}
}
