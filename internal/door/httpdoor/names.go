package httpdoor

import (
	"io/fs"
	"slices"
	"strings"
)

// Names is the set of host names under which a server may be addressed. KnownHost uses it, through
// Network.IsOwn, to prevent DNS rebinding.
type Names struct {
	exact   []string
	domains []string // local domains, which may be appended to a short name
}

// NewNames returns the configured names, where "*" matches any, plus hostname, its aliases in the file hosts,
// and the search domains in resolv.conf. It reads both files from etc, and ignores missing ones.
func NewNames(etc fs.FS, hostname string, configured []string) *Names {
	hostname = strings.ToLower(hostname)
	short, _, _ := strings.Cut(hostname, ".")
	n := &Names{
		exact:   append([]string{hostname, short, "localhost"}, configured...),
		domains: []string{"local", "localdomain", "lan", "home.arpa", "internal"}, // not publicly registrable
	}
	for _, words := range wordsOf(etc, "hosts") {
		if slices.Contains(words, hostname) || slices.Contains(words, short) {
			n.exact = append(n.exact, words[1:]...)
		}
	}
	for _, words := range wordsOf(etc, "resolv.conf") {
		if words[0] == "search" || words[0] == "domain" {
			for _, d := range words[1:] {
				n.domains = append(n.domains, strings.TrimSuffix(d, "."))
			}
		}
	}
	return n
}

// wordsOf splits the lines of a file into words in lower case, without comments and empty lines.
func wordsOf(etc fs.FS, file string) (lines [][]string) {
	text, _ := fs.ReadFile(etc, file)
	for line := range strings.Lines(strings.ToLower(string(text))) {
		line, _, _ = strings.Cut(line, "#")
		if words := strings.Fields(line); len(words) > 0 {
			lines = append(lines, words)
		}
	}
	return lines
}

// Has reports whether name, with or without a local domain, is in n or in others, such as the cluster's nodes.
func (n *Names) Has(name string, others []string) bool {
	short, domain, _ := strings.Cut(name, ".")
	local := slices.Contains(n.domains, domain)
	is := func(own string) bool { return strings.EqualFold(own, name) || local && strings.EqualFold(own, short) }
	return slices.Contains(n.exact, "*") || slices.ContainsFunc(n.exact, is) || slices.ContainsFunc(others, is)
}
