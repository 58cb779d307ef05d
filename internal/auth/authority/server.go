package authority

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// A client refuses a certificate if any of its names is outside the constraints that it trusts. So the server's
// certificate has only the names that the first ca.pem permits, and each later name gets a certificate of its own.

// renew issues the server's certificate for the host's current names. REQUIRES mu, except during Open.
func (a *Authority) renew() error {
	names := a.o.Host()
	later := a.laterOf(names)
	extended, err := a.extend(later)
	if err != nil {
		return err
	}
	cert, err := a.issue(a.cert, a.permittedOf(names))
	if err == nil {
		a.mainLeaf, a.names, a.later, a.extended, a.leaves = cert, names, later, extended, map[string]*tls.Certificate{}
	}
	return err
}

// permittedOf returns the names that the stored ca.pem permits.
func (a *Authority) permittedOf(names []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !permits(a.cert, name) })
}

// issue makes a server's certificate for names, with root at the end of its chain.
func (a *Authority) issue(root *x509.Certificate, names []string) (*tls.Certificate, error) {
	key, err := NewKey()
	if err != nil {
		return nil, err
	}
	t := Leaf(root, a.o.Clock.Now(), backdate, x509.ExtKeyUsageServerAuth)
	for _, name := range names {
		if ip := net.ParseIP(name); ip != nil {
			t.IPAddresses = append(t.IPAddresses, ip)
		} else {
			t.DNSNames = append(t.DNSNames, name)
		}
	}
	if len(t.DNSNames) > 0 && len(t.DNSNames[0]) <= 64 { // the limit for a common name in RFC 5280
		t.Subject.CommonName = t.DNSNames[0]
	}
	raw, err := x509.CreateCertificate(rand.Reader, t, root, key.Public(), a.key)
	if err != nil {
		return nil, fsapi.Wrap(fsapi.Other, err, "make the server's certificate")
	}
	leaf, err := x509.ParseCertificate(raw)
	if err != nil {
		return nil, fsapi.Wrap(fsapi.Other, err, "read the server's new certificate")
	}
	return &tls.Certificate{Certificate: [][]byte{raw, root.Raw}, PrivateKey: key, Leaf: leaf}, nil
}

// Certificate implements tls.Config.GetCertificate. With a nil hello it returns the certificate that most
// clients get.
func (a *Authority) Certificate(hello *tls.ClientHelloInfo) (cert *tls.Certificate, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	now := a.o.Clock.Now()
	old := Renewable(a.mainLeaf.Leaf, now) && a.mainLeaf.Leaf.NotAfter.Before(a.cert.NotAfter)
	issuedAhead := now.Before(a.mainLeaf.Leaf.NotBefore) // a wrong date has been corrected since
	if old || issuedAhead || a.hostChanged(hello, now) {
		if err := a.renew(); err != nil {
			return nil, err
		}
	}
	names := a.laterFor(hello)
	if len(names) == 0 {
		return a.mainLeaf, nil
	}
	id := strings.Join(names, " ")
	if a.leaves[id] == nil || now.Before(a.leaves[id].Leaf.NotBefore) {
		a.leaves[id], err = a.issue(a.extended, append(names, a.permittedOf(a.names)...)) // laterFor may have guessed
	}
	return a.leaves[id], err
}

// laterFor returns the names in a.later that the client may have dialed. SNI carries no IP addresses, so
// without it the connection's local address is used. Behind NAT that is not the dialed address either, so a
// client from the internet gets all configured addresses. REQUIRES mu.
func (a *Authority) laterFor(hello *tls.ClientHelloInfo) []string {
	if hello == nil || hello.Conn == nil || len(a.later) == 0 {
		return nil
	}
	local, remote := ipOf(hello.Conn.LocalAddr()), ipOf(hello.Conn.RemoteAddr())
	routed := isLocal(local) && remote != nil && !isLocal(remote)
	return slices.DeleteFunc(slices.Clone(a.later), func(name string) bool {
		ip := net.ParseIP(name)
		if hello.ServerName != "" || ip == nil {
			return !strings.EqualFold(name, hello.ServerName)
		}
		return !ip.Equal(local) && (!routed || !slices.Contains(a.o.Configured, name))
	})
}

// ipOf returns nil for an address that is not one of TCP.
func ipOf(at net.Addr) net.IP {
	if tcp, ok := at.(*net.TCPAddr); ok {
		return tcp.IP
	}
	return nil
}

// sharedSpace is the shared address space of RFC 6598, which VPNs use.
var sharedSpace = net.IPNet{IP: net.IPv4(100, 64, 0, 0), Mask: net.CIDRMask(10, 32)}

func isLocal(ip net.IP) bool {
	return ip.IsPrivate() || ip.IsLoopback() || ip.IsLinkLocalUnicast() || sharedSpace.Contains(ip)
}

// hostChanged reports whether the client used a name or address that the certificate lacks, and the host's
// names have changed since it was issued, as after taking over a floating address. REQUIRES mu.
func (a *Authority) hostChanged(hello *tls.ClientHelloInfo, now time.Time) bool {
	if hello == nil || hello.Conn == nil || now.Sub(a.hostChecked).Abs() < hostCheckInterval {
		return false
	}
	lacks := func(name string) bool { return name != "" && a.mainLeaf.Leaf.VerifyHostname(name) != nil }
	if at := ipOf(hello.Conn.LocalAddr()); !lacks(hello.ServerName) && (at == nil || !lacks(at.String())) {
		return false
	}
	a.hostChecked = now
	return !slices.Equal(a.names, a.o.Host())
}
