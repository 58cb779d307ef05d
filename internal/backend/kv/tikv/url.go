package tikv

import (
	"net"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Scheme begins the URLs of this engine.
const Scheme = "tikv://"

// Address is a parsed tikv:// URL.
type Address struct {
	PD   []string // HOST:PORT of the cluster's placement drivers
	Name string   // the store's key prefix, which separates it from others in the cluster
}

// maxName bounds a name in bytes: it is in every key.
const maxName = 64

// ParseURL parses "tikv://HOST:PORT,HOST:PORT/NAME". The default port is 2379.
func ParseURL(raw string) (a Address, err error) {
	const want = "want tikv://HOST:PORT,HOST:PORT/NAME, with the addresses of PD and a name for this store"
	rest, ok := strings.CutPrefix(raw, Scheme)
	if !ok {
		return a, fsapi.Errorf(fsapi.Invalid, "%q is not a URL of TiKV: %s", raw, want)
	}
	hosts, name, _ := strings.Cut(rest, "/")
	if name = strings.TrimSuffix(name, "/"); name == "" {
		return a, fsapi.Errorf(fsapi.Invalid, "%q has no name after the addresses: %s", raw, want)
	}
	if len(name) > maxName || strings.ContainsFunc(name, invalidInName) {
		return a, fsapi.Errorf(fsapi.Invalid, "the name %q is over %d bytes or has characters other than letters, digits and ._-/", name, maxName)
	}
	for text := range strings.SplitSeq(hosts, ",") {
		at, err := parseHostPort(text)
		if err != nil {
			return a, fsapi.Errorf(fsapi.Invalid, "%q in %q is not an address: %s", text, raw, want)
		}
		a.PD = append(a.PD, at)
	}
	a.Name = name
	return a, nil
}

func invalidInName(r rune) bool {
	letter := r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9'
	return !letter && !strings.ContainsRune("._-/", r)
}

// parseHostPort validates HOST[:PORT] and adds the default port.
func parseHostPort(text string) (string, error) {
	host, port, err := net.SplitHostPort(text)
	if err != nil { // there may be no port
		if host, port, err = net.SplitHostPort(text + ":2379"); err != nil {
			return "", err
		}
	}
	n, err := strconv.ParseUint(port, 10, 16)
	if err != nil || n == 0 || host == "" || strings.ContainsAny(host, "@?#/ ") {
		return "", fsapi.Errorf(fsapi.Invalid, "bad host or port")
	}
	return net.JoinHostPort(host, port), nil
}

// String formats a as a URL.
func (a Address) String() string { return Scheme + strings.Join(a.PD, ",") + "/" + a.Name }
