package authority

import (
	"crypto/sha256"
	"crypto/x509"
	"math/big"
	"net"
	"slices"
	"strings"

	"golang.org/x/net/publicsuffix"
)

// The name constraints (RFC 5280, 4.2.1.10) of every new authority permit these, as no site on the internet has them.
const (
	privateDomains = "localhost local localdomain internal home.arpa lan home corp"
	privateRanges  = "127.0.0.0/8 10.0.0.0/8 172.16.0.0/12 192.168.0.0/16 169.254.0.0/16 ::1/128 fc00::/7 fe80::/10 " +
		"100.64.0.0/10 " + // carrier-grade NAT, and VPNs such as Tailscale
		"192.0.2.0/24 198.51.100.0/24 203.0.113.0/24 198.18.0.0/15 2001:db8::/32" // examples and test networks
)

// constrain restricts a CA template to TLS servers that are in private networks or have one of names.
func constrain(t *x509.Certificate, names []string) {
	t.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth} // excludes code signing and S/MIME
	t.PermittedDNSDomainsCritical, t.PermittedDNSDomains = true, strings.Fields(privateDomains)
	for text := range strings.FieldsSeq(privateRanges) {
		_, r, _ := net.ParseCIDR(text) // they are constants
		t.PermittedIPRanges = append(t.PermittedIPRanges, r)
	}
	permit(t, names)
}

// permit adds names to the constraints of a template, except those that mayPermit refuses.
func permit(t *x509.Certificate, names []string) {
	for _, name := range names {
		switch ip := net.ParseIP(name); {
		case permits(t, name) || !mayPermit(name):
		case ip == nil:
			t.PermittedDNSDomains = append(t.PermittedDNSDomains, strings.ToLower(name))
		case ip.To4() != nil:
			t.PermittedIPRanges = append(t.PermittedIPRanges, &net.IPNet{IP: ip.To4(), Mask: net.CIDRMask(32, 32)})
		default:
			t.PermittedIPRanges = append(t.PermittedIPRanges, &net.IPNet{IP: ip, Mask: net.CIDRMask(128, 128)})
		}
	}
}

// permits reports whether the name constraints of root, if it has any, allow a name or address.
func permits(root *x509.Certificate, name string) bool {
	if len(root.PermittedDNSDomains) == 0 {
		return true
	}
	if ip := net.ParseIP(name); ip != nil {
		return slices.ContainsFunc(root.PermittedIPRanges, func(r *net.IPNet) bool { return r.Contains(ip) })
	}
	name = strings.ToLower(name)
	return isDomain(name) && slices.ContainsFunc(root.PermittedDNSDomains, func(d string) bool { return name == d || strings.HasSuffix(name, "."+d) })
}

// mayPermit reports whether a name or address can be a constraint. A constraint covers all names below it, so that of a
// host called "cloud" or "media" would cover a top-level domain.
func mayPermit(name string) bool {
	if net.ParseIP(name) != nil {
		return true
	}
	name = strings.ToLower(name)
	suffix, icann := publicsuffix.PublicSuffix(name)
	return isDomain(name) && (suffix != name || !icann && !strings.Contains(name, "."))
}

// isDomain reports whether a name in lower case is well-formed. Clients refuse a whole chain for one that is not.
func isDomain(name string) bool {
	return !slices.Contains(strings.Split(name, "."), "") && strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789-_.") == ""
}

// laterOf returns the sorted names that need an extended CA certificate. Public IPv6 addresses change daily on
// many residential connections, so they are included only if they are configured.
func (a *Authority) laterOf(names []string) []string {
	later := slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		return permits(a.cert, name) || !mayPermit(name) || strings.Contains(name, ":") && !slices.Contains(a.o.Configured, name)
	})
	slices.Sort(later)
	return slices.Compact(later)
}

// extend returns the authority's certificate with further names in its constraints.
func (a *Authority) extend(later []string) (*x509.Certificate, error) {
	if len(later) == 0 {
		return a.cert, nil
	}
	t := *a.cert
	t.PermittedDNSDomains, t.PermittedIPRanges = slices.Clip(t.PermittedDNSDomains), slices.Clip(t.PermittedIPRanges)
	permit(&t, later)
	sum := sha256.Sum256(append(slices.Clip(a.cert.Raw), strings.Join(later, " ")...))
	t.SerialNumber = new(big.Int).SetBytes(sum[:16]) // Firefox refuses two certificates with one number
	return selfSign(&t, a.key)
}
