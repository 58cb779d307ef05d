package notice

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"io"
	"mime"
	"net/http"
	"net/url"
	"os"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/textfile"
)

// The formats of webhooks.
const (
	JSON  = "json"  // a Message
	Ntfy  = "ntfy"  // text, with headers of ntfy
	Slack = "slack" // {"text": …}
)

// Webhook sends messages by POST.
type Webhook struct {
	URL       string // may hold a secret: no error names it
	Format    string
	TokenFile string // of a bearer token; "": none
	client    *http.Client
}

// NewWebhook returns a sender that trusts the system's certificates and those in the optional PEM file caFile.
// It fails with fsapi.Invalid if that file cannot be read.
func NewWebhook(address, format, tokenFile, caFile string) (*Webhook, error) {
	trust, err := newTLSConfig(caFile)
	if err != nil {
		return nil, err
	}
	t := http.DefaultTransport.(*http.Transport).Clone()
	t.TLSClientConfig = trust
	t.DisableKeepAlives = true // messages are rare
	return &Webhook{URL: address, Format: format, TokenFile: tokenFile, client: &http.Client{
		Transport: t,
		// A POST that is redirected may become a GET, and the message be lost.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}, nil
}

// newTLSConfig trusts the system's certificates and, unless caFile is "", those in that file.
func newTLSConfig(caFile string) (*tls.Config, error) {
	c := &tls.Config{MinVersion: tls.VersionTLS12}
	if caFile == "" {
		return c, nil
	}
	pem, err := os.ReadFile(caFile)
	if err != nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "ca_file: %w", err)
	}
	if c.RootCAs, err = x509.SystemCertPool(); err != nil {
		c.RootCAs = x509.NewCertPool()
	}
	if !c.RootCAs.AppendCertsFromPEM(textfile.Decode(pem)) {
		return nil, fsapi.Errorf(fsapi.Invalid, "ca_file: %s holds no certificate: want PEM", caFile)
	}
	return c, nil
}

// readSecret reads a password or token. It is called for each message, so that a new secret needs no restart.
func readSecret(path string) (string, error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return "", fsapi.Wrap(fsapi.Invalid, err, "read a secret")
	}
	return textfile.Value(b), nil
}

// Send implements Sender.
func (w *Webhook) Send(ctx context.Context, m *Message) error {
	body, header, err := w.body(m)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, w.URL, bytes.NewReader(body))
	if err != nil {
		return fsapi.Errorf(fsapi.Invalid, "the url is not understood")
	}
	req.Header = header
	req.Header.Set("User-Agent", "strake")
	if w.TokenFile != "" {
		token, err := readSecret(w.TokenFile)
		if err != nil {
			return err
		}
		req.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := w.client.Do(req)
	if u, ok := errors.AsType[*url.Error](err); ok {
		err = u.Err // without the URL
	}
	if err != nil {
		return fsapi.Errorf(fsapi.IO, "%s: %w", req.URL.Host, err)
	}
	defer resp.Body.Close()
	said, _ := io.ReadAll(io.LimitReader(resp.Body, 300))
	if resp.StatusCode/100 != 2 {
		return fsapi.Errorf(fsapi.IO, "%s answers %s%s", req.URL.Host, resp.Status, responseDetail(resp, string(said)))
	}
	return nil
}

// responseDetail returns the explanation in an error response, as a suffix for an error message.
func responseDetail(resp *http.Response, body string) string {
	if to := resp.Header.Get("Location"); resp.StatusCode/100 == 3 && to != "" {
		return ": the url has moved, correct it in the configuration"
	}
	if body = strings.Join(strings.Fields(strings.ToValidUTF8(body, "")), " "); body != "" {
		return ": " + body
	}
	return ""
}

// body encodes m in the webhook's format, and returns the matching headers.
func (w *Webhook) body(m *Message) ([]byte, http.Header, error) {
	h := http.Header{}
	switch w.Format {
	case Ntfy:
		h.Set("Content-Type", "text/plain; charset=utf-8")
		h.Set("Title", mime.BEncoding.Encode("utf-8", m.Title))
		h.Set("Priority", map[problem.Level]string{problem.Info: "2", problem.Warning: "4", problem.Critical: "5"}[m.Level])
		h.Set("Tags", map[problem.Level]string{problem.Info: "information_source", problem.Warning: "warning", problem.Critical: "rotating_light"}[m.Level])
		return []byte(truncate(m.Message, maxNtfy)), h, nil
	case Slack:
		h.Set("Content-Type", "application/json")
		b, err := json.Marshal(map[string]string{"text": slackText.Replace(m.Title + "\n" + m.Message)})
		return b, h, err
	}
	h.Set("Content-Type", "application/json")
	b, err := json.Marshal(m)
	return b, h, err
}

// maxNtfy is the longest message that ntfy shows as text; a longer one becomes a file, which not
// every server takes.
const maxNtfy = 4095

// slackText keeps text from being taken for links and mentions.
var slackText = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;")
