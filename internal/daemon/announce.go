package daemon

import (
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/banner"
	"github.com/strakefs/strake/internal/ops/admin"
	"github.com/strakefs/strake/internal/transport/discovery"
)

// announce prints the start-up banner with the server's paths and addresses. Its last line starts with "ready".
func (s *server) announce(out io.Writer, secret string) error {
	p := &banner.Printer{Out: out}
	p.Line("data    %s", s.store.Dir.Path)
	if s.store.Follower != nil {
		p.Line("bucket  %s is followed, read-only; the data directory is a cache", s.cfg.Engine.URL)
	} else if s.cfg.Engine.TiKV() {
		p.Line("tikv    %s holds the metadata and the keyring (experimental)", s.cfg.Engine.URL)
	} else if s.store.IsShared() {
		p.Line("bucket  %s holds everything; the data directory has a cache, and unsent changes", s.cfg.Engine.URL)
	}
	if _, err := os.Stat(s.store.Dir.Password()); err == nil && s.store.Dir.Protected() {
		p.Line("password in memory only: after each boot, 'strake key unlock' asks for it")
	} else if err == nil {
		p.Line("password in %s: keep a copy elsewhere, or a recovery kit ('strake kit'); nothing can be read without one", s.store.Dir.Password())
	}
	s.announceCredentials(p, secret)
	for _, d := range slices.Backward(s.doors.list()) {
		d.Announce(p)
	}
	p.Line("stop    Ctrl-C here, or kill -TERM %d", os.Getpid())
	if secret != "" {
		s.announceLink(p)
	}
	p.Line("ready   strake %s", api.Version())
	return p.Err
}

// announceCredentials prints the token and access key of the first start. A log gets only their file names.
func (s *server) announceCredentials(p *banner.Printer, token string) {
	dir, key := s.store.Dir, &s.first
	switch {
	case token == "":
	case p.Private():
		p.Line("token   %s (shown once; also in %s)", token, dir.Token())
	default:
		p.Line("token   in %s", dir.Token())
	}
	switch {
	case key.Secret == "":
	case p.Private():
		p.Line("user    %s signs in to S3 and WebDAV with access key %s and secret %s (shown once; also in %s)",
			key.User, key.ID, key.Secret, dir.Credentials())
	default:
		p.Line("user    %s signs in to S3 and WebDAV with the access key in %s", key.User, dir.Credentials())
	}
}

// announceLink prints the sign-in link at the first start, set apart from the lines that scripts read. Readers of
// a log must not become administrators, so a log gets only the command that creates a link.
func (s *server) announceLink(p *banner.Printer) {
	link, err := s.pages.links.Local()
	if err != nil { // there is no console
		return
	}
	if !p.Private() {
		p.Box("To set up Strake, run 'strake setup', or 'strake console' for a link to the", "same guide in a browser.")
		return
	}
	lines := []string{"Open this link in a browser to set up Strake:", "", "    " + link.URL, "",
		fmt.Sprintf("It signs in once, within %.0f minutes. 'strake console' prints a new one.", admin.SignInLinkLife.Minutes())}
	if _, listen := s.restAddress(); !discovery.IsNonLoopback(listen) {
		lines = append(lines, "No browser on this machine? Run 'strake network open', then 'strake console'.")
	}
	p.Box(lines...)
}
